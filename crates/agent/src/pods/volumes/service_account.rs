//! Service account volume: the token, CA certificate and namespace that in-cluster clients read
//! from `/var/run/secrets/kubernetes.io/serviceaccount`. The API server address is passed in
//! environment variables.
//!
//! Admission writes the volume and its mounts into a new pod. The agent adds them where they are
//! missing: to pods that earlier releases stored, and to ephemeral containers.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Pod, ServiceAccountTokenProjection, Volume, VolumeMount};
use quorate_node_fs::safe_path;
use quorate_objects::pod_extensions::volume_owner;
use quorate_objects::service_account::{
    AGENT_VOLUME, MOUNT_PATH, PROJECTION, is_mount_path, is_token_volume,
};

use super::{Files, disk, paths};
use crate::pods::tokens::{TokenCache, TokenError};

/// Returns the pod with a token volume for the containers that mount none, unless it already has a
/// volume of that name or opts out with `automountServiceAccountToken`. Admission copies a
/// ServiceAccount's opt-out into the pod.
#[must_use]
pub fn complete(pod: &Arc<Pod>) -> Arc<Pod> {
    let Some(spec) = &pod.spec else { return Arc::clone(pod) };
    let has = |mounts: &Option<Vec<VolumeMount>>| {
        mounts.iter().flatten().any(|mount| is_mount_path(&mount.mount_path))
    };
    let mut regular = spec.init_containers.iter().flatten().chain(&spec.containers);
    let mounted = regular.all(|container| has(&container.volume_mounts))
        && spec.ephemeral_containers.iter().flatten().all(|added| has(&added.volume_mounts));
    let taken = spec.volumes.iter().flatten().any(|volume| volume.name == AGENT_VOLUME);
    if mounted || taken || spec.automount_service_account_token == Some(false) {
        return Arc::clone(pod);
    }
    let mut pod = Pod::clone(pod);
    let spec = pod.spec.get_or_insert_default();
    spec.volumes.get_or_insert_default().push(Volume {
        name: AGENT_VOLUME.to_owned(),
        projected: Some((*PROJECTION).clone()),
        ..Volume::default()
    });
    let inits = spec.init_containers.iter_mut().flatten();
    let all = inits.chain(&mut spec.containers).map(|container| &mut container.volume_mounts);
    let added = spec.ephemeral_containers.iter_mut().flatten();
    for mounts in all.chain(added.map(|container| &mut container.volume_mounts)) {
        if !has(mounts) {
            mounts.get_or_insert_default().push(VolumeMount {
                name: AGENT_VOLUME.to_owned(),
                mount_path: MOUNT_PATH.to_owned(),
                read_only: Some(true),
                ..VolumeMount::default()
            });
        }
    }
    Arc::new(pod)
}

/// Whether the pod has a token volume from admission or from [`complete`].
#[must_use]
pub fn has_token_volume(pod: &Pod) -> bool {
    super::volumes_of(pod).any(is_token_volume)
}

/// Each token, or the error requesting it, by volume name and path within the volume.
pub type TokenFiles = BTreeMap<(String, String), Result<String, TokenError>>;

/// Returns the tokens that the pod's volumes need. An entry is an error if no master issues the
/// token and no earlier one is available. Exception: if the pod ran before a reboot erased its
/// automatic token, that entry is omitted, so the pod starts and receives the token later.
pub async fn token_files(cache: &TokenCache, data_dir: &Path, pod: &Pod) -> TokenFiles {
    let mut files = TokenFiles::new();
    for (volume, wanted) in wanted(pod) {
        let token = cache.get(pod, wanted).await;
        // Fall back to the token written before the agent restarted. Its expiry is left for the
        // masters to check.
        let kept = |error| written(data_dir, pod, &volume.name, &wanted.path).ok_or(error);
        let mut token = token.or_else(kept);
        if token.is_err()
            && is_token_volume(volume)
            && paths::start_marker(data_dir, paths::uid_of(pod)).exists()
        {
            if !cache.connects_at_startup().await {
                continue;
            }
            token = cache.get(pod, wanted).await;
            if token.is_err() {
                continue;
            }
        }
        files.insert((volume.name.clone(), wanted.path.clone()), token);
    }
    files
}

/// The mode and owner of a token file. As in Kubernetes, it is private if the pod has an `fsGroup`,
/// or all its containers have the same `runAsUser`. Only root can give a file to that user.
pub(super) fn token_access(
    pod: &Pod,
    volume: &str,
    mode: i32,
    is_root: bool,
) -> (i32, Option<u32>) {
    // The agent's own volume serves ephemeral containers, which may run as any user.
    if volume == AGENT_VOLUME || volume_owner(pod, volume).is_some() {
        return (mode, None);
    }
    let user = common_user(pod).filter(|_| is_root);
    let is_private = user.is_some() || disk::fs_group(pod).is_some();
    (if is_private { 0o600 } else { mode }, user)
}

/// Leaves a token world-readable if 0.3 wrote it so: the pod's processes may rely on that.
pub(super) fn keep_access(data_dir: &Path, pod: &Pod, volume: &str, files: &mut Files) {
    for (_, token) in wanted(pod).filter(|(one, _)| one.name == volume) {
        let mode = places(data_dir, pod, volume).find_map(|place| {
            let file = safe_path::find(&place, Path::new(&token.path)).ok()?;
            i32::try_from(fs::metadata(file).ok()?.permissions().mode() & 0o777).ok()
        });
        if let Some(mode) = mode.filter(|mode| mode & 0o004 != 0)
            && let Some(file) = files.get_mut(&token.path)
        {
            (file.1, file.2) = (mode, None);
        }
    }
}

fn common_user(pod: &Pod) -> Option<u32> {
    let spec = pod.spec.as_ref()?;
    let of_pod = spec.security_context.as_ref().and_then(|it| it.run_as_user);
    let all = spec.init_containers.iter().flatten().chain(&spec.containers);
    let mut users =
        all.map(|one| one.security_context.as_ref().and_then(|it| it.run_as_user).or(of_pod));
    let first = users.next()??;
    u32::try_from(first).ok().filter(|_| users.all(|user| user == Some(first)))
}

/// The token projections of a pod, each with its volume.
fn wanted(pod: &Pod) -> impl Iterator<Item = (&Volume, &ServiceAccountTokenProjection)> {
    let volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    volumes.flat_map(|volume| {
        let sources = volume.projected.iter().flat_map(|p| p.sources.iter().flatten());
        let tokens = sources.filter_map(|source| source.service_account_token.as_ref());
        tokens.map(move |token| (volume, token))
    })
}

/// Where a volume's files are: in memory, or on disk if an earlier release wrote them there.
fn places(data_dir: &Path, pod: &Pod, volume: &str) -> impl Iterator<Item = PathBuf> {
    let uid = paths::uid_of(pod);
    let memory = paths::pod_memory(data_dir, uid);
    let in_memory = memory.map(|memory| memory.join(paths::VOLUMES_DIR).join(volume));
    in_memory.into_iter().chain([paths::on_disk(data_dir, uid, volume)])
}

/// Reads the token already in the volume.
fn written(data_dir: &Path, pod: &Pod, volume: &str, path: &str) -> Option<String> {
    let mut places = places(data_dir, pod, volume);
    // The content is handed to the pod, so a symlink in the volume must not lead to one of the
    // node's files.
    places.find_map(|place| fs::read_to_string(safe_path::find(&place, Path::new(path)).ok()?).ok())
}

#[cfg(test)]
#[path = "service_account_test.rs"]
mod tests;
