//! The persistent data that a pod can write to, by which a successor recognises its predecessor.

use std::path::{Path, PathBuf};

use k8s_openapi::api::core::v1::{PersistentVolume, Pod, PodSpec, Volume};

use super::storage;

/// The reason of a ReplicaSet that waits for another pod to let go of its data.
pub const WAITING: &str = "WaitingForPredecessor";
/// Host directories that exist separately on every node and hold no application data.
const SYSTEM_DIRS: [&str; 6] = ["/dev", "/etc", "/proc", "/run", "/sys", "/var/run"];

/// Data that outlasts a pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Data {
    Claim { namespace: String, name: String },
    HostPath(PathBuf),
    Nfs { server: String, path: PathBuf },
}

impl Data {
    /// Whether a write to one can change the other.
    #[must_use]
    pub fn overlaps(&self, other: &Self) -> bool {
        let nested = |a: &Path, b: &Path| a.starts_with(b) || b.starts_with(a);
        match (self, other) {
            (Self::HostPath(a), Self::HostPath(b)) => nested(a, b),
            (Self::Nfs { server, path: a }, Self::Nfs { server: other, path: b }) => {
                server == other && nested(a, b)
            }
            _ => self == other,
        }
    }
}

impl std::fmt::Display for Data {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Claim { name, .. } => write!(f, "the PVC {name}"),
            Self::HostPath(path) => write!(f, "the hostPath {}", path.display()),
            Self::Nfs { server, path } => write!(f, "{server}:{}", path.display()),
        }
    }
}

/// What the pod's containers can write to.
#[must_use]
pub fn written(pod: &Pod) -> Vec<Data> {
    let Some(spec) = &pod.spec else { return Vec::new() };
    let data = |volume: &Volume| {
        if let Some(source) = &volume.persistent_volume_claim {
            let namespace = pod.metadata.namespace.clone().unwrap_or_default();
            let name = source.claim_name.clone();
            return (source.read_only != Some(true)).then_some(Data::Claim { namespace, name });
        }
        if let Some(nfs) = volume.nfs.as_ref().filter(|nfs| nfs.read_only != Some(true)) {
            return Some(Data::Nfs { server: nfs.server.clone(), path: PathBuf::from(&nfs.path) });
        }
        let path = &volume.host_path.as_ref()?.path;
        (!is_system_path(path)).then(|| Data::HostPath(path.into()))
    };
    spec.volumes.iter().flatten().filter(|one| is_written(spec, one)).filter_map(data).collect()
}

/// The first of `own` that the other pod can write to.
#[must_use]
pub fn contested<'a>(own: &'a [Data], other: &Pod) -> Option<&'a Data> {
    let others = written(other);
    own.iter().find(|data| others.iter().any(|one| one.overlaps(data)))
}

/// Whether a container mounts the volume writable, or has it as a device.
#[must_use]
pub fn is_written(spec: &PodSpec, volume: &Volume) -> bool {
    spec.containers.iter().chain(spec.init_containers.iter().flatten()).any(|container| {
        let mut mounts = container.volume_mounts.iter().flatten();
        mounts.any(|mount| mount.name == volume.name && mount.read_only != Some(true))
            || container.volume_devices.iter().flatten().any(|device| device.name == volume.name)
    })
}

/// Whether a host path belongs to the machine.
#[must_use]
pub fn is_system_path(path: &str) -> bool {
    SYSTEM_DIRS.iter().any(|dir| Path::new(path).starts_with(dir))
}

/// Whether Docker mounts the PV's data on any node.
#[must_use]
pub fn is_network_share(volume: &PersistentVolume) -> bool {
    volume.spec.as_ref().is_some_and(|spec| spec.nfs.is_some()) || storage::driver_of(volume).shared
}
