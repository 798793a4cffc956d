//! Keeps a pod's Secrets and tokens off the disk: decides which volumes live in memory, and
//! deletes disk copies left by earlier releases.

use std::fs;
use std::io;
use std::path::Path;

use k8s_openapi::api::core::v1::{Container, Pod, Volume};
use quorate_node_fs::safe_path;

use super::{mounts, paths, volumes_of};

/// Whether the volume contains a Secret or a token.
pub fn is_confidential(volume: &Volume) -> bool {
    let mut sources = volume.projected.iter().flat_map(|p| p.sources.iter().flatten());
    volume.secret.is_some()
        || sources.any(|source| source.secret.is_some() || source.service_account_token.is_some())
}

/// Records that `container` mounts its confidential volumes from memory from now on, and deletes each
/// disk copy that no other container can still have mounted.
pub fn leave_disk(data_dir: &Path, pod: &Pod, container: &Container) -> io::Result<()> {
    for volume in volumes_of(pod).filter(|volume| is_confidential(volume)) {
        let copy = paths::on_disk(data_dir, paths::uid_of(pod), &volume.name);
        if !copy.is_dir() {
            continue;
        }
        let marker = |name: &str| copy.join(format!("..moved-{name}"));
        fs::write(marker(&container.name), [])?;
        if mounts::users(pod, &volume.name).iter().all(|(name, _)| marker(name).exists()) {
            safe_path::remove(&copy)?;
        }
    }
    Ok(())
}
