//! The differences between the engine's two cgroup drivers: how cgroups are named, created and
//! removed.

use std::io;

use super::cgroup::{Cgroup, Limits};
use super::systemd::{SLICE, Systemd};

/// Who manages the cgroups.
#[derive(Debug, Clone)]
pub(super) enum Driver {
    /// The agent writes to the cgroup file system.
    Cgroupfs,
    /// Cgroups are systemd slices.
    Systemd(Systemd),
}

impl Driver {
    /// The child of `parent` that is called `name`. A slice's name repeats those of its ancestors,
    /// separated by dashes, so the dashes of `name` become underscores.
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

    /// The name that [`Self::child`] was given, if that had no underscores. Under systemd it is
    /// empty for a cgroup that is not a slice.
    pub(super) fn name(&self, cgroup: &Cgroup) -> String {
        match self {
            Self::Cgroupfs => cgroup.name().to_owned(),
            Self::Systemd(_) => {
                let stem = cgroup.name().strip_suffix(SLICE).unwrap_or_default();
                stem.rsplit('-').next().unwrap_or_default().replace('_', "-")
            }
        }
    }

    /// The cgroup as the engine's `CgroupParent`.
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
