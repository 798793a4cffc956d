//! Pod teardown: termination by the node, deletion, and the release of the pod's resources.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use quorate_assignments::secrets;
use quorate_csi::Scope;
use quorate_net_util::Backoff;
use quorate_objects::fencing::is_force_deleted;
use quorate_objects::pod::{PORTS_TAKEN, is_terminal};
use quorate_runtime::{ContainerInfo, Role, RunState, RuntimeError};
use tokio::time::Instant;
use tracing::{info, warn};

use super::{Desired, RESYNC_INTERVAL, RETRY_DELAY, Synced, Worker};
use crate::pods::context::Context;
use crate::pods::host_ports::Admission;
use crate::pods::plan::{
    PORTS_TAKEN_MESSAGE, Step, Termination, deadline, is_over, newest, plan_end,
};
use crate::pods::steps::{FailedProbes, MIN_GRACE, find_container, stop_all};
use crate::pods::{metadata, volumes};

/// Grace period of orphaned containers that carry none in their labels.
const ORPHAN_GRACE_SECONDS: u32 = 10;
/// How long a new pod waits for the workers of other pods that want its host port.
const ADMISSION_RETRY: Duration = Duration::from_millis(100);
const UNMOUNT_RETRY: Backoff = Backoff::new(RETRY_DELAY, RESYNC_INTERVAL);
/// How long a deletion waits for the engine to finish starting a container.
const START_TIMEOUT: Duration = Duration::from_secs(5);
const START_POLL: Duration = Duration::from_millis(200);

/// Waits while the engine starts a container of a gracefully deleted pod. A cancelled start can
/// leave an error or an exit code that is not the program's.
pub(super) async fn settle_start(context: &Context, uid: &str, step: &Step, desired: &Desired) {
    let (Step::Start { .. }, Desired::Assigned(pod)) = (step, desired) else { return };
    if is_force_deleted(&pod.metadata) {
        return;
    }
    let settled = async {
        loop {
            let present = context.runtime.list(Some(uid)).await.unwrap_or_default();
            if !present.iter().any(|one| one.state == RunState::Created && !one.ended()) {
                return;
            }
            tokio::time::sleep(START_POLL).await;
        }
    };
    let _ = tokio::time::timeout(START_TIMEOUT, settled).await;
}

impl Worker {
    /// Decides whether the node terminates the pod, because it is rejected at admission, evicted,
    /// or past its deadline. If a new pod's admission is still open, returns when to ask again.
    pub(super) fn decide_termination(
        &mut self,
        pod: &Pod,
        records: &[ContainerInfo],
        now: Timestamp,
    ) -> Option<Duration> {
        let stored = pod.status.as_ref().and_then(|status| status.start_time.as_ref());
        let started = self.memory.started_at.or(stored.map(|time| time.0));
        if !is_over(pod, records, &self.memory) {
            let new = started.is_none() && records.is_empty();
            let refusal = if new { self.context.evictions.admit(pod).err() } else { None };
            let verdict = self.verdict.as_ref().map(|v| (v.message.clone(), v.node_pressure));
            if let Some((message, node_pressure)) =
                refusal.map(|why| (why.to_string(), true)).or(verdict)
            {
                info!(pod = %self.pod, reason = message, "evicting pod");
                self.events.warning(None, "Evicted", message.clone());
                self.memory.termination = Some(Termination::Evicted { message, node_pressure });
            } else if deadline(pod, started.or(Some(now))).is_some_and(|due| due <= now) {
                info!(pod = %self.pod, "pod exceeded its deadline");
                self.memory.termination = Some(Termination::DeadlineExceeded);
            } else if new && let Some(wait) = self.admit_host_ports() {
                return Some(wait);
            }
        }
        self.memory.started_at = started.or(Some(now));
        self.context.host_ports.set_live(&self.pod.uid, !is_over(pod, records, &self.memory));
        None
    }

    /// Refuses a new pod if another one holds its host port. Returns when to ask again, if that
    /// cannot be decided yet.
    fn admit_host_ports(&mut self) -> Option<Duration> {
        let confirmed = self.context.objects.read().is_confirmed();
        match self.context.host_ports.admit(&self.pod.uid) {
            Admission::Granted => None,
            Admission::Undecided if confirmed => Some(ADMISSION_RETRY),
            Admission::Taken if confirmed => {
                info!(pod = %self.pod, "refusing pod: another pod holds its host port");
                let message = PORTS_TAKEN_MESSAGE.to_owned();
                self.events.warning(None, PORTS_TAKEN, message.clone());
                self.memory.termination =
                    Some(Termination::Evicted { message, node_pressure: false });
                None
            }
            // Saved assignments may be stale: the holder may be deleted, or this pod may have run.
            Admission::Undecided | Admission::Taken => Some(RETRY_DELAY),
        }
    }

