//! Consistent mode: the containers that write a volume are paused for the last pass of its backup.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use jiff::SignedDuration;
use k8s_openapi::api::core::v1::{Container, Pod, VolumeMount};
use quorate_objects::volume_backup::PAUSE;
use quorate_objects::{pod, storage};
use quorate_resources::Cgroup;
use quorate_resources::freezer::{self, Pause};
use quorate_restic::SHORT;
use quorate_runtime::ContainerInfo;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::volume::Volume;
use super::{BackupError, blocking};
use crate::pods::metadata::command_of;

const MIN_PAUSE: Duration = Duration::from_secs(1);
const MAX_PAUSE: Duration = Duration::from_secs(600);
const FREEZE_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// In the memory directory: the cgroups that are frozen.
const RECORD: &str = "backup-pause";

#[derive(Debug, thiserror::Error)]
pub(super) enum PauseError {
    #[error("{PAUSE} of container {0} must be a literal duration from 1s to 10m, such as 30s")]
    Invalid(String),
    #[error("failed to pause the containers, as {PAUSE} asks: {0}")]
    Freeze(#[from] io::Error),
    #[error("the last pass took over {0:?}, so the containers were resumed; raise {PAUSE}")]
    TooLong(Duration),
    #[error("a container of the volume started, stopped or was resumed in the pause; try again")]
    Disturbed,
}

/// A pod, and the names of its containers that can write the volume.
type Writer = (Arc<Pod>, Vec<String>);

/// Resumes what the previous agent left paused.
pub(super) fn recover(data_dir: &Path) {
    if let Some(memory) = quorate_node_fs::memory_dir(data_dir) {
        freezer::recover(&memory.join(RECORD));
    }
}

/// The shortest pause that the volume's pods allow; `None` if none asks for one.
pub(super) async fn limit(volume: &Volume) -> Result<Option<Duration>, BackupError> {
    let mut pods = vec![Arc::clone(&volume.pod)];
    pods.extend(writers(volume).await?.into_iter().map(|(pod, _)| pod));
    pods.retain(|pod| pod.metadata.namespace == volume.pod.metadata.namespace);
    let mut limits = Vec::new();
    for container in pods.iter().flat_map(|pod| containers(pod)) {
        limits.extend(limit_of(container)?);
    }
    Ok(limits.into_iter().min())
}

fn limit_of(container: &Container) -> Result<Option<Duration>, PauseError> {
    let invalid = || PauseError::Invalid(container.name.clone());
    let Some(text) = command_of(container, PAUSE).map_err(|_| invalid())? else { return Ok(None) };
    let limit = text.parse::<SignedDuration>().ok().and_then(|it| Duration::try_from(it).ok());
    limit.filter(|it| (MIN_PAUSE..=MAX_PAUSE).contains(it)).map(Some).ok_or_else(invalid)
}

/// Runs `work` while the volume's writers are paused. Fails unless they were throughout.
pub(super) async fn during<T>(
    volume: &Volume,
    data_dir: &Path,
    limit: Duration,
    work: impl Future<Output = T>,
) -> Result<T, BackupError> {
    let (paused, affected) = running(volume).await?;
    // Just before the guard would end it.
    let deadline = Instant::now() + limit.saturating_sub(POLL_INTERVAL);
    let pause = begin(&paused, affected, data_dir, limit).map_err(PauseError::Freeze)?;
    let held = async {
        let stuck = |_| io::Error::other("a process does not stop; try again");
        timeout(FREEZE_TIMEOUT, wait_until(|| pause.is_frozen())).await.map_err(stuck)?;
        tokio::select! {
            done = work => pause.holds().then_some(done).ok_or(PauseError::Disturbed),
            () = wait_until(|| !pause.holds()) => Err(PauseError::Disturbed),
        }
    };
    let done = timeout_at(deadline, held).await;
    drop(pause);
    let done = done.map_err(|_| PauseError::TooLong(limit))??;
    let (now, _) = running(volume).await?;
    if now.iter().any(|one| paused.iter().all(|old| old.id != one.id)) {
        return Err(PauseError::Disturbed.into());
    }
    Ok(done)
}

async fn wait_until(condition: impl Fn() -> bool) {
    while !condition() {
        sleep(POLL_INTERVAL).await;
    }
}

fn begin(
    containers: &[ContainerInfo],
    affected: Vec<String>,
    data_dir: &Path,
    limit: Duration,
) -> io::Result<Pause> {
    let cgroup = |one: &ContainerInfo| -> Option<PathBuf> {
        Some(Cgroup::of_process(one.pid?).ok()?.of_container(&one.id)?.dir("freezer"))
    };
    let cgroups: Option<Vec<PathBuf>> = containers.iter().map(cgroup).collect();
    let cgroups = cgroups.ok_or_else(|| io::Error::other("one has no cgroup on this machine"))?;
    let record = quorate_node_fs::create_memory_dir(data_dir)?.join(RECORD);
    Pause::begin(cgroups, affected, limit, record)
}

/// The running containers that can write the volume, and the IDs of all containers in their pods.
async fn running(volume: &Volume) -> Result<(Vec<ContainerInfo>, Vec<String>), BackupError> {
    let (mut found, mut affected) = (Vec::new(), Vec::new());
    for (object, names) in writers(volume).await? {
        for record in volume.context.runtime.list(object.metadata.uid.as_deref()).await? {
            affected.push(record.id.clone());
            // A restore hook runs as `NAME.restore`.
            let name = record.container.split('.').next().unwrap_or_default();
            if record.is_running() && names.iter().any(|one| one == name) {
                // A pause would use up its grace period.
                if !pod::is_active(&object) {
                    return Err(PauseError::Disturbed.into());
                }
                found.push(record);
            }
        }
    }
    Ok((found, affected))
}

async fn writers(volume: &Volume) -> Result<Vec<Writer>, BackupError> {
    let pods: Vec<Arc<Pod>> = volume.context.objects.read().pods().cloned().collect();
    let (claim, directory) = (volume.claim.clone(), volume.directory.clone());
    let namespace = volume.pod.metadata.namespace.clone();
    let find = move || {
        let mut found = Vec::new();
        for object in pods.into_iter().filter(|one| !pod::is_terminal(one)) {
            let claim = (object.metadata.namespace == namespace).then_some(claim.as_str());
            let names = writers_in(&object, claim, &directory);
            if !names.is_empty() {
                found.push((object, names));
            }
        }
        Ok(found)
    };
    blocking("resolve the pods' hostPaths", SHORT, find).await
}

/// `claim` is `None` for a pod of another namespace. That is not paused for mounting a directory
/// above the volume, as CSI drivers and monitors do, and its paths are not accessed.
fn writers_in(pod: &Pod, claim: Option<&str>, directory: &Path) -> Vec<String> {
    let Some(spec) = &pod.spec else { return Vec::new() };
    let real = |path: &Path| path.canonicalize().unwrap_or_else(|_| path.to_owned());
    let overlaps = |host: &Path| {
        if claim.is_none() {
            return host.starts_with(directory);
        }
        let (host, directory) = (real(host), real(directory));
        host.starts_with(&directory) || directory.starts_with(&host)
    };
    let claimed = storage::claims_of(pod).filter(|(_, name)| Some(name.as_str()) == claim);
    let mut volumes: BTreeSet<&str> = claimed.map(|(volume, _)| volume).collect();
    for volume in spec.volumes.iter().flatten() {
        if volume.host_path.as_ref().is_some_and(|host| overlaps(Path::new(&host.path))) {
            volumes.insert(volume.name.as_str());
        }
    }
    let writes =
        |it: &VolumeMount| it.read_only != Some(true) && volumes.contains(it.name.as_str());
    let debug = spec.ephemeral_containers.iter().flatten().map(|it| (&it.name, &it.volume_mounts));
    let all = containers(pod).map(|it| (&it.name, &it.volume_mounts)).chain(debug);
    let writing = all.filter(|(_, mounts)| mounts.iter().flatten().any(writes));
    writing.map(|(name, _)| name.clone()).collect()
}

fn containers(pod: &Pod) -> impl Iterator<Item = &Container> {
    pod.spec.iter().flat_map(|spec| spec.init_containers.iter().flatten().chain(&spec.containers))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn pause_is_bounded() {
        let limit = |value: &str| {
            let container = json!({"name": "db", "env": [{"name": PAUSE, "value": value}]});
            limit_of(&serde_json::from_value(container).unwrap())
        };
        assert_eq!(limit("1m30s").unwrap(), Some(Duration::from_secs(90)));
        assert!(["30", "yes", "0s", "-5s", "11m"].into_iter().all(|text| limit(text).is_err()));
    }

    #[test]
    fn only_writers_are_paused() {
        let volumes = json!([
            {"name": "claim", "persistentVolumeClaim": {"claimName": "data"}},
            {"name": "inside", "hostPath": {"path": "/absent/db/wal"}},
            {"name": "above", "hostPath": {"path": "/absent"}},
            {"name": "beside", "hostPath": {"path": "/absent/db2"}}]);
        let containers = ["claim", "inside", "above", "beside"].map(|name| {
            let read = json!({"name": "claim", "mountPath": "/r", "readOnly": true});
            json!({"name": name, "volumeMounts": [{"name": name, "mountPath": "/w"}, read]})
        });
        let pod = json!({"spec": {"volumes": volumes, "containers": containers}});
        let (pod, path) = (serde_json::from_value::<Pod>(pod).unwrap(), Path::new("/absent/db"));
        assert_eq!(writers_in(&pod, Some("data"), path), ["claim", "inside", "above"]);
        assert_eq!(writers_in(&pod, None, path), ["inside"]);
    }
}
