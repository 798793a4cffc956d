//! Event writer: the task that rate-limits, aggregates and stores queued Events, and the deletion
//! of expired ones.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use futures::future::join_all;
use k8s_openapi::api::core::v1::{Event, EventSource};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use k8s_openapi::jiff::Timestamp;
use quorate_objects::{kinds, time};
use quorate_store::Term;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use crate::error::RegistryError;
use crate::events::{EventRecord, EventType};
use crate::object::Object;
use crate::options::{DeleteOptions, Write, WriteOptions};
use crate::registry::Registry;

/// Maximum number of events tracked for deduplication.
const MAX_TRACKED_EVENTS: usize = 4096;
/// Events taken from the queue at a time.
const BATCH_SIZE: usize = 128;
/// Events that [`Registry::expire_events`] checks and deletes at a time.
const EXPIRE_BATCH_SIZE: usize = 500;
/// Distinct messages per object and reason. Further ones are aggregated into one Event that counts
/// them and shows the latest.
const AGGREGATE_THRESHOLD: usize = 10;
/// The period over which [`AGGREGATE_THRESHOLD`] applies.
const AGGREGATE_WINDOW: Duration = Duration::from_secs(600);
/// Message prefix of an aggregated Event, as in Kubernetes.
const AGGREGATE_PREFIX: &str = "(combined from similar events): ";
/// Sustained rate limit for Normal events. Without it, starting a thousand pods would cost as many
/// Event writes as pod writes. Warnings are not limited.
const NORMAL_PER_SECOND: u32 = 100;
/// Burst size of the rate limit for Normal events.
const NORMAL_BURST: u32 = 1_000;
/// Longer messages are truncated to this many bytes.
const MESSAGE_MAX: usize = 1024;

/// A keyed hash of the fields that identify repetitions of one event.
type EventKey = u64;

/// The distinct messages of recent events with the same object and reason.
struct EventAggregate {
    since: Instant,
    messages: Vec<EventKey>,
}

/// Aggregates floods of similar events, so that a workload that creates a thousand pods produces
/// only a few Events.
#[derive(Default)]
struct EventAggregator {
    groups: HashMap<EventKey, EventAggregate>,
    hasher: RandomState,
}

impl EventAggregator {
    /// Returns the event's deduplication key and the event to write, which may be an aggregate.
    fn combine(&mut self, mut record: EventRecord, now: Instant) -> (EventKey, EventRecord) {
        let EventRecord { object, reason, component, event_type, .. } = &record;
        let about = (&object.kind, namespace_of(&record), &object.name, &object.uid);
        let group = self.hasher.hash_one((about, reason, component, event_type));
        let same = self.hasher.hash_one((group, &record.message));
        if self.groups.len() >= MAX_TRACKED_EVENTS {
            self.groups.clear();
        }
        let fresh = || EventAggregate { since: now, messages: Vec::new() };
        let similar = self.groups.entry(group).or_insert_with(fresh);
        if now.saturating_duration_since(similar.since) >= AGGREGATE_WINDOW {
            *similar = fresh();
        }
        if similar.messages.contains(&same) {
            return (same, record);
        }
        if similar.messages.len() < AGGREGATE_THRESHOLD {
            similar.messages.push(same);
            return (same, record);
        }
        record.message.insert_str(0, AGGREGATE_PREFIX);
        (group, record)
    }
}

/// Rate limiter for Normal events.
struct TokenBucket {
    left: f64,
    at: Instant,
}

impl TokenBucket {
    fn new(now: Instant) -> Self {
        Self { left: f64::from(NORMAL_BURST), at: now }
    }

    fn take(&mut self, now: Instant) -> bool {
        let grown = now.saturating_duration_since(self.at).as_secs_f64();
        self.left += grown * f64::from(NORMAL_PER_SECOND);
        self.left = self.left.min(f64::from(NORMAL_BURST));
        self.at = now;
        let enough = self.left >= 1.0;
        if enough {
            self.left -= 1.0;
        }
        enough
    }
}

