//! Scheduling explanations for `quorate why`: [`Explainer`] keeps recent decisions in memory, and
//! asks the running scheduler to re-evaluate pods that it has no record of.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;

use k8s_openapi::jiff::Timestamp;
use parking_lot::Mutex;
use quorate_store::Term;
use tokio::sync::{mpsc, oneshot};

use crate::decide::{Decision, Outcome};
use crate::snapshot::PodKey;

/// Maximum number of pods whose last decision is kept.
const MAX_RECORDS: usize = 4_096;
/// Maximum length of a pod's scheduling history.
const MAX_EVENTS_PER_POD: usize = 16;
/// Maximum number of requests that wait for the scheduler.
const REQUEST_QUEUE_SIZE: usize = 64;

/// One entry in a pod's scheduling history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TraceEvent {
    /// Time of the first occurrence.
    pub first: Timestamp,
    /// Time of the last occurrence.
    pub last: Timestamp,
    /// Number of consecutive occurrences.
    pub count: u32,
    /// A human-readable description.
    pub what: String,
}

/// Why a pod was bound to its node, or is still pending.
#[derive(Clone, Debug, PartialEq)]
pub struct Explanation {
    pub key: PodKey,
    pub decision: Decision,
    /// When the decision was made. `None` if there was no record and the pod was just re-evaluated.
    pub decided_at: Option<Timestamp>,
    /// The Raft term of the leader that answered.
    pub term: Term,
    /// The pod's scheduling history, oldest first.
    pub history: Vec<TraceEvent>,
}

/// Why there is no explanation.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ExplainError {
    /// The scheduler is not running on this master.
    #[error("the scheduler is not running on this master; retry on the leader")]
    NotRunning,
    #[error("pods \"{0}\" not found")]
    NotFound(String),
    /// The pod belongs to another scheduler.
    #[error("pod \"{pod}\" is handled by another scheduler ({scheduler})")]
    NotOurs { pod: String, scheduler: String },
}

/// A request to the running scheduler to re-evaluate a pod.
pub(crate) struct ExplainRequest {
    pub namespace: String,
    pub name: String,
    pub answer: oneshot::Sender<Result<(PodKey, Decision), ExplainError>>,
}

#[derive(Default)]
struct Record {
    key: PodKey,
    decision: Option<(Timestamp, Decision)>,
    history: VecDeque<TraceEvent>,
    /// The record's key in `Inner::order`.
    order: u64,
}

#[derive(Default)]
struct Inner {
    running: Option<(Term, mpsc::Sender<ExplainRequest>)>,
    /// Boxed, because churn can leave the table with four buckets for each record.
    records: HashMap<(String, String), Box<Record>>,
    /// Record keys, least recently updated first.
    order: BTreeMap<u64, (String, String)>,
    sequence: u64,
}

/// Recent scheduling decisions, written by each term's scheduler and read by the API. Cheap to
/// clone.
#[derive(Clone, Default)]
pub struct Explainer {
    inner: Arc<Mutex<Inner>>,
}

impl std::fmt::Debug for Explainer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Explainer").finish_non_exhaustive()
    }
}

impl Explainer {
    /// Returns the recorded decision for a pod, or has the scheduler re-evaluate it.
    ///
    /// # Errors
    /// If the scheduler is not running here, or the pod does not exist or belongs to another
    /// scheduler.
    pub async fn explain(&self, namespace: &str, name: &str) -> Result<Explanation, ExplainError> {
        let (term, ask, history) = {
            let inner = self.inner.lock();
            let (term, ask) = inner.running.clone().ok_or(ExplainError::NotRunning)?;
            let record = inner.records.get(&(namespace.to_owned(), name.to_owned()));
            let history: Vec<_> = record.iter().flat_map(|r| r.history.iter().cloned()).collect();
            if let Some(record) = record
                && let Some((at, decision)) = &record.decision
            {
                return Ok(Explanation {
                    key: record.key.clone(),
                    decision: decision.clone(),
                    decided_at: Some(*at),
                    term,
                    history,
                });
            }
            (term, ask, history)
        };
        let (answer, answered) = oneshot::channel();
        let question = ExplainRequest { namespace: namespace.into(), name: name.into(), answer };
        ask.send(question).await.map_err(|_| ExplainError::NotRunning)?;
        let (key, decision) = answered.await.map_err(|_| ExplainError::NotRunning)??;
        Ok(Explanation { key, decision, decided_at: None, term, history })
    }

    /// Registers the scheduler of `term`, and discards all earlier records.
    pub(crate) fn begin(&self, term: Term) -> mpsc::Receiver<ExplainRequest> {
        let (ask, questions) = mpsc::channel(REQUEST_QUEUE_SIZE);
        *self.inner.lock() = Inner { running: Some((term, ask)), ..Inner::default() };
        questions
    }

    /// Unregisters the scheduler of `term`, and discards its records.
    pub(crate) fn end(&self, term: Term) {
        let mut inner = self.inner.lock();
        if inner.running.as_ref().is_some_and(|(running, _)| *running == term) {
            *inner = Inner::default();
        }
    }

    /// Records decisions and adds them to the pods' histories.
    pub(crate) fn decided(&self, decisions: Vec<(PodKey, Decision)>) {
        let now = quorate_objects::time::timestamp();
        let mut inner = self.inner.lock();
        for (key, decision) in decisions {
            let what = describe(&decision);
            let record = inner.record(&key);
            record.decision = Some((now, decision));
            note(&mut record.history, now, what);
        }
    }

    /// Appends an event to a pod's history.
    pub(crate) fn happened(&self, key: &PodKey, what: String) {
        let mut inner = self.inner.lock();
        note(&mut inner.record(key).history, quorate_objects::time::timestamp(), what);
    }
}

impl Inner {
    fn record(&mut self, key: &PodKey) -> &mut Record {
        let at = (key.namespace.clone(), key.name.clone());
        self.sequence += 1;
        let order = self.sequence;
        self.order.insert(order, at.clone());
        if self.records.len() >= MAX_RECORDS
            && !self.records.contains_key(&at)
            && let Some((_, oldest)) = self.order.pop_first()
        {
            self.records.remove(&oldest);
        }
        let record = self.records.entry(at).or_default();
        self.order.remove(&std::mem::replace(&mut record.order, order));
        if record.key != *key {
            // A new pod with the same name. Keep the history, which may explain why it was
            // recreated.
            record.key = key.clone();
            record.decision = None;
        }
        record
    }
}

fn note(history: &mut VecDeque<TraceEvent>, now: Timestamp, what: String) {
    if let Some(last) = history.back_mut().filter(|last| last.what == what) {
        last.last = now;
        last.count = last.count.saturating_add(1);
        return;
    }
    if history.len() >= MAX_EVENTS_PER_POD {
        history.pop_front();
    }
    history.push_back(TraceEvent { first: now, last: now, count: 1, what });
}

fn describe(decision: &Decision) -> String {
    match (&decision.outcome, &decision.preemption) {
        (Outcome::Node(node), _) => format!("assigned to {node}"),
        (Outcome::Unschedulable(why), None) => format!("unschedulable: {why}"),
        (Outcome::Unschedulable(why), Some(preemption)) => {
            let victims: Vec<String> =
                preemption.victims.iter().map(|v| format!("{}/{}", v.namespace, v.name)).collect();
            let who = match victims.len() {
                0 => "terminating pods".to_owned(),
                _ => victims.join(", "),
            };
            format!("waiting for {who} to be removed from {}: {why}", preemption.node)
        }
    }
}

#[cfg(test)]
#[path = "trace_test.rs"]
mod tests;
