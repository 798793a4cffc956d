//! Background tasks that run for the life of the agent: they forward container runtime events,
//! renew leases, delete volume data, and persist assignments and master URLs. A failure never stops
//! a task.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::BoxStream;
use k8s_openapi::api::core::v1::PersistentVolume;
use quorate_assignments::SharedAssignments;
use quorate_network::services::table_name;
use quorate_objects::storage;
use quorate_proto::v1;
use quorate_resources::PodCgroups;
use quorate_runtime::{Runtime, RuntimeError};
use tokio::sync::{Notify, mpsc, watch};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;
use tracing::{error, info, warn};

use super::event::InternalEvent;
use crate::AgentOptions;
use crate::faults::Faults;
use crate::pods::context::Context;
use crate::pods::fencing::Renewer;
use crate::pods::volumes::identity;
use crate::pods::volumes::subdirectory::Subdirectory;

const RETRY_DELAY: Duration = Duration::from_secs(2);
const RELEASE_INTERVAL: Duration = Duration::from_millis(500);
/// Interval between health checks of the container runtime.
const PING_INTERVAL: Duration = Duration::from_secs(5);
/// Interval between runs of [`survey_machine`].
const SURVEY_INTERVAL: Duration = Duration::from_secs(10);
/// A runtime that does not respond within this time counts as hung; its events may be missing.
const PING_TIMEOUT: Duration = Duration::from_secs(10);

/// Persists the master URLs whenever they change, for use at the next start.
pub(crate) fn save_masters(
    mut named: watch::Receiver<Vec<String>>,
    data_dir: PathBuf,
    cancel: CancellationToken,
) {
    let work = async move {
        while named.changed().await.is_ok() {
            let (urls, folder) = (named.borrow_and_update().clone(), data_dir.clone());
            let write = move || crate::data_dir::save_masters(&folder, &urls);
            if let Err(error) = quorate_host::blocking_io(write).await {
                // Not fatal: the next start still has the URLs on its command line.
                warn!(%error, "failed to save the master URLs");
            }
        }
    };
    tokio::spawn(cancel.run_until_cancelled_owned(work));
}

/// Forwards container runtime events and reports whether the runtime is healthy. A runtime that
/// exits closes its event stream, but a hung one just goes quiet, so the runtime is also pinged.
pub(crate) fn events(
    runtime: Arc<dyn Runtime>,
    cgroups: Arc<PodCgroups>,
    out: mpsc::Sender<InternalEvent>,
    cancel: CancellationToken,
) {
    let work = async move {
        let (mut down, mut delay) = (false, Duration::ZERO);
        while !out.is_closed() {
            let connect = async {
                tokio::time::sleep(std::mem::replace(&mut delay, RETRY_DELAY)).await;
                with_timeout(runtime.events()).await
            };
            let trouble = match releasing_sandboxes(&cgroups, connect).await {
                Ok(stream) => {
                    if std::mem::take(&mut down) {
                        info!("container runtime recovered");
                    }
                    let _ = out.send(InternalEvent::Runtime(None)).await;
                    let _ = out.send(InternalEvent::Resync).await;
                    if let Ok(info) = with_timeout(runtime.info()).await {
                        let version = crate::node::runtime_version(&info);
                        let _ = out.send(InternalEvent::RuntimeVersion(version)).await;
                    }
                    forward_events(stream, runtime.as_ref(), &out).await
                }
                Err(error) => Some(error),
            };
            if let Some(error) = trouble {
                if !std::mem::replace(&mut down, true) {
                    error!(%error, "container runtime became unavailable");
                }
                let _ = out.send(InternalEvent::Runtime(Some(error.to_string()))).await;
            }
        }
    };
    tokio::spawn(cancel.run_until_cancelled_owned(work));
}

