//! The kinds of storage that have an identity, and how each is reached and created.

use std::path::{Path, PathBuf};

use quorate_host::blocking_io;
use quorate_node_fs::mark::{self, Verdict};
use quorate_objects::storage::{self, VolumeDriver};
use quorate_runtime::VolumeSpec;

use super::{IdentityError, Result, Subject, claim_of};
use crate::pods::context::Context;
use crate::pods::volumes::host_path;
use crate::pods::volumes::subdirectory::Subdirectory;

pub(super) enum Site {
    Docker(VolumeSpec),
    Subdirectory(Subdirectory),
    /// `kind` is a hostPath's type.
    Path {
        path: PathBuf,
        kind: String,
    },
}

impl Site {
    /// `None` for storage that a driver or a server manages. `owner` is the uid of a pod or the PV.
    pub fn of(subject: &Subject, owner: &str) -> Option<Self> {
        let volume = &*subject.volume;
        if let Some(directory) = Subdirectory::of(volume, owner) {
            return Some(Self::Subdirectory(directory));
        }
        let spec = volume.spec.as_ref()?;
        if let Some(local) = &spec.local {
            return Some(Self::Path { path: (&local.path).into(), kind: "Directory".into() });
        }
        if let Some(host) = &spec.host_path {
            let kind = host.type_.clone().unwrap_or_default();
            return Some(Self::Path { path: (&host.path).into(), kind });
        }
        docker_volume(subject).map(Self::Docker)
    }

    /// See [`mark::check`].
    pub async fn check(&self, subject: &Subject, is_needed: bool) -> Result<Verdict> {
        let (context, identity) = (&subject.context, subject.identity.clone());
        let path = match self {
            Self::Docker(spec) => match context.runtime.find_volume(&spec.name).await? {
                Some(path) => path,
                None => return Ok(Verdict::absent(&identity)),
            },
            Self::Subdirectory(directory) => {
                let checked = directory.check(&*context.runtime, identity, is_needed);
                return Ok(Box::pin(checked).await?);
            }
            Self::Path { path, .. } => path.clone(),
        };
        let (is_local, is_docker) = (context.host.local, matches!(self, Self::Docker(_)));
        let check = move || {
            // A Docker volume is ROOT/volumes/NAME/_data.
            if !is_local || (is_docker && !path.ancestors().nth(2).is_some_and(Path::exists)) {
                return Verdict::unseen(&identity);
            }
            mark::check(&path, &identity, is_needed)
        };
        Ok(blocking_io(check).await?)
    }

    pub async fn create(&self, context: &Context) -> Result<()> {
        let (path, kind) = match self {
            Self::Subdirectory(directory) => {
                return Ok(Box::pin(directory.create(&*context.runtime)).await?);
            }
            Self::Docker(spec) => {
                let path = context.runtime.ensure_volume(spec).await?;
                // Docker may still list a volume whose directory is gone.
                if !context.host.local || !path.ancestors().nth(2).is_some_and(Path::exists) {
                    return Ok(());
                }
                (path, String::new())
            }
            Self::Path { path, kind } => (path.clone(), kind.clone()),
        };
        let created = blocking_io(move || Ok(host_path(&path, &kind))).await?;
        created.map(drop).map_err(IdentityError::HostPath)
    }
}

/// The PV's Docker volume, if that is a plain directory.
pub(super) fn docker_volume(subject: &Subject) -> Option<VolumeSpec> {
    let volume = &*subject.volume;
    let docker = storage::docker_volume(volume)?;
    let (namespace, name) = claim_of(volume);
    (storage::driver_of(volume) == VolumeDriver::default()).then(|| VolumeSpec {
        name: docker.name.to_owned(),
        claim: format!("{namespace}/{name}"),
        adopted: storage::is_adopted(volume) && !subject.identity.unused,
        ..VolumeSpec::default()
    })
}
