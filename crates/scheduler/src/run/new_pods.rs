//! Fast path for new pods: picks a node before the pod is first stored, so that creating and
//! binding it take one write. Pods that cannot be placed this way are stored unbound and go through
//! the scheduling queue.

use std::collections::HashSet;
use std::time::Instant;

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use quorate_registry::{NewPod, Placement};
use tokio::sync::{mpsc, oneshot};

use super::Scheduler;
use crate::bind;
use crate::decide::Decision;
use crate::metrics::AttemptResult;
use crate::snapshot::PodKey;

/// A pod, its decision, the attempt's start time, and whether the pod was stored (`None`: unknown).
type WriteOutcome = (PodKey, Decision, Instant, Option<bool>);

/// New pods that were given a node and whose creation is in flight.
#[derive(Default)]
pub(super) struct AssumedPods {
    being_written: FuturesUnordered<BoxFuture<'static, WriteOutcome>>,
    /// Pods whose write has an unknown outcome, with the time at which that was reported.
    unconfirmed: Vec<(Instant, PodKey)>,
    /// The pods of both lists, except those that the queue has taken over.
    reserved: HashSet<PodKey>,
}

impl AssumedPods {
    /// Ignores the outcome for a pod that was stored unbound, so that it cannot release the capacity
    /// which the queue assumes for that pod.
    pub fn hand_over(&mut self, key: &PodKey) {
        self.reserved.remove(key);
    }

    /// Waits for the outcome of any one write. Cancel-safe.
    pub async fn next(&mut self) -> Option<WriteOutcome> {
        self.being_written.next().await
    }
}

impl Scheduler {
    /// Picks nodes for `first` and for other waiting new pods, up to one batch.
    pub(super) fn place_new(&mut self, first: NewPod, others: &mut mpsc::Receiver<NewPod>) {
        let others = std::iter::from_fn(|| others.try_recv().ok());
        for new in std::iter::once(first).chain(others).take(self.options.batch.max(1)) {
            self.place_one(new);
        }
    }

    fn place_one(&mut self, NewPod { pod, answer }: NewPod) {
        if !self.cluster.is_ours(&pod) {
            return;
        }
        let class = self.cluster.snapshot.class_of(&pod);
        // Pods with PVCs take the queue: they must exist before their PVCs are annotated with a
        // node.
        if self.cluster.queue.comes_before(&class) || !class.needs().claims.is_empty() {
            return;
        }
        let key = PodKey::of(&pod);
        // A follower's request can arrive after the pod that it has stored meanwhile.
        if self.cluster.snapshot.placed(&key).is_some() || self.cluster.queue.was_tried(&key) {
            return;
        }
        let started = Instant::now();
        let decision = self.decide(&key, &class);
        let Some(node) = decision.node().map(str::to_owned) else { return };
        let (written, outcome) = oneshot::channel();
        let placement = Placement { node: node.clone(), fence: self.term, written, guard: None };
        // Release our reference first, so that the requester can modify the pod without cloning it.
        drop(pod);
        if answer.send(placement).is_ok() {
            self.cluster.snapshot.assume(key.clone(), &class, &node);
            self.assumed_pods.reserved.insert(key.clone());
            let outcome = async move { (key, decision, started, outcome.await.ok()) };
            self.assumed_pods.being_written.push(outcome.boxed());
        }
    }

    /// Processes the outcome `first`, and any others that are ready.
    pub(super) fn take_written(&mut self, first: WriteOutcome) {
        let mut decisions = Vec::new();
        let mut next = Some(first);
        while let Some((key, decision, started, written)) = next {
            let is_reserved = self.assumed_pods.reserved.remove(&key);
            match (written, decision.node()) {
                _ if !is_reserved => {}
                // The pod stays assumed until its watch event arrives.
                (Some(true), Some(node)) => {
                    self.registry.events().record(bind::assigned(&key, node, self.term));
                    self.options.metrics.attempted(AttemptResult::Scheduled, started.elapsed());
                    decisions.push((key, decision));
                }
                (None, _) => {
                    self.options.metrics.attempted(AttemptResult::Error, started.elapsed());
                    self.assumed_pods.reserved.insert(key.clone());
                    self.assumed_pods.unconfirmed.push((Instant::now(), key));
                }
                _ => self.forget(&key),
            }
            next = self.assumed_pods.next().now_or_never().flatten();
        }
        self.options.explainer.decided(decisions);
    }

    /// Releases assumed pods whose write is still unconfirmed after a resync interval. `forget`
    /// ignores those that the watch cache has shown in the meantime.
    pub(super) fn expire_unconfirmed(&mut self) {
        let timeout = self.options.resync_interval;
        let late = |(since, _): &mut (Instant, PodKey)| since.elapsed() >= timeout;
        let late: Vec<_> = self.assumed_pods.unconfirmed.extract_if(.., late).collect();
        for (_, key) in late {
            if self.assumed_pods.reserved.remove(&key) {
                self.forget(&key);
            }
        }
    }
}
