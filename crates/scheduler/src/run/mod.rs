//! Scheduler main loop: consumes watch events, schedules pending pods and commits the bindings in
//! batches.

mod cluster_cache;
mod new_pods;
mod observe;

use std::collections::HashMap;
use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::Pod;
use quorate_objects::kinds;
use quorate_registry::{NewPod, Registry, RegistryError};
use quorate_store::Term;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use self::cluster_cache::ClusterCache;
pub use self::cluster_cache::{Standby, load_snapshot};
use self::new_pods::AssumedPods;
use self::observe::ClusterChanges;
use crate::bind::{self, Attempt, BatchResult, CommitResult};
use crate::decide::{Decision, Outcome, Policy, decide_class};
use crate::filter::{self, NodeView};
use crate::metrics::{AttemptResult, SchedulerMetrics};
use crate::preempt::Preemption;
use crate::queue::{PendingPods, QueuedPod};
use crate::snapshot::{Class, PodKey, UNBLOCKED_BY_POD_REMOVAL};
use crate::trace::{ExplainError, ExplainRequest, Explainer};

/// Delay before relisting after the watch was interrupted.
const RELIST_DELAY: Duration = Duration::from_millis(100);

#[derive(Clone, Debug)]
pub struct SchedulerOptions {
    /// Pods with a different `spec.schedulerName` are ignored.
    pub name: String,
    pub policy: Policy,
    /// Maximum number of pods that are scheduled and committed together.
    pub batch: usize,
    /// Maximum number of batches that are committed concurrently.
    pub batches_in_flight: usize,
    /// Initial backoff after a failed attempt. It doubles with each further failure.
    pub back_off_first: Duration,
    /// Maximum backoff.
    pub back_off_longest: Duration,
    /// Unschedulable pods are retried this often, regardless of events.
    pub resync_interval: Duration,
    /// Records decisions for `quorate why`.
    pub explainer: Explainer,
    pub metrics: SchedulerMetrics,
}

impl Default for SchedulerOptions {
    fn default() -> Self {
        Self {
            name: "default-scheduler".to_owned(),
            policy: Policy::default(),
            batch: 128,
            batches_in_flight: 4,
            back_off_first: Duration::from_secs(1),
            back_off_longest: Duration::from_secs(10),
            resync_interval: Duration::from_secs(30),
            explainer: Explainer::default(),
            metrics: SchedulerMetrics::default(),
        }
    }
}

/// The tasks that commit batches. Each returns its result and how long the batch took.
type Commits = JoinSet<(BatchResult, Duration)>;

/// Runs the scheduler from `standby`'s cache, until it is cancelled or loses leadership. Call
/// [`Registry::settle_writes`] before running it again in the same term.
pub async fn run(standby: Standby, term: Term, cancel: CancellationToken) {
    let Standby { registry, options, mut cluster_cache } = standby;
    let explainer = options.explainer.clone();
    let mut requests = explainer.begin(term);
    for round in 0_u64.. {
        let mut commits = Commits::new();
        let attempt = async {
            // After a relist, the snapshot lacks the pods that were assumed.
            if round > 0 {
                match Box::pin(registry.settle_writes(term)).await {
                    Err(RegistryError::Fenced(_)) => return Ok(()),
                    settled => settled?,
                }
            }
            let cluster = match cluster_cache.take() {
                Some(mut cluster_cache) => {
                    cluster_cache.catch_up().await.map(|()| cluster_cache)?
                }
                None => ClusterCache::start(&registry, &options).await?,
            };
            let pods = (cluster.snapshot.pod_count(), cluster.queue.len());
            tracing::info!(term, placed = pods.0, waiting = pods.1, "scheduler started");
            let mut scheduler = Scheduler::new(registry.clone(), term, options.clone(), cluster);
            let mut new_pods = registry.place_new_pods();
            scheduler.schedule_all(&mut requests, &mut new_pods, &mut commits).await
        };
        let end = tokio::select! {
            () = cancel.cancelled() => None,
            end = attempt => Some(end),
        };
        // The next snapshot will not know of these decisions.
        commits.shutdown().await;
        let Some(end) = end else { break };
        match end {
            Ok(()) => {
                tracing::info!(term, "leadership lost; scheduler stopped");
                break;
            }
            // The snapshot may have missed events, so rebuild it.
            Err(error) => {
                tracing::warn!(%error, "scheduler watch was interrupted; relisting");
            }
        }
        tokio::select! {
            () = cancel.cancelled() => break,
            () = tokio::time::sleep(RELIST_DELAY) => {}
        }
    }
    explainer.end(term);
    options.metrics.set_pending(PendingPods::default());
}

struct Scheduler {
    registry: Registry,
    term: Term,
    options: SchedulerOptions,
    cluster: ClusterCache,
    assumed_pods: AssumedPods,
}

impl Scheduler {
    fn new(
        registry: Registry,
        term: Term,
        options: SchedulerOptions,
        cluster: ClusterCache,
    ) -> Self {
        let assumed_pods = AssumedPods::default();
        Self { registry, term, options, cluster, assumed_pods }
    }