/// Awaits `connect` while periodically releasing sandboxes, because an exiting runtime may be
/// waiting for them to stop.
async fn releasing_sandboxes<T>(cgroups: &PodCgroups, connect: impl Future<Output = T>) -> T {
    let mut connect = std::pin::pin!(connect);
    loop {
        match tokio::time::timeout(RELEASE_INTERVAL, &mut connect).await {
            Ok(connected) => return connected,
            Err(_) => cgroups.release_sandboxes().await,
        }
    }
}

/// Periodically checks whether the agent's binary has been replaced, and whether restic and an address
/// command are installed. Also lists the node's Docker Compose volumes.
pub(crate) fn survey_machine(
    runtime: Arc<dyn Runtime>,
    out: mpsc::Sender<InternalEvent>,
    cancel: CancellationToken,
) {
    if !runtime.runs_processes() {
        return;
    }
    let work = async move {
        loop {
            let replaced = quorate_host::is_binary_replaced().unwrap_or(false);
            let _ = out.send(InternalEvent::BinaryReplaced(replaced)).await;
            let _ = out.send(InternalEvent::ResticMissing(!quorate_restic::is_installed())).await;
            let has_command = quorate_network::floating::has_command();
            let _ = out.send(InternalEvent::HasAddressCommand(has_command)).await;
            // On failure the last result is kept; `events` reports that the runtime is down.
            if let Ok(found) = runtime.compose_volumes().await {
                let _ = out.send(InternalEvent::ComposeVolumes(found)).await;
            }
            tokio::time::sleep(SURVEY_INTERVAL).await;
        }
    };
    tokio::spawn(cancel.run_until_cancelled_owned(work));
}

/// Forwards events until the stream ends (returns `None`) or a ping fails (returns the error).
async fn forward_events(
    mut events: BoxStream<'static, String>,
    runtime: &dyn Runtime,
    out: &mpsc::Sender<InternalEvent>,
) -> Option<RuntimeError> {
    let silence = async {
        loop {
            tokio::time::sleep(PING_INTERVAL).await;
            if let Err(error) = with_timeout(runtime.info()).await {
                return error;
            }
        }
    };
    let mut silence = std::pin::pin!(silence);
    loop {
        tokio::select! {
            uid = events.next() => {
                let _ = out.send(InternalEvent::Pod(uid?)).await;
            }
            error = &mut silence => return Some(error),
        }
    }
}

/// Limits a runtime call to `PING_TIMEOUT`.
async fn with_timeout<T>(
    answer: impl Future<Output = Result<T, RuntimeError>>,
) -> Result<T, RuntimeError> {
    let limited = tokio::time::timeout(PING_TIMEOUT, answer).await;
    limited.unwrap_or(Err(RuntimeError::Timeout("ping")))
}

/// Periodically checks that the node's volumes have their data.
pub(crate) fn survey_volumes(context: Arc<Context>, cancel: CancellationToken) {
    tokio::spawn(cancel.run_until_cancelled_owned(Box::pin(identity::survey(context))));
}

/// Deletes the data of volumes that are marked for deletion and reports each deletion to the
/// leader. Failures, such as a volume still in use, are retried.
pub(crate) fn remove_data(
    context: Arc<Context>,
    volume_deletions: Arc<Notify>,
    cancel: CancellationToken,
) {
    let work = async move {
        // Each volume has its own task, so that a large or hung one delays no other.
        let mut tasks = JoinSet::new();
        let mut running = BTreeSet::new();
        loop {
            volume_deletions.notified().await;
            while let Some(finished) = tasks.try_join_next() {
                running.remove(&finished.unwrap_or_default());
            }
            for uid in pending_deletions(&context).into_keys() {
                if running.insert(uid.clone()) {
                    tasks.spawn(delete_volume(Arc::clone(&context), uid));
                }
            }
        }
    };
    tokio::spawn(cancel.run_until_cancelled_owned(work));
}