/// Events about cluster-scoped objects are stored in `default`.
fn namespace_of(record: &EventRecord) -> &str {
    record.object.namespace.as_deref().filter(|ns| !ns.is_empty()).unwrap_or("default")
}

/// Writes queued events until cancelled.
pub(crate) async fn run(
    registry: Registry,
    mut queue: mpsc::Receiver<EventRecord>,
    cancel: CancellationToken,
) {
    let mut known: HashMap<EventKey, String> = HashMap::new();
    let mut aggregator = EventAggregator::default();
    let mut budget = TokenBucket::new(Instant::now());
    let mut batch = Vec::with_capacity(BATCH_SIZE);
    loop {
        let taken = tokio::select! {
            () = cancel.cancelled() => return,
            taken = queue.recv_many(&mut batch, BATCH_SIZE) => taken,
        };
        if taken == 0 {
            return;
        }
        let now = Instant::now();
        // Duplicates within the batch are merged into one write.
        let mut counts: HashMap<EventKey, (EventRecord, i32)> = HashMap::new();
        for record in batch.drain(..) {
            if record.event_type == EventType::Normal && !budget.take(now) {
                registry.events().dropped.fetch_add(1, Ordering::Relaxed);
                continue;
            }
            let (same, record) = aggregator.combine(record, now);
            let (last, count) = counts.entry(same).or_insert_with(|| (record.clone(), 0));
            *last = record;
            *count += 1;
        }
        if known.len() + counts.len() > MAX_TRACKED_EVENTS {
            known.clear();
        }
        let writes = counts.into_iter().map(|(same, (record, count))| {
            let (before, registry) = (known.get(&same).cloned(), &registry);
            async move {
                let reason = record.reason.clone();
                (same, reason, write(registry, before, record, count).await)
            }
        });
        let results = tokio::select! {
            () = cancel.cancelled() => return,
            results = join_all(writes) => results,
        };
        for (same, reason, result) in results {
            match result {
                Ok(name) => {
                    known.insert(same, name);
                }
                Err(error) => tracing::debug!(%error, reason, "failed to write Event"),
            }
        }
    }
}

/// Increments the count of the existing Event, or creates a new one. Returns its name.
async fn write(
    registry: &Registry,
    known: Option<String>,
    record: EventRecord,
    count: i32,
) -> Result<String, RegistryError> {
    let options = WriteOptions { origin: record.fence.into(), ..WriteOptions::default() };
    let namespace = namespace_of(&record);
    if let Some(name) = &known {
        let counted = registry
            .modify::<Event>(&kinds::EVENT, namespace, name, &options, |event| {
                event.count = Some(event.count.unwrap_or(1).saturating_add(count));
                event.last_timestamp = Some(time::now());
                event.message = Some(cut(&record.message));
                true
            })
            .await;
        match counted {
            // The Event has expired; create a new one.
            Err(error) if error.is_not_found() => {}
            other => return other.map(|object| object.name().to_owned()),
        }
    }
    let event = new_event(namespace, &record, count);
    registry.create_typed(&event, &options).await.map(|object| object.name().to_owned())
}

fn cut(message: &str) -> String {
    message[..message.floor_char_boundary(MESSAGE_MAX)].to_owned()
}

fn new_event(namespace: &str, record: &EventRecord, count: i32) -> Event {
    let name = record.object.name.as_deref().unwrap_or("unknown");
    Event {
        metadata: ObjectMeta {
            generate_name: Some(format!("{name}.")),
            namespace: Some(namespace.to_owned()),
            ..ObjectMeta::default()
        },
        involved_object: record.object.clone(),
        reason: Some(record.reason.clone()),
        message: Some(cut(&record.message)),
        type_: Some(record.event_type.as_str().to_owned()),
        count: Some(count),
        first_timestamp: Some(time::now()),
        last_timestamp: Some(time::now()),
        source: Some(EventSource {
            component: Some(record.component.clone()),
            host: record.host.clone(),
        }),
        reporting_component: Some(record.component.clone()),
        reporting_instance: record.host.clone(),
        ..Event::default()
    }
}

