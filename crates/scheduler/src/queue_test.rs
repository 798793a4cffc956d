use serde_json::{Value, json};

use super::*;
use crate::fixtures::{as_pod, pod};
use crate::reason::Filter;
use crate::snapshot::ClusterSnapshot;

const FIRST: Duration = Duration::from_secs(1);
const LONGEST: Duration = Duration::from_secs(10);

/// A queue, and the snapshot that assigns classes to its pods.
struct Tested {
    queue: Queue,
    snapshot: ClusterSnapshot,
}

impl Tested {
    fn upsert(&mut self, pod: Arc<Pod>, revision: u64) {
        let class = self.snapshot.class_of(&pod);
        self.queue.upsert(pod, revision, class);
    }

    fn unschedulable(&mut self, key: &PodKey, now: Instant) {
        self.queue.unschedulable(key, FilterSet::from([Filter::NodeResourcesFit]), now);
    }

    fn wake(&mut self, now: Instant) {
        self.queue.wake(FilterSet::from([Filter::NodeResourcesFit]), |_, _| true, now);
    }
}

impl std::ops::Deref for Tested {
    type Target = Queue;

    fn deref(&self) -> &Queue {
        &self.queue
    }
}

impl std::ops::DerefMut for Tested {
    fn deref_mut(&mut self) -> &mut Queue {
        &mut self.queue
    }
}

fn queue() -> Tested {
    Tested { queue: Queue::new(FIRST, LONGEST), snapshot: ClusterSnapshot::new() }
}

/// A queue whose only pod, "a", is being scheduled; its key; and the present time.
fn attempting() -> (Tested, PodKey, Instant) {
    let mut queue = queue();
    queue.upsert(named("a"), 1);
    let (key, _) = queue.pop().expect("it is active");
    (queue, key, Instant::now())
}

fn named(name: &str) -> Arc<Pod> {
    Arc::new(as_pod(&pod(name, "1", "1Gi")))
}

/// A pod that is like `named(name)`, but has this field in its spec.
fn with(name: &str, field: &str, value: Value) -> Arc<Pod> {
    let mut object = pod(name, "1", "1Gi");
    object["spec"][field] = value;
    Arc::new(as_pod(&object))
}

#[test]
fn orders_by_priority_then_fifo() {
    let mut queue = queue();
    queue.upsert(named("a"), 1);
    queue.upsert(named("b"), 2);
    queue.upsert(with("urgent", "priority", json!(100)), 3);
    let order: Vec<_> = std::iter::from_fn(|| queue.pop().map(|(key, _)| key.name)).collect();
    assert_eq!(order, ["urgent", "a", "b"]);
}

#[test]
fn backoff_doubles_up_to_limit() {
    let mut queue = queue();
    let start = Instant::now();
    queue.upsert(named("a"), 1);
    for expected in [1, 2, 4, 8, 10, 10] {
        let (key, _) = queue.pop().expect("it is active");
        queue.failed(&key, start);
        assert_eq!(queue.next_due(), Some(start + Duration::from_secs(expected)));
        queue.tick(start + Duration::from_secs(expected));
    }
}

#[test]
fn unschedulable_pod_waits_for_cluster_change() {
    let (mut queue, key, now) = attempting();
    queue.unschedulable(&key, now);
    queue.tick(now + LONGEST * 10);
    assert!(!queue.has_active());
    // A change to the pod's own status does not requeue it.
    queue.upsert(named("a"), 2);
    assert!(!queue.has_active());
    // A pod that is woken during its backoff waits out the remainder.
    queue.wake(now);
    assert!(!queue.has_active());
    queue.tick(now + FIRST);
    let (key, waiting) = queue.pop().expect("it is active");
    assert_eq!(waiting.revision, 2);
    queue.unschedulable(&key, now);
    queue.wake(now + LONGEST);
    assert!(queue.has_active());
}

#[test]
fn changed_requirements_requeue_immediately() {
    let (mut queue, key, now) = attempting();
    queue.unschedulable(&key, now);
    queue.upsert(with("a", "tolerations", json!([{"operator": "Exists"}])), 2);
    assert!(queue.has_active());
}

