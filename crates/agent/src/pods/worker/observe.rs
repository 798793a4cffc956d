//! The worker's view of its pod: collects containers, probe results and termination messages, and
//! reports the status, also while a step runs.

use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Pod, PodStatus};
use quorate_objects::fencing;
use quorate_objects::pod::{is_ready, is_terminal};
use quorate_runtime::{ContainerInfo, Role, RunState};

use super::resize::containers;
use super::{Desired, Worker, time_until};
use crate::pods::plan::{Kill, Step, deadline, is_over, mark_changed_images, sandbox_ip};
use crate::pods::steps::find_container;
use crate::pods::{status, termination, unenforced};

/// Only steps that last longer than this get extra container listings and status reports.
const SLOW_STEP: Duration = Duration::from_secs(1);

impl Worker {
    /// The latest version of the pod; `None` if it is not assigned.
    pub(super) fn latest(&mut self) -> Option<Arc<Pod>> {
        let desired = self.desired.borrow_and_update().clone();
        let Desired::Assigned(pod) = desired else { return None };
        let uid = pod.metadata.uid.as_deref().unwrap_or_default();
        assert_eq!(uid, self.pod.uid.as_str(), "a worker must be assigned only its own pod");
        let before = self.object.replace(pod.clone());
        if let Some(before) = before.filter(|before| !Arc::ptr_eq(before, &pod)) {
            // A changed image clears the backoff caused by the previous one.
            for (old, new) in containers(&before).zip(containers(&pod)) {
                if old.image != new.image {
                    self.memory.containers.remove(&new.name);
                }
            }
        }
        Some(pod)
    }

    /// Updates the worker's state from the containers `present` in the engine. Returns the pod with
    /// its allocated resources, and its containers, including removed ones.
    pub(super) async fn observe(
        &mut self,
        pod: &Arc<Pod>,
        present: &[ContainerInfo],
        now: Timestamp,
    ) -> (Arc<Pod>, Vec<ContainerInfo>) {
        self.history.load(&self.context, pod, present, &mut self.memory).await;
        let records = self.history.merge(present, now);
        let pod = self.resize.allocate(&self.context, pod, present);
        self.probe(&pod, &records);
        mark_changed_images(&pod, &records, &mut self.memory);
        self.read_termination_messages(&pod, &records).await;
        self.memory.exits.retain(|id, _| records.iter().any(|record| record.id == *id));
        for record in records.iter().filter(|record| record.state == RunState::Exited) {
            self.memory.exits.entry(record.id.clone()).or_insert(now);
        }
        self.context.log_links.sync(&self.pod, present).await;
        (pod, records)
    }

    /// Tells fencing what there is to stop, and reports an expiry of the pod's lease.
    pub(super) fn observe_lease(&self, assigned: Option<&Arc<Pod>>, present: &[ContainerInfo]) {
        let context = &self.context;
        let Some(pod) = assigned.filter(|pod| !fencing::is_force_deleted(&pod.metadata)) else {
            context.fencing.kill(&self.pod.uid);
            if !any_running(present) {
                context.fencing.release_ip(&self.pod.uid);
            }
            return;
        };
        context.fencing.observe(pod, &context.cgroups, any_running(present), sandbox_ip(present));
        if context.fencing.take_lapse(&self.pod.uid) {
            context.metrics.fencing.lapses.inc();
            let message = "The node could not renew the pod's lease in time, and stopped the pod";
            self.events.warning(None, "LeaseExpired", message.to_owned());
        }
    }

    /// Reports the status whenever something changes during a step. Returns only if the pod
    /// finishes or passes its deadline, in which case the step must be abandoned.
    pub(super) async fn report_during(&mut self, step: &Step) {
        tokio::time::sleep(SLOW_STEP).await;
        let running = self.ending.is_none();
        loop {
            let pod = self.object.as_deref().filter(|_| running);
            let due = pod.and_then(|pod| deadline(pod, self.memory.started_at));
            tokio::select! {
                () = tokio::time::sleep(time_until(due)) => {}
                () = self.wake.notified() => {}
                Ok(()) = self.desired.changed() => {}
            }
            let now = quorate_objects::time::timestamp();
            if due.is_some_and(|due| due <= now) {
                return;
            }
            let Some(pod) = self.latest() else { continue };
            let listed = self.context.runtime.list(Some(&self.pod.uid)).await;
            let Ok(mut present) = listed else { continue };
            self.context.policy.set_sandbox(&self.pod.uid, sandbox_ip(&present));
            // A container counts as started only after its postStart hook.
            present.retain(|record| !is_started_by(step, record));
            let (pod, records) = self.observe(&pod, &present, now).await;
            if running && is_over(&pod, &records, &self.memory) {
                return;
            }
            self.report_status(&pod, &records, now);
        }
    }