    /// Schedules pods until leadership is lost.
    ///
    /// # Errors
    /// If a watch is interrupted.
    async fn schedule_all(
        &mut self,
        requests: &mut mpsc::Receiver<ExplainRequest>,
        new_pods: &mut mpsc::Receiver<NewPod>,
        commits: &mut Commits,
    ) -> Result<(), RegistryError> {
        let mut passes = tokio::time::interval(self.options.resync_interval);
        loop {
            self.cluster.queue.tick(Instant::now());
            self.schedule(commits);
            self.options.metrics.set_pending(self.cluster.queue.pending());
            let due = self.cluster.queue.next_due().map(tokio::time::Instant::from_std);
            let event = tokio::select! {
                event = self.cluster.next() => event?,
                Some(joined) = commits.join_next() => {
                    // After a panic, the batch's pods stay in flight until the scheduler restarts.
                    let (settled, took) = joined.unwrap_or_else(|error| {
                        tracing::error!(%error, "failed to commit scheduling batch");
                        (BatchResult::default(), Duration::ZERO)
                    });
                    if !self.settle(settled, took) {
                        return Ok(());
                    }
                    continue;
                }
                Some(new) = new_pods.recv() => {
                    self.place_new(new, new_pods);
                    continue;
                }
                Some(written) = self.assumed_pods.next() => {
                    self.take_written(written);
                    continue;
                }
                Some(request) = requests.recv() => {
                    self.answer(request);
                    continue;
                }
                _ = passes.tick() => {
                    self.cluster.queue.wake_all(Instant::now());
                    self.expire_unconfirmed();
                    continue;
                }
                () = sleep_until(due) => continue,
            };
            let mut seen = ClusterChanges::default();
            self.cluster.observe(&event, &mut seen);
            self.cluster.drain(&mut seen)?;
            for (pod, why) in std::mem::take(&mut seen.evicted) {
                self.options.explainer.happened(&pod, why);
            }
            self.wake(&seen);
        }
    }

    /// Requeues the unschedulable pods that these changes may unblock.
    fn wake(&mut self, seen: &ClusterChanges) {
        let snapshot = &self.cluster.snapshot;
        let nodes: Option<Vec<usize>> = seen
            .nodes
            .as_ref()
            .map(|nodes| nodes.iter().filter_map(|name| snapshot.slot_of(name)).collect());
        // Pods of one class get the same result, so check each class once.
        let mut fitting: HashMap<u32, bool> = HashMap::new();
        let worth = |key: &PodKey, waiting: &QueuedPod| {
            let Some(nodes) = nodes.as_ref().filter(|_| waiting.refused_by.is_local()) else {
                return true;
            };
            let needs = waiting.class.needs();
            *fitting.entry(waiting.class.id()).or_insert_with(|| {
                let views = nodes.iter().map(|slot| NodeView::of(snapshot, *slot));
                views
                    .filter(|view| view.node().exists)
                    .any(|view| filter::check(needs, view, Some(key)).is_ok())
            }) || snapshot.nomination(key).is_some()
        };
        self.cluster.queue.wake(seen.helped, worth, Instant::now());
    }

    /// Schedules active pods in batches, and spawns a task to commit each batch.
    fn schedule(&mut self, commits: &mut Commits) {
        while commits.len() < self.options.batches_in_flight && self.cluster.queue.has_active() {
            let started = Instant::now();
            let mut attempts = Vec::new();
            let mut decisions = Vec::new();
            while attempts.len() < self.options.batch.max(1)
                && let Some((key, waiting)) = self.cluster.queue.pop()
            {
                let (attempt, decision) = self.attempt(key, waiting);
                decisions.push((attempt.key.clone(), decision));
                attempts.push(attempt);
            }
            self.options.explainer.decided(decisions);
            let commit = Box::pin(bind::commit(self.registry.clone(), self.term, attempts));
            commits.spawn(async move { (commit.await, started.elapsed()) });
        }
    }

    /// Runs the scheduling algorithm for a pod.
    fn decide(&mut self, key: &PodKey, class: &Class) -> Decision {
        let started = Instant::now();
        let decision = decide_class(&mut self.cluster.snapshot, &self.options.policy, key, class);
        self.options.metrics.decided(started.elapsed());
        decision
    }

    /// Decides on a pod, and optimistically applies the decision to the snapshot.
    fn attempt(&mut self, key: PodKey, waiting: QueuedPod) -> (Attempt, Decision) {
        let QueuedPod { pod, revision, class, .. } = waiting;
        // Drop the assumption left by an earlier attempt with an unknown outcome.
        self.cluster.snapshot.forget(&key);
        self.assumed_pods.hand_over(&key);
        let decision = self.decide(&key, &class);
        let (mut open, mut provisioning) = (Vec::new(), None);
        match (&decision.outcome, &decision.preemption) {
            (Outcome::Node(node), _) => {
                open = self.cluster.snapshot.choose(&key, &class, node);
                self.cluster.snapshot.assume(key.clone(), &class, node);
                provisioning = self.cluster.snapshot.claims.provisioning(class.needs(), node);
            }
            (Outcome::Unschedulable(_), Some(preemption)) => {
                self.cluster.snapshot.preempt(&key, &class, &preemption.node, &preemption.victims);
                self.note_victims(&key, preemption);
            }
            (Outcome::Unschedulable(_), None) => {
                self.cluster.snapshot.nominate(&key, None);
                self.cluster.snapshot.claims.retry_rejected(class.needs());
            }
        }
        let attempt = Attempt {
            key,
            pod,
            revision,
            outcome: decision.outcome.clone(),
            refused_by: decision.refused_by(),
            preemption: decision.preemption.clone(),
            claims: open,
            provisioning,
        };
        (attempt, decision)
    }

