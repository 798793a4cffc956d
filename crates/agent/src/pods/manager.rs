//! Pod worker manager: runs one worker for each pod that is assigned to the node, or that has left
//! containers or files behind.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use quorate_runtime::{ContainerInfo, PodRef};
use tokio::sync::{Notify, watch};
use tokio::task::{Id, JoinSet};
use tracing::{Instrument as _, error, info, info_span};

use super::context::Context;
use super::metadata::pod_ref;
use super::worker::{Allocations, Desired, Worker, Writers};
use crate::data_dir;

/// Delay before a crashed worker is restarted, so that one that always crashes starves no other.
const CRASH_DELAY: Duration = Duration::from_secs(1);

struct Handle {
    pod: PodRef,
    desired: watch::Sender<Desired>,
    wake: Arc<Notify>,
    task: Id,
}

/// Starts, wakes and reaps pod workers.
pub struct Manager {
    context: Arc<Context>,
    workers: BTreeMap<String, Handle>,
    tasks: JoinSet<()>,
    allocations: Arc<Allocations>,
    writers: Arc<Writers>,
}

impl Manager {
    #[must_use]
    pub fn new(context: Arc<Context>) -> Self {
        Self {
            context,
            workers: BTreeMap::new(),
            tasks: JoinSet::new(),
            allocations: Arc::default(),
            writers: Arc::default(),
        }
    }

    /// Sets the complete list of assigned pods. Workers of all other pods are told to remove them.
    pub fn assign(&mut self, pods: &[Arc<Pod>]) {
        self.context.metrics.pods.desired.set(pods.len() as i64);
        self.context.host_ports.assign(pods, self.context.local_address);
        self.writers.assign(pods);
        let mut assigned = BTreeSet::new();
        for pod in pods {
            let reference = pod_ref(pod);
            assigned.insert(reference.uid.clone());
            self.want(reference, Desired::Assigned(pod.clone()));
        }
        for (uid, handle) in &self.workers {
            if !assigned.contains(uid) && !matches!(*handle.desired.borrow(), Desired::Removed) {
                info!(pod = %handle.pod, "pod unassigned from this node");
                handle.desired.send_replace(Desired::Removed);
            }
        }
    }

    /// Removes the containers and files of unassigned pods. Call only after a ready leader has sent
    /// the complete assignments; without them, the agent cannot tell which pods are orphans.
    pub fn remove_orphans(&mut self, records: &[ContainerInfo]) {
        for record in records {
            if !self.workers.contains_key(&record.pod.uid) {
                info!(pod = %record.pod, uid = record.pod.uid, "found orphaned containers");
                self.want(record.pod.clone(), Desired::Removed);
            }
        }
        // A previous agent may have exited after removing a pod's containers but before removing
        // its files.
        let folder = self.context.data_dir.as_ref().map(|folder| folder.join(data_dir::PODS_DIR));
        let left = folder.and_then(|folder| std::fs::read_dir(folder).ok());
        let uids =
            left.into_iter().flatten().flatten().map(|entry| entry.file_name().into_string());
        let with_mounts = self.context.csi.as_ref().map(|csi| csi.pods()).unwrap_or_default();
        for uid in uids.flatten().chain(with_mounts) {
            if !self.workers.contains_key(&uid) {
                info!(uid, "found orphaned pod directory");
                let pod = PodRef { namespace: String::new(), name: uid.clone(), uid };
                self.want(pod, Desired::Removed);
            }
        }
    }

    fn want(&mut self, pod: PodRef, desired: Desired) {
        if let Some(handle) = self.workers.get(&pod.uid) {
            handle.desired.send_if_modified(|present| {
                let same = matches!((&*present, &desired),
                    (Desired::Assigned(a), Desired::Assigned(b)) if Arc::ptr_eq(a, b));
                if !same {
                    *present = desired;
                }
                !same
            });
            return;
        }
        self.start(pod, desired, None);
    }

    fn start(&mut self, pod: PodRef, desired: Desired, delay: Option<Duration>) {
        let (sender, receiver) = watch::channel(desired);
        let wake = Arc::new(Notify::new());
        let worker = Worker::new(
            self.context.clone(),
            pod.clone(),
            receiver,
            wake.clone(),
            self.allocations.clone(),
            self.writers.clone(),
        );
        let span = info_span!("pod worker", pod = %pod);
        let run = async move {
            if let Some(delay) = delay {
                tokio::time::sleep(delay).await;
            }
            worker.run().await;
        };
        let task = self.tasks.spawn(run.instrument(span)).id();
        self.workers.insert(pod.uid.clone(), Handle { pod, desired: sender, wake, task });
    }

    /// Wakes a pod's worker after a change to its containers.
    pub fn wake(&self, uid: &str) {
        if let Some(handle) = self.workers.get(uid) {
            handle.wake.notify_one();
        }
    }

    /// Wakes all workers, after a change that may affect any pod.
    pub fn wake_all(&self) {
        for handle in self.workers.values() {
            handle.wake.notify_one();
        }
    }

    /// Waits for a worker to exit, and reaps it. A crashed worker is restarted, and recovers its
    /// state from the pod's containers and files.
    pub async fn finished(&mut self) {
        let (id, died) = match self.tasks.join_next_with_id().await {
            Some(Ok((id, ()))) => (id, false),
            Some(Err(failure)) => {
                error!(error = %failure, "pod worker crashed; restarting it");
                (failure.id(), true)
            }
            None => return std::future::pending().await,
        };
        let uid = self.workers.iter().find(|(_, h)| h.task == id).map(|(uid, _)| uid.clone());
        let Some(handle) = uid.and_then(|uid| self.workers.remove(&uid)) else { return };
        let desired = handle.desired.borrow().clone();
        // Restart the worker if it crashed, or if the pod was reassigned while the worker was
        // exiting.
        if died || matches!(desired, Desired::Assigned(_)) {
            self.start(handle.pod, desired, died.then_some(CRASH_DELAY));
        } else {
            self.writers.forget(&handle.pod.uid);
        }
    }

    /// Whether there are no workers.
    #[cfg(test)]
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.workers.is_empty()
    }
}

#[cfg(test)]
#[path = "manager_test.rs"]
mod tests;