    /// Executes the next teardown step for a deleted or unassigned pod.
    pub(super) async fn end(
        &mut self,
        assigned: Option<&Arc<Pod>>,
        present: &[ContainerInfo],
        now: Timestamp,
    ) -> Synced {
        self.ending.get_or_insert_with(Instant::now);
        if let Some(pod) = assigned.filter(|_| !self.gone) {
            let (pod, records) = self.observe(pod, present, now).await;
            if records.iter().any(|r| r.role != Role::Sandbox) {
                self.report_status(&pod, &records, now);
            }
        }
        match plan_end(present) {
            Step::Stop(ids) => self.stop_for_good(present, ids).await,
            Step::Remove(ids) => {
                for id in ids {
                    self.remove_container(present, &id).await?;
                }
                Ok(None)
            }
            _ => {
                assert!(
                    present.is_empty(),
                    "the files of pod {} must outlive its containers, but {} remain",
                    self.pod,
                    present.len()
                );
                self.finish(assigned).await
            }
        }
    }

    /// Stops containers of a terminating pod within the rest of its grace period. Only a shorter
    /// grace period or an eviction interrupts the stop; other updates, such as the pod's own
    /// status, do not.
    pub(super) async fn stop_for_good(
        &mut self,
        records: &[ContainerInfo],
        ids: Vec<String>,
    ) -> Synced {
        let begun = *self.ending.get_or_insert_with(Instant::now);
        let all = self.grace(records);
        let mut left = all.saturating_sub(begun.elapsed());
        if let Some(deadline) = self.shutdown_deadline() {
            left = left.min(deadline.saturating_duration_since(Instant::now()));
        }
        // Round to the nearest second, because the runtime would round down.
        let left = Duration::from_secs(left.as_secs() + u64::from(left.subsec_millis() >= 500));
        let grace = left.max(MIN_GRACE.min(all));
        info!(pod = %self.pod, grace_seconds = grace.as_secs(), "stopping pod");
        let (context, pod, none) = (self.context.clone(), self.object.clone(), FailedProbes::new());
        let step = Step::Stop(ids.clone());
        let stops = Box::pin(stop_all(&context, pod.as_deref(), records, &ids, grace, &none));
        let shortened = move |desired: &Desired| match desired {
            Desired::Removed => false,
            Desired::Assigned(pod) => Duration::from_secs(u64::from(metadata::grace(pod))) < all,
        };
        self.supervise(&step, stops, shortened).await.transpose()?;
        Ok(None)
    }

    fn grace(&self, records: &[ContainerInfo]) -> Duration {
        let labelled = records.iter().filter(|r| r.role != Role::Sandbox).map(|r| r.grace).max();
        let own = self.object.as_deref().map(metadata::grace);
        let own = Duration::from_secs(u64::from(own.or(labelled).unwrap_or(ORPHAN_GRACE_SECONDS)));
        self.verdict.as_ref().and_then(|verdict| verdict.grace).map_or(own, |grace| grace.min(own))
    }

    /// Frees what an idle pod no longer needs, once its state is persisted on the node or by the
    /// masters. Returns whether any containers were removed.
    pub(super) async fn reclaim(
        &mut self,
        pod: &Arc<Pod>,
        present: &[ContainerInfo],
        over: bool,
    ) -> Result<bool, RuntimeError> {
        let recorded = self.history.is_saved()
            || is_terminal(pod)
            || self.context.outbox.is_acknowledged(&self.pod.uid);
        if !recorded {
            return Ok(false);
        }
        if over && !self.released {
            let running = present.iter().find(|r| r.is_running()).map(|r| &r.id);
            assert!(
                running.is_none(),
                "the volumes of pod {} must not be freed while {running:?} runs",
                self.pod
            );
            self.context.cgroups.remove(&self.pod.uid).await;
            self.context.tokens.forget(&self.pod.uid);
            self.context.fencing.forget(&self.pod.uid);
            self.context.release_devices(&self.pod.uid);
            let unmounted = self.unmount(Scope::All).await.is_none();
            let released = self.release_volumes(pod).await && unmounted;
            self.released = released && self.unmount_docker_volumes().await;
        }
        let reason = pod.status.as_ref().and_then(|status| status.reason.as_deref());
        let evicted = matches!(self.memory.termination, Some(Termination::Evicted { .. }))
            || (over && reason == Some("Evicted"));
        let mut removed = false;
        if evicted || self.context.evictions.reclaims_containers() {
            let is_needed =
                |it: &ContainerInfo| !over && !evicted && holds_secrets(pod, present, it);
            for record in present.iter().filter(|&record| record.ended() && !is_needed(record)) {
                self.remove_container(present, &record.id).await?;
                removed = true;
            }
        }
        Ok(removed)
    }