    fn note_victims(&self, by: &PodKey, preemption: &Preemption) {
        self.options.metrics.preempted(preemption.victims.len());
        let PodKey { namespace, name, .. } = by;
        let what = format!("preempted by {namespace}/{name} on {}", preemption.node);
        for victim in &preemption.victims {
            self.options.explainer.happened(victim, what.clone());
        }
    }

    /// Processes the results of a batch. Returns false if leadership was lost.
    fn settle(&mut self, settled: BatchResult, took: Duration) -> bool {
        let now = Instant::now();
        for key in settled.staying {
            let object = self.registry.cache().get(&kinds::POD, &key.namespace, &key.name);
            if let Some(Ok(object)) = object.map(|object| object.typed::<Pod>()) {
                self.cluster.snapshot.set_pod(&object);
            }
        }
        for (key, verdict) in settled.verdicts {
            if let Some(result) = attempt_result(verdict) {
                self.options.metrics.attempted(result, took);
            }
            match verdict {
                // The watch event for the binding removes the pod from the queue.
                CommitResult::Bound => {}
                CommitResult::Unschedulable(refused_by) => {
                    self.cluster.queue.unschedulable(&key, refused_by, now)
                }
                // The pod stays assumed, so that its node still fits it when the volume exists.
                CommitResult::Provisioning => self.cluster.queue.provisioning(&key, now),
                CommitResult::Gone => {
                    self.forget(&key);
                    self.cluster.queue.remove(&key);
                }
                CommitResult::Conflict => {
                    self.forget(&key);
                    self.cluster.queue.failed(&key, now);
                }
                // The binding may have been applied, so the pod stays assumed until its retry.
                CommitResult::Unknown => self.cluster.queue.failed(&key, now),
                CommitResult::Fenced => return false,
            }
        }
        true
    }

    fn forget(&mut self, key: &PodKey) {
        self.cluster.snapshot.claims.forget(key);
        if let Some(node) = self.cluster.snapshot.forget(key) {
            // No watch event reports the freed capacity, so wake pods here.
            let nodes = Some(vec![node.to_string()]);
            self.wake(&ClusterChanges {
                helped: UNBLOCKED_BY_POD_REMOVAL.into(),
                nodes,
                ..ClusterChanges::default()
            });
        }
    }

    /// Answers an explain request by re-evaluating the pod on the current snapshot.
    fn answer(&mut self, request: ExplainRequest) {
        let ExplainRequest { namespace, name, answer } = request;
        let object = self.registry.cache().get(&kinds::POD, &namespace, &name);
        let result = match object.and_then(|object| object.typed::<Pod>().ok()) {
            None => Err(ExplainError::NotFound(name)),
            Some(object) if self.cluster.scheduler_of(&object) != self.options.name => {
                let scheduler = self.cluster.scheduler_of(&object).to_owned();
                Err(ExplainError::NotOurs { pod: name, scheduler })
            }
            Some(object) => Ok(self.explain(&object)),
        };
        // The requester may have disconnected.
        let _ = answer.send(result);
    }

    fn explain(&mut self, object: &Pod) -> (PodKey, Decision) {
        let key = PodKey::of(object);
        let mut asking = object.clone();
        if let Some(spec) = asking.spec.as_mut() {
            // Evaluate the pod as unbound, or its current node would act as a constraint.
            spec.node_name = None;
        }
        let class = self.cluster.snapshot.class_of(&asking);
        let policy = &self.options.policy;
        let decision =
            self.cluster.snapshot.without(&key, |s| decide_class(s, policy, &key, &class));
        (key, decision)
    }
}

/// An attempt that waits for a provisioner, is for a deleted pod, or is by a deposed leader is not
/// counted.
fn attempt_result(verdict: CommitResult) -> Option<AttemptResult> {
    match verdict {
        CommitResult::Bound => Some(AttemptResult::Scheduled),
        CommitResult::Unschedulable(_) => Some(AttemptResult::Unschedulable),
        CommitResult::Conflict | CommitResult::Unknown => Some(AttemptResult::Error),
        CommitResult::Provisioning | CommitResult::Gone | CommitResult::Fenced => None,
    }
}

async fn sleep_until(due: Option<tokio::time::Instant>) {
    match due {
        Some(due) => tokio::time::sleep_until(due).await,
        None => std::future::pending().await,
    }
}

#[cfg(test)]
#[path = "run_test.rs"]
mod tests;
