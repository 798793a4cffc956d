//! Outbox of updates that the leader has not yet acknowledged: the latest status of each pod (older
//! ones are overwritten), deleted volumes, and Events.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use k8s_openapi::api::core::v1::PodStatus;
use parking_lot::Mutex;
use quorate_network::inputs::EventSink;
use quorate_objects::pod::AGENT_CONDITIONS;
use quorate_proto::v1;
use quorate_runtime::PodRef;
use tokio::sync::Notify;

use super::throttle::Throttle;

/// Maximum number of pods, and of volumes, in one batch.
const MAX_BATCH_ITEMS: usize = 256;
/// Size limit of the statuses in a batch. Masters accept messages twice as large.
const MAX_BATCH_BYTES: usize = 1 << 20;
/// Maximum number of Events queued, and in one batch; the oldest are dropped.
const MAX_QUEUED_EVENTS: usize = 256;

struct Entry {
    pod: PodRef,
    status: PodStatus,
    terminated: bool,
    /// Grows with every change. An acknowledgement covers only the version that was sent.
    version: u64,
    /// The latest version that the leader has acknowledged.
    acked: u64,
}

/// An in-flight batch. It records which version of each pod's status it carries.
pub struct Batch {
    pub pods: Vec<v1::PodStatus>,
    /// Volumes whose data has been deleted.
    pub removed: Vec<v1::RemovedVolume>,
    pub events: Vec<v1::PodEvent>,
    /// Sequence number of the first Event after this batch.
    events_until: u64,
    versions: BTreeMap<String, u64>,
}

/// The node's pod statuses, deleted volumes and Events, tracked until the leader acknowledges them.
#[derive(Default)]
pub struct Outbox {
    entries: Mutex<BTreeMap<String, Entry>>,
    /// The latest version of any entry, so that a pod that is forgotten and returns repeats none.
    last_version: AtomicU64,
    removed: Mutex<BTreeMap<String, v1::RemovedVolume>>,
    events: Mutex<Events>,
    changed: Notify,
}

#[derive(Default)]
struct Events {
    waiting: VecDeque<v1::PodEvent>,
    throttle: Throttle,
    /// Number of Events acknowledged or dropped, which is the sequence number of the first one in
    /// `waiting`.
    gone: u64,
}

impl Outbox {
    /// Queues a pod's status, unless it is unchanged.
    pub fn put(&self, pod: &PodRef, status: &PodStatus, terminated: bool) {
        let mut entries = self.entries.lock();
        let entry = entries.entry(pod.uid.clone()).or_insert_with(|| Entry {
            pod: pod.clone(),
            status: PodStatus::default(),
            terminated: false,
            version: 0,
            acked: 0,
        });
        if entry.version > 0 && entry.status == *status && entry.terminated == terminated {
            return;
        }
        entry.status = status.clone();
        entry.terminated = terminated;
        entry.version = self.last_version.fetch_add(1, Ordering::Relaxed) + 1;
        drop(entries);
        self.changed.notify_one();
    }

    /// Queues a report that a volume's data has been deleted.
    pub fn removed(&self, volume: v1::RemovedVolume) {
        self.removed.lock().insert(volume.uid.clone(), volume);
        self.changed.notify_one();
    }

    /// Queues a pod's Event, unless it is throttled.
    pub fn record(&self, event: v1::PodEvent) {
        let admitted = self.events.lock().throttle.admits(&event, Instant::now());
        if admitted {
            self.enqueue(event);
        }
    }

    fn enqueue(&self, event: v1::PodEvent) {
        let mut events = self.events.lock();
        if events.waiting.len() >= MAX_QUEUED_EVENTS {
            events.waiting.pop_front();
            events.gone += 1;
        }
        events.waiting.push_back(event);
        drop(events);
        self.changed.notify_one();
    }

    /// Drops the status and throttle state of a pod that is no longer assigned.
    pub fn forget(&self, uid: &str) {
        self.entries.lock().remove(uid);
        self.events.lock().throttle.forget(uid);
    }

    /// Queues the pod's status again if the leader's copy, `known`, differs from it, or if the pod
    /// is terminated but still assigned.
    pub fn compare(&self, uid: &str, known: Option<&PodStatus>) {
        let known = known.cloned().map(without_others);
        let mut entries = self.entries.lock();
        if let Some(entry) = entries.get_mut(uid)
            && (entry.terminated || known != Some(without_others(entry.status.clone())))
            && entry.acked == entry.version
        {
            entry.acked = entry.version - 1;
            drop(entries);
            self.changed.notify_one();
        }
    }