/// The PVs whose data this node is to delete, by uid.
fn pending_deletions(context: &Context) -> BTreeMap<String, Arc<PersistentVolume>> {
    let mut volumes = context.objects.read().volumes();
    volumes.retain(|volume| {
        storage::data_to_remove(volume).is_some_and(|data| data.node == context.node_name)
    });
    volumes.into_iter().map(|one| (one.metadata.uid.clone().unwrap_or_default(), one)).collect()
}

/// Deletes the data of the PV with this uid, for as long as that is pending. Returns the uid.
async fn delete_volume(context: Arc<Context>, uid: String) -> String {
    while let Some(volume) = pending_deletions(&context).remove(&uid) {
        let Some(data) = storage::data_to_remove(&volume) else { break };
        let removed = match Subdirectory::of(&volume, &uid) {
            Some(directory) => Box::pin(directory.remove(&*context.runtime)).await,
            None => context.runtime.remove_volume(data.name).await.map_err(Into::into),
        };
        let Err(error) = removed else {
            info!(volume = data.name, "deleted volume data");
            let name = volume.metadata.name.clone().unwrap_or_default();
            context.outbox.removed(v1::RemovedVolume { name, uid: uid.clone() });
            break;
        };
        warn!(volume = data.name, %error, "failed to delete volume data; retrying");
        tokio::time::sleep(RETRY_DELAY).await;
    }
    uid
}

/// Persists the assignments after each change; several changes may share one write.
pub(crate) fn save(
    shared: SharedAssignments,
    dirty: Arc<Notify>,
    file: PathBuf,
    cancel: CancellationToken,
) {
    let work = async move {
        loop {
            dirty.notified().await;
            let (copy, path) = (shared.read().clone(), file.clone());
            let saved = quorate_host::spawn_blocking(move || copy.save(&path)).await;
            if let Ok(Err(error)) = saved {
                error!(%error, "failed to save assignments; retrying");
                tokio::time::sleep(RETRY_DELAY).await;
                dirty.notify_one();
            }
        }
    };
    tokio::spawn(cancel.run_until_cancelled_owned(work));
}

/// Renews the leases of fenced pods.
pub(super) fn renew_leases(
    options: &AgentOptions,
    cluster: &str,
    context: &Context,
    channel: &watch::Sender<Option<Channel>>,
    internal: &mpsc::Sender<InternalEvent>,
    cancel: &CancellationToken,
) {
    let (Some(program), Some(data_dir)) = (&options.dns_program, &context.data_dir) else { return };
    let renewer = Renewer {
        fencing: Arc::clone(&context.fencing),
        node_name: options.node_name.clone(),
        channel: channel.subscribe(),
        metrics: Arc::clone(&context.metrics),
        program: program.clone(),
        data_dir: data_dir.clone(),
        table: format!("{}_fencing", table_name(cluster, &options.node_name)),
        watchdog: options.watchdog.clone(),
    };
    let internal = internal.clone();
    // If the queue is full, the worker's periodic sync finds the change.
    let wake = move |uid| drop(internal.try_send(InternalEvent::Pod(uid)));
    tokio::spawn(cancel.clone().run_until_cancelled_owned(Box::pin(renewer.run(wake))));
}

/// Supervises the faults of drills, including those that an earlier agent started.
pub(super) fn faults(
    options: &AgentOptions,
    cluster: &str,
    context: &Arc<Context>,
    internal: &mpsc::Sender<InternalEvent>,
    cancel: &CancellationToken,
) -> Option<Arc<Faults>> {
    let faults = Faults::new(options, cluster, context)?;
    let (supervised, internal) = (Arc::clone(&faults), internal.clone());
    let work = async move {
        let report = |title| async { drop(internal.send(InternalEvent::Drain(title)).await) };
        supervised.supervise(report).await;
    };
    tokio::spawn(cancel.clone().run_until_cancelled_owned(Box::pin(work)));
    Some(faults)
}

#[cfg(test)]
#[path = "background_test.rs"]
mod tests;
