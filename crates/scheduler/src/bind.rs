//! Binder: writes a batch of scheduling decisions to the registry. It binds pods, sets
//! `PodScheduled=False` on unschedulable pods, and deletes preemption victims.

use std::sync::Arc;

use k8s_openapi::api::core::v1::{ObjectReference, Pod};
use quorate_objects::{Typed as _, kinds, pod};
use quorate_registry::{
    Code, DeleteOptions, EventRecord, EventType, Registry, RegistryError, Write,
};
use quorate_store::Term;

use crate::decide::Outcome;
use crate::preempt::Preemption;
use crate::reason::FilterSet;
use crate::snapshot::{ClaimBinding, PodKey};
use crate::volume_binding;

const COMPONENT: &str = "default-scheduler";
/// Reason of the `DisruptionTarget` condition on a preemption victim.
pub(crate) const PREEMPTED: &str = "PreemptionByScheduler";

/// A decision to be committed.
pub(crate) struct Attempt {
    pub key: PodKey,
    pub pod: Arc<Pod>,
    pub revision: u64,
    pub outcome: Outcome,
    pub refused_by: FilterSet,
    pub preemption: Option<Preemption>,
    /// PVCs to annotate with the selected node before the pod is bound.
    pub claims: Vec<ClaimBinding>,
    /// Set if the pod must not be bound until an external provisioner has finished. Holds the
    /// message for its status.
    pub provisioning: Option<String>,
}

/// The result of committing one decision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CommitResult {
    Bound,
    /// The pod's PVCs have their node, and the pod waits for their volumes.
    Provisioning,
    /// The pod was rejected by these filters, and its status says so.
    Unschedulable(FilterSet),
    /// The pod was modified concurrently, or the write failed; retry later.
    Conflict,
    /// The pod was deleted.
    Gone,
    /// The write may or may not have been applied.
    Unknown,
    /// Rejected by fencing: this master has lost leadership.
    Fenced,
}

/// The results of committing a batch.
#[derive(Default)]
pub(crate) struct BatchResult {
    pub verdicts: Vec<(PodKey, CommitResult)>,
    /// Preemption victims that were not deleted.
    pub staying: Vec<PodKey>,
}

/// Commits a batch. Returns one result per attempt, in no particular order.
pub(crate) async fn commit(registry: Registry, term: Term, attempts: Vec<Attempt>) -> BatchResult {
    let mut settled = BatchResult::default();
    let mut writes = Vec::new();
    let mut written = Vec::new();
    for attempt in attempts {
        let (namespace, claims) = (&attempt.key.namespace, &attempt.claims);
        if let Outcome::Node(node) = &attempt.outcome
            && let Err(error) =
                volume_binding::select(&registry, term, namespace, claims, node).await
        {
            let verdict = verdict(&attempt, Some(&error));
            settled.verdicts.push((attempt.key, verdict));
            continue;
        }
        match write(&attempt) {
            Some(write) => {
                writes.push(write);
                written.push(attempt);
            }
            None => {
                let verdict = verdict(&attempt, None);
                settled.staying.extend(evict_victims(&registry, term, &attempt, verdict).await);
                settled.verdicts.push((attempt.key, verdict));
            }
        }
    }
    let results = registry.write_batch(writes, Some(term)).await;
    assert_eq!(results.len(), written.len(), "each written decision must have one result");
    for (attempt, result) in written.into_iter().zip(results) {
        let verdict = verdict(&attempt, result.err().as_ref());
        if let Some(event) = event(&attempt, verdict, term) {
            registry.events().record(event);
        }
        settled.staying.extend(evict_victims(&registry, term, &attempt, verdict).await);
        settled.verdicts.push((attempt.key, verdict));
    }
    settled
}

/// The registry write for a decision, or `None` if the pod's status is already up to date.
fn write(attempt: &Attempt) -> Option<Write> {
    let (reason, message) = match (&attempt.outcome, &attempt.provisioning) {
        (Outcome::Node(node), None) => {
            let PodKey { namespace, name, uid } = attempt.key.clone();
            let revision = Some(attempt.revision);
            return Some(Write::Bind { namespace, name, uid, revision, node: node.clone() });
        }
        // Not `Unschedulable`, for which an autoscaler would add a node.
        (Outcome::Node(_), Some(message)) => ("VolumeProvisioning", message.clone()),
        (Outcome::Unschedulable(why), _) => ("Unschedulable", why.to_string()),
    };
    let mut object = Pod::clone(&attempt.pod);
    let said =
        pod::set_condition(&mut object, "PodScheduled", "False", Some(reason), Some(&message));
    let nominated = attempt.preemption.as_ref().map(|preemption| preemption.node.clone());
    let status = object.status.get_or_insert_default();
    let same = status.nominated_node_name == nominated;
    status.nominated_node_name = nominated;
    if !said && same {
        return None;
    }
    object.to_value().ok().map(Write::UpdateStatus)
}