    /// Whether the leader has stored the pod's latest status.
    #[must_use]
    pub fn is_acknowledged(&self, uid: &str) -> bool {
        self.entries.lock().get(uid).is_some_and(|entry| entry.acked == entry.version)
    }

    /// What to send next, if anything.
    #[must_use]
    pub fn batch(&self) -> Option<Batch> {
        let entries = self.entries.lock();
        let events = self.events.lock();
        let mut batch = Batch {
            pods: Vec::new(),
            removed: self.removed.lock().values().take(MAX_BATCH_ITEMS).cloned().collect(),
            events: events.waiting.iter().cloned().collect(),
            events_until: events.gone + events.waiting.len() as u64,
            versions: BTreeMap::new(),
        };
        drop(events);
        let mut bytes = 0;
        for (uid, entry) in
            entries.iter().filter(|(_, e)| e.acked < e.version).take(MAX_BATCH_ITEMS)
        {
            let status_json = encode(&entry.status);
            bytes += status_json.len();
            if bytes > MAX_BATCH_BYTES && !batch.pods.is_empty() {
                break;
            }
            batch.pods.push(v1::PodStatus {
                namespace: entry.pod.namespace.clone(),
                name: entry.pod.name.clone(),
                uid: uid.clone(),
                status_json: status_json.into(),
                terminated: entry.terminated,
            });
            batch.versions.insert(uid.clone(), entry.version);
        }
        let empty = batch.pods.is_empty() && batch.removed.is_empty() && batch.events.is_empty();
        (!empty).then_some(batch)
    }

    /// Marks a batch as stored by the leader, except for the pods and volumes whose uids are in
    /// `retry`.
    ///
    /// # Panics
    /// If the batch has Events that this outbox never queued.
    pub fn acknowledge(&self, batch: &Batch, retry: &[String]) {
        let mut removed = self.removed.lock();
        for volume in batch.removed.iter().filter(|volume| !retry.contains(&volume.uid)) {
            removed.remove(&volume.uid);
        }
        drop(removed);
        let mut events = self.events.lock();
        let queued = events.gone + events.waiting.len() as u64;
        assert!(
            batch.events_until <= queued,
            "only queued Events can be acknowledged: the batch ends at {}, the queue at {queued}",
            batch.events_until
        );
        while events.gone < batch.events_until && events.waiting.pop_front().is_some() {
            events.gone += 1;
        }
        events.waiting.shrink_to_fit();
        drop(events);
        let mut entries = self.entries.lock();
        for (uid, version) in &batch.versions {
            if retry.contains(uid) {
                continue;
            }
            if let Some(entry) = entries.get_mut(uid) {
                entry.acked = entry.acked.max(*version);
            }
        }
    }

    /// Waits until there may be something new to send.
    pub async fn changed(&self) {
        self.changed.notified().await;
    }
}

/// Encodes a status as JSON. If it is too large for a batch, which takes thousands of containers,
/// the container statuses are omitted.
fn encode(status: &PodStatus) -> Vec<u8> {
    let all = serde_json::to_vec(status).unwrap_or_default();
    if all.len() <= MAX_BATCH_BYTES {
        return all;
    }
    let brief = PodStatus {
        container_statuses: None,
        init_container_statuses: None,
        ephemeral_container_statuses: None,
        ..status.clone()
    };
    serde_json::to_vec(&brief).unwrap_or_default()
}

/// Strips the conditions that the agent does not own.
fn without_others(mut status: PodStatus) -> PodStatus {
    if let Some(conditions) = &mut status.conditions {
        conditions.retain(|one| AGENT_CONDITIONS.contains(&one.type_.as_str()));
    }
    status
}

impl EventSink for Outbox {
    /// Queues a Warning Event for an object other than a pod. `object` is "namespace/name". The
    /// Event is not throttled.
    fn warn_about(&self, kind: &str, object: &str, reason: &str, message: String) {
        let (namespace, name) = object.split_once('/').unwrap_or_default();
        self.enqueue(v1::PodEvent {
            kind: kind.to_owned(),
            namespace: namespace.to_owned(),
            name: name.to_owned(),
            warning: true,
            reason: reason.to_owned(),
            message,
            ..Default::default()
        });
    }
}

#[cfg(test)]
#[path = "outbox_test.rs"]
mod tests;
