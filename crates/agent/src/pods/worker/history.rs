//! A pod's container history. The engine forgets a container when it is removed, by the agent's
//! garbage collection or by `docker system prune`; the history keeps the last two of each name, so
//! that nothing runs again and no exit code or restart count is lost.
//!
//! Exited containers and the agent's kill and termination decisions are saved in the pod's
//! directory. After a restart, anything missing from the file is taken from the pod's stored
//! status.

use std::collections::BTreeMap;
use std::path::Path;
use std::{fs, io};

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{ContainerState, ContainerStatus, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use quorate_fs_util::replace_file;
use quorate_node_fs::PRIVATE_FILE_MODE;
use quorate_objects::pod::{DISRUPTION_TARGET, condition};
use quorate_runtime::{ContainerInfo, PodRef, Role, RunState};
use serde::{Deserialize, Serialize};
use tracing::warn;

use crate::pods::context::Context;
use crate::pods::metadata::pod_ref;
use crate::pods::plan::{Kill, SHUTDOWN_MESSAGE, TERMINATION_BY_NODE, Termination, WorkerState};
use crate::pods::status::{UNKNOWN_EXIT_CODE, VANISHED};
use crate::pods::volumes::paths::pod_dir;

const FILE: &str = "history.json";

/// The format of `history.json`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct Saved {
    containers: Vec<Exit>,
    kills: BTreeMap<String, Kill>,
    termination: Option<Termination>,
}

/// The saved record of an exited container.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct Exit {
    id: String,
    role: String,
    name: String,
    attempt: u32,
    failures: u32,
    sandbox: String,
    image: String,
    image_id: String,
    started_at: Option<MicroTime>,
    finished_at: Option<MicroTime>,
    exit_code: i32,
    oom_killed: bool,
    start_failed: bool,
    error: String,
    message: String,
}

/// A pod's current and recent containers, including removed ones.
#[derive(Default)]
pub(super) struct History {
    known: Vec<ContainerInfo>,
    loaded: bool,
    saved: Saved,
    save_failed: bool,
}

impl History {
    /// On the first call, recovers the history from before the agent restarted. A node without a
    /// data directory keeps no containers across restarts, and recovers nothing.
    pub(super) async fn load(
        &mut self,
        context: &Context,
        pod: &Pod,
        present: &[ContainerInfo],
        memory: &mut WorkerState,
    ) {
        let Some(folder) = context.data_dir.as_deref().filter(|_| !self.loaded) else { return };
        let owner = pod_ref(pod);
        let path = pod_dir(folder, &owner.uid).join(FILE);
        self.saved = quorate_host::blocking_io(move || read(&path)).await.unwrap_or_else(|error| {
            warn!(pod = %owner, %error, "failed to read container history; using the pod's status");
            Saved::default()
        });
        self.loaded = true;
        memory.kills.clone_from(&self.saved.kills);
        memory.termination = self.saved.termination.clone().or_else(|| reported_eviction(pod));
        let saved = self.saved.containers.iter().map(|exit| (exit.clone(), false));
        for (exit, running) in saved.chain(reported(pod, present)) {
            if !exit.message.is_empty() {
                memory.messages.entry(exit.id.clone()).or_insert_with(|| exit.message.clone());
            }
            self.known.extend(exit.into_record(&owner, running));
        }
    }

    /// Returns the containers `present` in the engine, followed by remembered ones that the engine
    /// no longer has. The latter count as exited, and are never old enough for the planner to
    /// remove.
    pub(super) fn merge(
        &mut self,
        present: &[ContainerInfo],
        now: Timestamp,
    ) -> Vec<ContainerInfo> {
        let mut all = present.to_vec();
        let mut known = std::mem::take(&mut self.known);
        known.sort_by_key(|record| std::cmp::Reverse(record.attempt));
        for mut old in known {
            let peers =
                || all.iter().filter(|r| r.role == old.role && r.container == old.container);
            let superseded = peers().any(|r| {
                r.id == old.id
                    || r.attempt == old.attempt
                    || (r.is_running() && r.attempt < old.attempt)
            });
            if superseded || peers().filter(|r| r.attempt > old.attempt).count() >= 2 {
                continue;
            }
            if old.state == RunState::Running {
                (old.state, old.exit_code) = (RunState::Exited, UNKNOWN_EXIT_CODE);
                (old.finished_at, old.error) = (Some(now), VANISHED.to_owned());
            }
            all.push(old);
        }
        let begun = |r: &&ContainerInfo| r.is_running() || r.ended();
        self.known =
            all.iter().filter(|r| r.role != Role::Sandbox).filter(begun).cloned().collect();
        all
    }

    /// Writes the file if its content has changed. A failure is retried by the next call.
    pub(super) async fn save(&mut self, context: &Context, pod: &PodRef, memory: &WorkerState) {
        let Some(folder) = &context.data_dir else { return };
        let ended = self.known.iter().filter(|record| record.ended());
        let mut containers: Vec<Exit> = ended.map(|record| Exit::of(record, memory)).collect();
        containers.sort_by(|a, b| a.id.cmp(&b.id));
        let content = Saved {
            containers,
            kills: memory.kills.clone(),
            termination: memory.termination.clone(),
        };
        if content == self.saved {
            self.save_failed = false;
            return;
        }
        let folder = pod_dir(folder, &pod.uid);
        match quorate_host::blocking_io(move || write(&folder, &content).map(|()| content)).await {
            Ok(content) => (self.saved, self.save_failed) = (content, false),
            Err(error) => {
                if !std::mem::replace(&mut self.save_failed, true) {
                    warn!(%pod, %error, "failed to save container history; retrying");
                }
            }
        }
    }