fn verdict(attempt: &Attempt, error: Option<&RegistryError>) -> CommitResult {
    let Some(error) = error else {
        return match attempt.outcome {
            Outcome::Node(_) if attempt.provisioning.is_some() => CommitResult::Provisioning,
            Outcome::Node(_) => CommitResult::Bound,
            Outcome::Unschedulable(_) => CommitResult::Unschedulable(attempt.refused_by),
        };
    };
    match error.code() {
        _ if matches!(error, RegistryError::Fenced(_)) => CommitResult::Fenced,
        Code::NotFound => CommitResult::Gone,
        Code::OutcomeUnknown => CommitResult::Unknown,
        Code::Conflict => CommitResult::Conflict,
        _ => {
            tracing::warn!(%error, "failed to write scheduling decision");
            CommitResult::Conflict
        }
    }
}

/// Deletes the preemption victims, provided that the preemptor's nomination was written. Returns
/// the victims that were not deleted.
async fn evict_victims(
    registry: &Registry,
    term: Term,
    attempt: &Attempt,
    verdict: CommitResult,
) -> Vec<PodKey> {
    let Some(preemption) = &attempt.preemption else { return Vec::new() };
    if !matches!(verdict, CommitResult::Unschedulable(_)) {
        return preemption.victims.clone();
    }
    let PodKey { namespace, name, .. } = &attempt.key;
    let by = format!("Preempted by {namespace}/{name} on node {}", preemption.node);
    let mut marks = Vec::new();
    let mut deletions = Vec::new();
    for victim in &preemption.victims {
        let object = registry.cache().get(&kinds::POD, &victim.namespace, &victim.name);
        let typed = object.and_then(|object| object.typed::<Pod>().ok());
        if let Some(typed) = typed.filter(|pod| PodKey::of(pod) == *victim) {
            let mut marked = Pod::clone(&typed);
            let (mark, reason) = (pod::DISRUPTION_TARGET, Some(PREEMPTED));
            pod::set_condition(&mut marked, mark, "True", reason, Some(&by));
            marks.extend(marked.to_value().ok().map(Write::UpdateStatus));
        }
        deletions.push(Write::Delete {
            kind: &kinds::POD,
            namespace: victim.namespace.clone(),
            name: victim.name.clone(),
            options: DeleteOptions { uid: Some(victim.uid.clone()), ..DeleteOptions::default() },
        });
    }
    // The condition is only informational, so conflicts are ignored.
    registry.write_batch(marks, Some(term)).await;
    let results = registry.write_batch(deletions, Some(term)).await;
    let mut staying = Vec::new();
    for (victim, result) in preemption.victims.iter().zip(results) {
        match result {
            Ok(_) => registry.events().record(record(victim, "Preempted", by.clone(), true, term)),
            Err(error) if error.is_not_found() => {}
            Err(error) => {
                let (namespace, pod) = (&victim.namespace, &victim.name);
                tracing::warn!(%namespace, %pod, %error, "failed to delete preemption victim");
                staying.push(victim.clone());
            }
        }
    }
    staying
}

fn event(attempt: &Attempt, verdict: CommitResult, term: Term) -> Option<EventRecord> {
    match (&attempt.outcome, verdict) {
        (Outcome::Node(node), CommitResult::Bound) => Some(assigned(&attempt.key, node, term)),
        (Outcome::Unschedulable(why), CommitResult::Unschedulable(_)) => {
            Some(record(&attempt.key, "FailedScheduling", why.to_string(), true, term))
        }
        _ => None,
    }
}

/// The `Scheduled` event for a bound pod.
pub(crate) fn assigned(key: &PodKey, node: &str, term: Term) -> EventRecord {
    let message = format!("Successfully assigned {}/{} to {node}", key.namespace, key.name);
    record(key, "Scheduled", message, false, term)
}

fn record(key: &PodKey, reason: &str, message: String, warning: bool, term: Term) -> EventRecord {
    EventRecord {
        object: ObjectReference {
            api_version: Some("v1".to_owned()),
            kind: Some("Pod".to_owned()),
            namespace: Some(key.namespace.clone()),
            name: Some(key.name.clone()),
            uid: Some(key.uid.clone()),
            ..ObjectReference::default()
        },
        event_type: if warning { EventType::Warning } else { EventType::Normal },
        reason: reason.to_owned(),
        message,
        component: COMPONENT.to_owned(),
        host: None,
        fence: Some(term),
    }
}