    /// Unmounts the CSI volumes of a pod that has nothing running. After a failure, returns when to
    /// try again.
    pub(super) async fn unmount(&mut self, scope: Scope) -> Option<Duration> {
        let released = Box::pin(volumes::csi::release(&self.context, &self.pod.uid, scope)).await;
        let failures = std::mem::take(&mut self.unmount_failures);
        let error = released.err()?.to_string();
        self.unmount_failures = failures.saturating_add(1);
        warn!(pod = %self.pod, error, "failed to unmount CSI volume; retrying");
        // An orphan's name and namespace are unknown, so it can have no Event.
        if self.object.is_some() {
            self.events.warning(None, "FailedUnmount", error);
        }
        Some(UNMOUNT_RETRY.delay(failures))
    }

    /// Frees a finished pod's volumes. Returns false if that should be retried.
    async fn release_volumes(&self, pod: &Arc<Pod>) -> bool {
        let Some(folder) = self.context.data_dir.clone() else { return true };
        let pod = Arc::clone(pod);
        let released = quorate_host::blocking_io(move || volumes::release(&folder, &pod)).await;
        let Err(error) = released else { return true };
        warn!(pod = %self.pod, %error, "failed to free the volumes of an ended pod");
        error.kind() == io::ErrorKind::PermissionDenied
    }

    /// Returns false if that should be retried.
    async fn unmount_docker_volumes(&self) -> bool {
        let pod = self.object.as_deref();
        let unmounted = volumes::claims::unmount(&self.context, &self.pod.uid, pod).await;
        let Err(error) = unmounted else { return true };
        warn!(pod = %self.pod, %error, "failed to unmount the pod's Docker volumes");
        false
    }

    async fn remove_container(
        &self,
        present: &[ContainerInfo],
        id: &str,
    ) -> Result<(), RuntimeError> {
        if let Some(pod) = &self.object {
            self.context.archive_log(pod, present, id).await;
        }
        volumes::image::remove_container(&*self.context.runtime, self.object.as_deref(), id).await
    }

    /// Cleans up after the last container is removed, and reports the pod as terminated if it is
    /// still assigned.
    async fn finish(&mut self, assigned: Option<&Arc<Pod>>) -> Synced {
        self.context.release_devices(&self.pod.uid);
        // The pod stays Terminating until then, as in Kubernetes.
        if let Some(retry) = self.unmount(Scope::All).await {
            return Ok(Some(retry));
        }
        let mut removed = self.remove_volumes().await;
        removed &= self.unmount_docker_volumes().await;
        if !volumes::image::are_kept(self.object.as_deref())
            && let Err(error) = self.context.runtime.remove_pod_volumes(&self.pod.uid).await
        {
            warn!(pod = %self.pod, %error, "failed to remove the pod's volumes from the runtime");
            removed = false;
        }
        if !self.gone {
            self.context.cgroups.remove(&self.pod.uid).await;
            self.context.fencing.forget(&self.pod.uid);
            self.context.log_links.remove(&self.pod).await;
            info!(pod = %self.pod, "pod terminated and removed");
        }
        self.gone = true;
        let Some(pod) = assigned else {
            self.context.outbox.forget(&self.pod.uid);
            self.context.tokens.forget(&self.pod.uid);
            self.context.evictions.forget(&self.pod.uid);
            self.resize.forget(&self.pod.uid);
            return Ok((!removed).then_some(RESYNC_INTERVAL));
        };
        let last = self.status.clone().or_else(|| pod.status.clone()).unwrap_or_default();
        self.context.outbox.put(&self.pod, &last, true);
        Ok(Some(RESYNC_INTERVAL))
    }

    /// Removes the pod's files. Returns false if that should be retried; a permission error is
    /// permanent, and is not retried.
    async fn remove_volumes(&self) -> bool {
        let Some(folder) = self.context.data_dir.clone() else { return true };
        let uid = self.pod.uid.clone();
        let removed = quorate_host::blocking_io(move || volumes::remove(&folder, &uid)).await;
        let Err(error) = removed else { return true };
        warn!(pod = %self.pod, %error, "failed to remove pod volumes");
        error.kind() == io::ErrorKind::PermissionDenied
    }
}

/// Whether the container has the last copy of its variables from Secrets, which the next instance
/// needs after a reboot without a leader.
fn holds_secrets(pod: &Pod, present: &[ContainerInfo], record: &ContainerInfo) -> bool {
    record.role != Role::Ephemeral
        && newest(present, record.role, &record.container).is_some_and(|it| it.id == record.id)
        && find_container(pod, record.role, &record.container)
            .is_some_and(|container| secrets::in_variables_of(&container).next().is_some())
}
