//! Converts a container's mounts to Docker's. No I/O.

use bollard::models::{
    Mount, MountBindOptions, MountBindOptionsPropagationEnum as Mode, MountPoint, MountType,
    MountVolumeOptions,
};

use crate::{Bind, HostInfo, ImageVolume, MountSource, Propagation};

/// A container's mounts, in the two forms that Docker accepts.
#[derive(Debug, Default)]
pub struct Mounts {
    /// For `HostConfig.Mounts`.
    pub structured: Vec<Mount>,
    /// For `HostConfig.Binds`, the only form that can ask for SELinux relabelling.
    pub relabelled: Vec<String>,
}

/// Converts `binds` to Docker mounts. Read-only mounts are recursive only if the engine supports
/// that; otherwise a pod that requires it has already been rejected.
#[must_use]
pub fn convert(binds: &[Bind], host: &HostInfo) -> Mounts {
    let mut mounts = Mounts::default();
    for bind in binds {
        match relabelled(bind).filter(|_| host.selinux) {
            Some(text) => mounts.relabelled.push(text),
            None => mounts.structured.push(structured(bind, host)),
        }
    }
    mounts
}

/// Selects the mounts of a container that come from its image's `VOLUME`s.
#[must_use]
pub fn image_volumes(mounts: Vec<MountPoint>, pod_uid: &str) -> Vec<ImageVolume> {
    let named = mounts.into_iter().filter_map(|mount| {
        let name = mount.name.filter(|name| ImageVolume::is_name(name, pod_uid))?;
        let directory = mount.source.map(Into::into);
        Some(ImageVolume { target: mount.destination?, name, directory })
    });
    let mut volumes: Vec<ImageVolume> = named.collect();
    // Docker's order is not stable.
    volumes.sort();
    volumes
}

/// Kubernetes resolves a relative mount path against the root; Docker rejects it.
fn target(bind: &Bind) -> String {
    format!("/{}", bind.target.trim_start_matches('/'))
}

/// The `HostConfig.Binds` string for a mount of the agent's own files. `None` for other mounts, and
/// for paths with a colon, which would be ambiguous.
fn relabelled(bind: &Bind) -> Option<String> {
    let MountSource::Path(path) = &bind.source else { return None };
    let source = path.to_str().filter(|_| bind.relabel)?;
    if source.contains(':') || bind.target.contains(':') {
        return None;
    }
    // Engines that support recursive read-only mounts apply "ro" recursively.
    let access = if bind.read_only { "ro" } else { "rw" };
    let propagation = match bind.propagation {
        Propagation::None => "",
        Propagation::HostToContainer => ",rslave",
        Propagation::Bidirectional => ",rshared",
    };
    // Use the shared SELinux label ("z"), because a pod's containers may have different levels.
    Some(format!("{source}:{}:{access},z{propagation}", target(bind)))
}

fn structured(bind: &Bind, host: &HostInfo) -> Mount {
    let recursive = bind.recursive_read_only && host.recursive_read_only;
    let mount =
        Mount { target: Some(target(bind)), read_only: Some(bind.read_only), ..Default::default() };
    match &bind.source {
        MountSource::Volume { name, .. } => Mount {
            source: Some(name.clone()),
            typ: Some(MountType::VOLUME),
            // Unlike Docker's default, a pod's volume starts without the image's files.
            volume_options: Some(MountVolumeOptions {
                no_copy: Some(!bind.populate),
                ..Default::default()
            }),
            ..mount
        },
        MountSource::Path(path) => Mount {
            source: Some(path.to_string_lossy().into_owned()),
            typ: Some(MountType::BIND),
            bind_options: Some(MountBindOptions {
                propagation: match bind.propagation {
                    // Use Docker's default. Docker rejects an explicit "rprivate" for paths in or
                    // above its root directory, such as "/".
                    Propagation::None => None,
                    Propagation::HostToContainer => Some(Mode::RSLAVE),
                    Propagation::Bidirectional => Some(Mode::RSHARED),
                },
                read_only_force_recursive: recursive.then_some(true),
                // Since Docker 25 the default is recursive, unlike in Kubernetes.
                read_only_non_recursive: (bind.read_only && !recursive).then_some(true),
                ..Default::default()
            }),
            ..mount
        },
    }
}

#[cfg(test)]
#[path = "mounts_test.rs"]
mod tests;