    /// Whether the last [`History::save`] succeeded.
    pub(super) fn is_saved(&self) -> bool {
        !self.save_failed
    }
}

impl Exit {
    fn of(record: &ContainerInfo, memory: &WorkerState) -> Self {
        Self {
            id: record.id.clone(),
            role: record.role.as_str().to_owned(),
            name: record.container.clone(),
            attempt: record.attempt,
            failures: record.failures,
            sandbox: record.sandbox.clone(),
            image: record.image.clone(),
            image_id: record.image_id.clone(),
            started_at: record.started_at.map(MicroTime),
            finished_at: Some(MicroTime(record.end_time())),
            exit_code: record.exit_code,
            oom_killed: record.oom_killed,
            start_failed: record.start_failed(),
            error: record.error.clone(),
            message: memory.messages.get(&record.id).cloned().unwrap_or_default(),
        }
    }

    fn into_record(self, pod: &PodRef, running: bool) -> Option<ContainerInfo> {
        let started_at = self.started_at.map(|time| time.0);
        let finished_at = self.finished_at.map(|time| time.0);
        let ended = if self.start_failed { RunState::Created } else { RunState::Exited };
        Some(ContainerInfo {
            id: self.id,
            pod: pod.clone(),
            role: Role::parse(&self.role)?,
            container: self.name,
            attempt: self.attempt,
            failures: self.failures,
            sandbox: self.sandbox,
            image: self.image,
            image_id: self.image_id,
            state: if running { RunState::Running } else { ended },
            created_at: started_at.or(finished_at).unwrap_or(Timestamp::UNIX_EPOCH),
            started_at,
            finished_at,
            exit_code: self.exit_code,
            oom_killed: self.oom_killed,
            error: self.error,
            ..ContainerInfo::default()
        })
    }
}

fn read(path: &Path) -> io::Result<Saved> {
    match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Saved::default()),
        text => Ok(serde_json::from_slice(&text?)?),
    }
}

fn write(folder: &Path, content: &Saved) -> io::Result<()> {
    let (path, text) = (folder.join(FILE), serde_json::to_vec(content)?);
    fs::create_dir_all(folder)?;
    // Sync a termination to disk: a pod reported as failed may have been replaced, and must stay
    // down even after a power loss. Other writes skip the fsync, because an init container's exit
    // is on the pod's startup path.
    if content.termination.is_some() {
        return replace_file(&path, &text, PRIVATE_FILE_MODE);
    }
    let temporary = path.with_extension("new");
    fs::write(&temporary, text)?;
    fs::rename(temporary, path)
}

/// Recovers an eviction or shutdown from the stored status, in case a full disk kept it out of the
/// file.
fn reported_eviction(pod: &Pod) -> Option<Termination> {
    let mark = condition(pod, DISRUPTION_TARGET)?;
    let ours = mark.status == "True" && mark.reason.as_deref() == Some(TERMINATION_BY_NODE);
    let message = mark.message.clone().unwrap_or_default();
    ours.then_some(match message.as_str() {
        SHUTDOWN_MESSAGE => Termination::Shutdown,
        _ => Termination::Evicted { message, node_pressure: true },
    })
}

/// The containers in the stored status, each with whether it was running.
fn reported(pod: &Pod, present: &[ContainerInfo]) -> Vec<(Exit, bool)> {
    let Some(status) = &pod.status else { return Vec::new() };
    let mut all = Vec::new();
    for (role, list) in [
        (Role::Init, &status.init_container_statuses),
        (Role::App, &status.container_statuses),
        (Role::Ephemeral, &status.ephemeral_container_statuses),
    ] {
        for container in list.iter().flatten() {
            let states = [&container.state, &container.last_state].into_iter().flatten();
            all.extend(states.filter_map(|state| from_state(role, container, state)));
        }
    }
    // A status has no sandbox ID, so infer it from the start time, which the status truncates to
    // seconds.
    for (exit, _) in &mut all {
        let Some(started) = &exit.started_at else { continue };
        let older = |r: &&ContainerInfo| {
            r.role == Role::Sandbox
                && r.created_at.duration_since(started.0) < SignedDuration::from_secs(1)
        };
        exit.sandbox = present.iter().find(older).map(|r| r.id.clone()).unwrap_or_default();
    }
    all
}

fn from_state(
    role: Role,
    container: &ContainerStatus,
    state: &ContainerState,
) -> Option<(Exit, bool)> {
    let bare = |id: &str| id.trim_start_matches("docker://").to_owned();
    let mut exit = Exit {
        id: bare(container.container_id.as_deref()?),
        role: role.as_str().to_owned(),
        name: container.name.clone(),
        attempt: u32::try_from(container.restart_count).ok()?,
        image: container.image.clone(),
        image_id: container.image_id.clone(),
        ..Exit::default()
    };
    if let Some(running) = &state.running {
        exit.started_at = running.started_at.as_ref().map(|time| MicroTime(time.0));
        return Some((exit, true));
    }
    let ended = state.terminated.as_ref()?;
    if ended.container_id != container.container_id {
        exit.id = bare(ended.container_id.as_deref()?);
        exit.attempt = exit.attempt.checked_sub(1)?;
    }
    exit.started_at = ended.started_at.as_ref().map(|time| MicroTime(time.0));
    exit.finished_at = ended.finished_at.as_ref().map(|time| MicroTime(time.0));
    exit.exit_code = ended.exit_code;
    exit.oom_killed = ended.reason.as_deref() == Some("OOMKilled");
    let message = ended.message.clone().unwrap_or_default();
    exit.start_failed = ended.reason.as_deref() == Some("StartError") && !message.is_empty();
    if exit.start_failed || message == VANISHED {
        exit.error = message;
    } else {
        exit.message = message;
    }
    Some((exit, false))
}
