//! The differences between the engine's two cgroup drivers: how cgroups are named, created and
//! removed.

use std::io;

use super::cgroup::{Cgroup, Limits};
use super::systemd::{SLICE, Systemd};

#[derive(Debug, Clone)]
pub(super) enum Driver {
    /// The agent writes to the cgroup file system.
    Cgroupfs,
    /// Cgroups are systemd slices.
    Systemd(Systemd),
}

impl Driver {
    /// The child cgroup `name` of `parent`. A systemd slice's name includes its ancestors' names,
    /// separated by dashes, so dashes in `name` become underscores.
    pub(super) fn child(&self, parent: &Cgroup, name: &str) -> Cgroup {
        match self {
            Self::Cgroupfs => parent.child(name),
            Self::Systemd(_) => {
                let prefix = parent.name().strip_suffix(SLICE).map(|stem| format!("{stem}-"));
                let (prefix, name) = (prefix.unwrap_or_default(), name.replace('-', "_"));
                parent.child(&format!("{prefix}{name}{SLICE}"))
            }
        }
    }

    /// The inverse of [`Self::child`], for names without underscores. Under systemd, returns an
    /// empty name for a cgroup that is not a slice.
    pub(super) fn name(&self, cgroup: &Cgroup) -> String {
        match self {
            Self::Cgroupfs => cgroup.name().to_owned(),
            Self::Systemd(_) => {
                let stem = cgroup.name().strip_suffix(SLICE).unwrap_or_default();
                stem.rsplit('-').next().unwrap_or_default().replace('_', "-")
            }
        }
    }

    /// The cgroup's name in the form that the engine expects in `CgroupParent`.
    pub(super) fn engine_name(&self, cgroup: &Cgroup) -> String {
        match self {
            Self::Cgroupfs => cgroup.path(),
            Self::Systemd(_) => cgroup.name().to_owned(),
        }
    }

    pub(super) fn create(&self, cgroup: &Cgroup) -> io::Result<()> {
        match self {
            Self::Cgroupfs => cgroup.create(),
            Self::Systemd(systemd) => systemd.start(cgroup),
        }
    }

    pub(super) fn set_limits(&self, cgroup: &Cgroup, limits: Limits) -> io::Result<()> {
        match self {
            Self::Cgroupfs => cgroup.set_limits(limits),
            Self::Systemd(systemd) => systemd.set_limits(cgroup, limits),
        }
    }

    /// Removes the cgroup and its descendants, except those that have processes.
    pub(super) fn remove(&self, cgroup: &Cgroup) -> io::Result<()> {
        if let Self::Systemd(systemd) = self {
            systemd.remove(cgroup)?;
            if cgroup.has_processes() {
                return Ok(());
            }
        }
        // On cgroup v1 the engine also creates slices in hierarchies that systemd does not manage.
        cgroup.remove();
        Ok(())
    }
}