#[test]
fn pod_change_during_attempt_triggers_retry() {
    let (mut queue, key, now) = attempting();
    queue.upsert(with("a", "tolerations", json!([{"operator": "Exists"}])), 2);
    assert!(!queue.has_active(), "one attempt at a time");
    queue.unschedulable(&key, now);
    assert_eq!(queue.pop().map(|(_, waiting)| waiting.revision), Some(2));
}

#[test]
fn removed_pod_is_never_requeued() {
    let mut queue = queue();
    let now = Instant::now();
    for name in ["active", "waiting", "stuck", "flying"] {
        queue.upsert(named(name), 1);
    }
    let (active, _) = queue.pop().expect("active");
    queue.failed(&active, now);
    let (stuck, _) = queue.pop().expect("waiting");
    queue.unschedulable(&stuck, now);
    let (flying, _) = queue.pop().expect("stuck");
    let rest = PodKey::of(&named("flying"));
    for key in [&active, &stuck, &flying, &rest] {
        queue.remove(key);
    }
    queue.failed(&flying, now);
    queue.wake(now + LONGEST);
    queue.tick(now + LONGEST);
    assert!(queue.is_empty() && queue.pop().is_none());
}

#[test]
fn cluster_change_during_attempt_triggers_retry() {
    let (mut queue, key, now) = attempting();
    queue.wake(now);
    queue.unschedulable(&key, now);
    queue.tick(now + FIRST);
    assert!(queue.has_active(), "it was decided about before the change");
}

#[test]
fn only_relevant_changes_requeue_pod() {
    let (mut queue, key, now) = attempting();
    queue.unschedulable(&key, now);
    let later = now + LONGEST;
    queue.queue.wake(FilterSet::from([Filter::TaintToleration]), |_, _| true, later);
    queue.queue.wake(FilterSet::from([Filter::NodeResourcesFit]), |_, _| false, later);
    assert!(!queue.has_active());
    // With no nodes, no filter rejected the pod, so any change requeues it.
    queue.queue.wake(FilterSet::from([Filter::NodeResourcesFit]), |_, _| true, later);
    let (key, _) = queue.pop().expect("it is active");
    queue.queue.unschedulable(&key, FilterSet::default(), later);
    queue.queue.wake(FilterSet::from([Filter::TaintToleration]), |_, _| true, later + LONGEST);
    assert!(queue.has_active());
}

#[test]
fn irrelevant_change_during_attempt_is_ignored() {
    let (mut queue, key, now) = attempting();
    queue.queue.wake(FilterSet::from([Filter::TaintToleration]), |_, _| true, now);
    queue.unschedulable(&key, now);
    assert_eq!(queue.next_due(), None, "it waits for a change, not for a time");
}

#[test]
fn failed_and_higher_priority_pods_take_precedence() {
    let mut queue = queue();
    let now = Instant::now();
    let class =
        |queue: &mut Tested, cpu: &str| queue.snapshot.class_of(&as_pod(&pod("new", cpu, "1Gi")));
    let (same, other) = (class(&mut queue, "1"), class(&mut queue, "2"));
    queue.upsert(named("a"), 1);
    let (key, _) = queue.pop().expect("it is active");
    assert!(!queue.comes_before(&same), "it will have its node when the new one has");
    queue.unschedulable(&key, now);
    assert!(queue.comes_before(&same) && !queue.comes_before(&other));
    // The pod backs off and is retried.
    queue.wake(now);
    assert!(queue.comes_before(&same));
    queue.tick(now + FIRST);
    assert!(queue.has_active() && !queue.comes_before(&same));
    let (key, _) = queue.pop().expect("it is active");
    queue.failed(&key, now);
    assert!(queue.comes_before(&same));
    // The pod's requirements change.
    queue.upsert(Arc::new(as_pod(&pod("a", "2", "1Gi"))), 2);
    assert!(!queue.comes_before(&same) && !queue.comes_before(&other));
    queue.remove(&key);
    assert!(queue.refused.is_empty() && queue.is_empty());
    queue.upsert(with("urgent", "priority", json!(100)), 3);
    assert!(queue.comes_before(&same));
}
