//! Keeps a pod's Secrets and tokens off the disk: decides which volumes live in memory, deletes
//! disk copies left by earlier releases, and makes pods wait for their Secrets after a reboot.

use std::fs;
use std::io;
use std::path::Path;

use k8s_openapi::api::core::v1::{Container, Pod, Volume};
use quorate_assignments::Assignments;
use quorate_node_fs::safe_path;

use super::error::VolumeError;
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

/// Fails while the pod refers to a Secret that was lost in a reboot. Optional references count too:
/// the Secret exists, so the pod must not start without it.
pub fn check_available(assignments: &Assignments, pod: &Pod) -> Result<(), VolumeError> {
    let mut names: Vec<&String> = Vec::new();
    for volume in volumes_of(pod) {
        names.extend(volume.secret.as_ref().and_then(|source| source.secret_name.as_ref()));
        let sources = volume.projected.iter().flat_map(|p| p.sources.iter().flatten());
        names.extend(sources.filter_map(|source| Some(&source.secret.as_ref()?.name)));
    }
    let Some(spec) = &pod.spec else { return Ok(()) };
    for container in spec.init_containers.iter().flatten().chain(&spec.containers) {
        let all = container.env_from.iter().flatten();
        names.extend(all.filter_map(|source| Some(&source.secret_ref.as_ref()?.name)));
        let single = container.env.iter().flatten().filter_map(|one| one.value_from.as_ref());
        names.extend(single.filter_map(|source| Some(&source.secret_key_ref.as_ref()?.name)));
    }
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    match names.into_iter().find(|name| assignments.has_lost_secret(namespace, name)) {
        Some(name) => Err(VolumeError::SecretLost { name: name.to_owned() }),
        None => Ok(()),
    }
}