impl Registry {
    /// Deletes Events that were last written at least an hour ago. Returns how many were
    /// deleted.
    pub async fn expire_events(&self, now: Timestamp, fence: Option<Term>) -> usize {
        let events = self.inner.cache.list(&kinds::EVENT, None);
        let expiry = self.events().expiry.lock().begin(now, self.inner.cache.revision());
        let mut expired = 0;
        for some in events.chunks(EXPIRE_BATCH_SIZE) {
            let old = some.iter().filter(|object| expiry.is_expired(object, now));
            let writes: Vec<Write> = old.map(|object| removal(object)).collect();
            let any = !writes.is_empty();
            let results = self.write_batch(writes, fence).await;
            let removed = results.iter().filter(|result| result.is_ok()).count();
            expired += removed;
            if any && removed == 0 {
                // Every deletion failed; the next call retries.
                break;
            }
            // The backlog can be large, so let other tasks run.
            tokio::task::yield_now().await;
        }
        expired
    }
}

fn removal(object: &Object) -> Write {
    Write::Delete {
        kind: &kinds::EVENT,
        namespace: object.namespace().to_owned(),
        name: object.name().to_owned(),
        options: DeleteOptions { revision: Some(object.revision), ..DeleteOptions::default() },
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use k8s_openapi::api::core::v1::ObjectReference;

    use super::*;

    #[test]
    fn token_bucket_refills_up_to_burst() {
        let start = Instant::now();
        let mut budget = TokenBucket::new(start);
        let taken = |budget: &mut TokenBucket, at| (0..5_000).filter(|_| budget.take(at)).count();
        assert_eq!(taken(&mut budget, start), NORMAL_BURST as usize);
        let later = start + Duration::from_secs(2);
        assert_eq!(taken(&mut budget, later), 2 * NORMAL_PER_SECOND as usize);
        assert_eq!(taken(&mut budget, later + Duration::from_secs(60)), NORMAL_BURST as usize);
    }

    fn created(pod: usize) -> EventRecord {
        EventRecord {
            object: ObjectReference { name: Some("web".into()), ..ObjectReference::default() },
            event_type: EventType::Normal,
            reason: "SuccessfulCreate".into(),
            message: format!("Created pod: web-{pod}"),
            component: "replicaset-controller".into(),
            host: None,
            fence: None,
        }
    }

    #[test]
    fn aggregates_flood_of_similar_events() {
        let (mut aggregator, start) = (EventAggregator::default(), Instant::now());
        let mut different = HashSet::new();
        for pod in 0..1000 {
            let (same, record) = aggregator.combine(created(pod), start);
            assert_eq!(record.message.starts_with(AGGREGATE_PREFIX), pod >= AGGREGATE_THRESHOLD);
            different.insert(same);
        }
        assert_eq!(different.len(), AGGREGATE_THRESHOLD + 1);
        let (_, known) = aggregator.combine(created(3), start);
        assert_eq!(known.message, "Created pod: web-3", "a repetition is none of the flood");
        let (_, later) = aggregator.combine(created(2000), start + AGGREGATE_WINDOW);
        assert_eq!(later.message, "Created pod: web-2000");
    }

    #[test]
    fn recreated_object_gets_own_event() {
        let (mut aggregator, now) = (EventAggregator::default(), Instant::now());
        let (first, _) = aggregator.combine(created(0), now);
        assert_eq!(aggregator.combine(created(0), now).0, first);
        let mut recreated = created(0);
        recreated.object.uid = Some("other".into());
        assert_ne!(aggregator.combine(recreated, now).0, first);
    }
}