    /// Syncs the probe tasks, collects their results, and marks unhealthy containers to be killed.
    fn probe(&mut self, pod: &Pod, records: &[ContainerInfo]) {
        let known = self.status.as_ref().or(pod.status.as_ref());
        let (runtime, host) = (&self.context.runtime, self.context.local_address);
        if runtime.runs_processes() {
            self.prober.sync(runtime, pod, records, known, host, &self.events);
        }
        self.memory.probes = self.prober.results();
        self.memory.kills.retain(|id, _| records.iter().any(|record| record.id == *id));
        for (id, _) in self.memory.probes.iter().filter(|(_, probed)| probed.failed.is_some()) {
            self.memory.kills.entry(id.clone()).or_insert(Kill::Unhealthy);
        }
    }

    /// Computes the status and queues it if it has changed.
    pub(super) fn report_status(&mut self, pod: &Pod, records: &[ContainerInfo], now: Timestamp) {
        if is_final(pod) {
            self.status = None;
            return;
        }
        let empty = PodStatus::default();
        let previous = self.status.as_ref().or(pod.status.as_ref()).unwrap_or(&empty);
        let mut computed = status::compute(&status::Input {
            pod,
            records,
            memory: &self.memory,
            previous,
            host_ip: self.context.node_address,
            now,
        });
        self.resize.report(pod, &mut computed, self.context.runtime.runs_processes(), now);
        unenforced::hide(&self.context.host, &mut computed);
        if let Some(state) = self.context.fencing.enforcement(pod, any_running(records)) {
            let value = if state.is_enforced { "True" } else { "False" };
            let list = computed.conditions.get_or_insert_default();
            let cause = Some((state.reason, state.message));
            status::conditions::put(list, fencing::CONDITION, value, cause, now);
        }
        self.record_backoff_events(pod, previous, &computed);
        // Measure only a start that this worker observed, not the adoption of a running pod.
        let was = self.status.as_ref().and_then(|status| status.phase.as_deref());
        if was == Some("Pending")
            && matches!(computed.phase.as_deref(), Some("Running" | "Succeeded"))
        {
            self.context.metrics.pods.start_duration.observe(self.first_seen.elapsed());
        }
        self.context.outbox.put(&self.pod, &computed, false);
        self.status = Some(computed);
    }

    /// Reads the termination messages of containers that exited since the last sync.
    async fn read_termination_messages(&mut self, pod: &Pod, records: &[ContainerInfo]) {
        self.memory.messages.retain(|id, _| records.iter().any(|record| record.id == *id));
        let over = |r: &&ContainerInfo| r.role != Role::Sandbox && r.state == RunState::Exited;
        for record in records.iter().filter(over) {
            if self.memory.messages.contains_key(&record.id) {
                continue;
            }
            let container = find_container(pod, record.role, &record.container);
            let Some(container) = container else { continue };
            let said = termination::message(&self.context, &container, record).await;
            self.memory.messages.insert(record.id.clone(), said);
        }
    }

    /// Records Events for containers that have just entered a backoff.
    fn record_backoff_events(&self, pod: &Pod, before: &PodStatus, now: &PodStatus) {
        let reasons = |status: &PodStatus| -> Vec<(Role, String, Option<String>)> {
            let lists = [
                (Role::Init, &status.init_container_statuses),
                (Role::App, &status.container_statuses),
            ];
            let all = lists.into_iter().flat_map(|(role, list)| {
                list.iter().flatten().map(move |container| {
                    let waiting = container.state.as_ref().and_then(|s| s.waiting.as_ref());
                    (role, container.name.clone(), waiting.and_then(|w| w.reason.clone()))
                })
            });
            all.collect()
        };
        let known = reasons(before);
        for (role, name, reason) in reasons(now).into_iter().filter(|now| !known.contains(now)) {
            let part = Some((role, name.as_str()));
            match reason.as_deref() {
                Some(status::CRASH_LOOP) => {
                    let text = format!(
                        "Back-off restarting failed container {name} in pod {}_{}({})",
                        self.pod.name, self.pod.namespace, self.pod.uid
                    );
                    self.events.warning(part, "BackOff", text);
                }
                Some("ImagePullBackOff") => {
                    let mut all = pod.spec.iter().flat_map(|spec| {
                        spec.containers.iter().chain(spec.init_containers.iter().flatten())
                    });
                    let image = all.find(|c| c.name == name).and_then(|c| c.image.clone());
                    let image = image.unwrap_or_default();
                    self.events.normal(
                        part,
                        "BackOff",
                        format!("Back-off pulling image \"{image}\""),
                    );
                }
                _ => {}
            }
        }
    }
}

/// Whether the stored status shows a terminal, unready pod with no running container. Such a status
/// is never updated.
fn is_final(pod: &Pod) -> bool {
    let lists = pod.status.iter().flat_map(|s| [&s.init_container_statuses, &s.container_statuses]);
    let mut states = lists.flatten().flatten().filter_map(|container| container.state.as_ref());
    is_terminal(pod) && !is_ready(pod) && states.all(|state| state.running.is_none())
}

fn any_running(records: &[ContainerInfo]) -> bool {
    records.iter().any(|record| record.is_running())
}

fn is_started_by(step: &Step, record: &ContainerInfo) -> bool {
    match step {
        Step::StartSandbox { .. } => record.role == Role::Sandbox,
        Step::Start { name, attempt, .. } => {
            record.container == *name && record.attempt == *attempt
        }
        _ => false,
    }
}
