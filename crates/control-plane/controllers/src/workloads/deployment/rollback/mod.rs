//! Automatic rollback, for Deployments with the annotation `quorate.dev/rollback-on-failure`.
//!
//! All state is in two annotations of the Deployment. The *target* is the ReplicaSet of the last
//! good rollout. A rollback restores its template and writes the *record* in one update. The
//! target's own template is never rolled back, so only a client's write can cause another rollback.

mod verdict;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::apps::v1::{Deployment, ReplicaSet};
use k8s_openapi::api::core::v1::{Node, Pod};
use quorate_objects::rollback::{
    ANNOTATION, POSTPONED, RECORD_ANNOTATION, REFUSED, ROLLOUT_FAILED, Record, TARGET_ANNOTATION,
    WATCHING,
};
use quorate_objects::{node, pod};
use quorate_registry::EventType;

use self::verdict::{Judge, seconds};
use super::plan::{Rollout, available, is_target, revision_of};
use super::status::RollbackReport;
use super::{Deployments, status};
use crate::framework::{Context, ControllerError};
use crate::workloads::replica_set::cannot_create;
use crate::workloads::replicated::Replicated as _;
use crate::workloads::template::{bare, is_same};

/// How long a completed rollout is still watched. Without a readiness probe, a container that is
/// about to crash is ready.
const PROBATION_SECONDS: i64 = 60;
/// How often a watched rollout's pods are looked at. Their restarts do not wake the controller.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
const CHANGE_CAUSE: &str = "kubernetes.io/change-cause";

/// The result of one look at a rollout.
pub(super) enum Step {
    /// The Deployment was written, and must be read again.
    Updated,
    /// The rollout goes on, with this condition.
    Continue(Option<RollbackReport>),
}

/// When to look at the rollout again.
pub(super) fn next_look(report: &RollbackReport) -> Option<Duration> {
    (report.reason == WATCHING).then_some(POLL_INTERVAL)
}

fn report(reason: &'static str, message: String) -> Step {
    Step::Continue(Some(RollbackReport { reason, message }))
}

fn annotation<'a>(deployment: &'a Deployment, key: &str) -> Option<&'a str> {
    deployment.metadata.annotations.as_ref()?.get(key).map(String::as_str)
}

fn is_current(deployment: &Deployment, set: &ReplicaSet) -> bool {
    set.spec.template.as_ref().is_some_and(|own| is_same(own, &deployment.spec.template))
}

/// The ReplicaSet of the last completed rollout, if it is fit to become the target.
fn proven<'a>(rollout: &'a Rollout<'_>, has_target: bool, now: i64) -> Option<&'a Arc<ReplicaSet>> {
    let (set, completed) = status::completed(rollout)?;
    let is_superseded = !is_current(rollout.deployment, set);
    let is_healthy = available(set) >= i64::from(set.replicas().max(1));
    // The absolute age, so that a clock that was set back does not prolong the probation.
    let has_lasted = (now - completed.as_second()).abs() >= PROBATION_SECONDS;
    (!has_target || has_lasted || (is_superseded && is_healthy)).then_some(set)
}

impl Deployments {
    /// Maintains the target, and returns to it if the rollout has failed.
    pub(super) async fn watch_rollout(
        &self,
        rollout: &Rollout<'_>,
        now: Timestamp,
    ) -> Result<Step, ControllerError> {
        let deployment = rollout.deployment;
        let record = annotation(deployment, RECORD_ANNOTATION);
        if annotation(deployment, ANNOTATION) != Some("true") {
            if record.or(annotation(deployment, TARGET_ANNOTATION)).is_none() {
                return Ok(Step::Continue(None));
            }
            return self.set_target(deployment, None).await;
        }
        let target = rollout.all().find(|set| is_target(deployment, set));
        let is_on_target = target.is_some_and(|set| is_current(deployment, set));
        if let Some(record) = record {
            return match Record::parse(record).filter(|_| is_on_target) {
                Some(record) => Ok(report(ROLLOUT_FAILED, record.message)),
                None => self.set_target(deployment, target).await,
            };
        }
        let proven = proven(rollout, target.is_some(), now.as_second());
        let is_new_target = |set: &&Arc<ReplicaSet>| {
            !is_target(deployment, set) && set.metadata.deletion_timestamp.is_none()
        };
        if let Some(set) = proven.filter(is_new_target) {
            return self.set_target(deployment, Some(set)).await;
        }
        match target.filter(|_| !is_on_target && !rollout.is_paused()) {
            Some(target) => self.judge(rollout, target, now.as_second()).await,
            None => Ok(Step::Continue(None)),
        }
    }

    /// Sets or removes the target, and removes the record.
    async fn set_target(
        &self,
        deployment: &Deployment,
        target: Option<&Arc<ReplicaSet>>,
    ) -> Result<Step, ControllerError> {
        let mut updated = deployment.clone();
        let annotations = updated.metadata.annotations.get_or_insert_default();
        annotations.remove(RECORD_ANNOTATION);
        match target.and_then(|set| set.metadata.name.clone()) {
            Some(name) => annotations.insert(TARGET_ANNOTATION.into(), name),
            None => annotations.remove(TARGET_ANNOTATION),
        };
        self.write(&updated).await
    }

    /// A policy that refuses the write must not stop the rollout or its status.
    async fn write(&self, updated: &Deployment) -> Result<Step, ControllerError> {
        match self.context.update(updated).await {
            Ok(_) => Ok(Step::Updated),
            Err(ControllerError::Other(error)) => {
                Ok(report(REFUSED, format!("Failed to update the Deployment: {error}")))
            }
            Err(error) => Err(error),
        }
    }

    async fn judge(
        &self,
        rollout: &Rollout<'_>,
        target: &ReplicaSet,
        now: i64,
    ) -> Result<Step, ControllerError> {
        let revision = revision_of(target);
        let watching =
            report(WATCHING, format!("If the rollout fails, revision {revision} is restored."));
        let Some(new) = &rollout.new else { return Ok(watching) };
        let mut pods = self.context.owned::<Pod>(&new.metadata);
        pods.retain(|one| pod::is_active(one));
        let exceeded_deadline = status::exceeded_deadline(rollout.deployment);
        let failure = |stable_since| {
            let judge = Judge { now, stable_since, exceeded_deadline };
            pods.iter().find_map(|one| judge.failure(one)).or_else(|| judge.refusal(new))
        };
        // The masters may have been down until this leader took over.
        let led = i64::try_from(self.started.elapsed().as_secs()).unwrap_or_default();
        let leader_since = now - led - 1;
        // Finding outages reads all pods of the namespace, so it waits for a suspicion.
        if failure(leader_since).is_none() {
            return Ok(watching);
        }
        let is_unplaced = cannot_create(&**new) || pods.iter().any(|p| pod::node_name(p).is_none());
        let nodes = relevant_nodes(&self.context, rollout.deployment, is_unplaced);
        if let Some(down) = nodes.iter().find(|one| is_unavailable(one, is_unplaced)) {
            let name = down.metadata.name.as_deref().unwrap_or_default();
            let message =
                format!("The new pods fail, but node {name} is unavailable and may be the cause.");
            return Ok(report(POSTPONED, message));
        }
        let conditions = nodes.iter().filter_map(|one| node::condition(one, node::READY));
        let returns = conditions.filter_map(|ready| seconds(ready.last_transition_time.as_ref()));
        match failure(returns.fold(leader_since, i64::max)) {
            Some(cause) => self.roll_back(rollout.deployment, new, target, &cause).await,
            None => Ok(watching),
        }
    }

    async fn roll_back(
        &self,
        deployment: &Deployment,
        failed: &ReplicaSet,
        target: &ReplicaSet,
        cause: &str,
    ) -> Result<Step, ControllerError> {
        let Some(template) = &target.spec.template else { return Ok(Step::Continue(None)) };
        let (from, to) = (revision_of(failed), revision_of(target));
        let record = Record {
            generation: deployment.metadata.generation.unwrap_or_default(),
            message: format!("Rolled back from revision {from} to {to}: {cause}"),
        };
        let mut updated = deployment.clone();
        updated.spec.template = bare(template);
        let annotations = updated.metadata.annotations.get_or_insert_default();
        annotations.insert(RECORD_ANNOTATION.into(), serde_json::to_string(&record)?);
        match target.metadata.annotations.as_ref().and_then(|all| all.get(CHANGE_CAUSE)) {
            Some(previous) => annotations.insert(CHANGE_CAUSE.into(), previous.clone()),
            None => annotations.remove(CHANGE_CAUSE),
        };
        let step = self.write(&updated).await?;
        if matches!(step, Step::Updated) {
            self.context.event(deployment, EventType::Warning, ROLLOUT_FAILED, &record.message);
        }
        Ok(step)
    }
}

/// The nodes whose outage could explain a failure: those that run the namespace's pods, among which
/// are the Deployment's own and usually its database, or all nodes if a pod `is_unplaced`.
fn relevant_nodes(context: &Context, deployment: &Deployment, is_unplaced: bool) -> Vec<Arc<Node>> {
    if is_unplaced {
        return context.list::<Node>(None);
    }
    let pods = context.list::<Pod>(deployment.metadata.namespace.as_deref());
    // A DaemonSet's pod stays on a dead node for ever, and has copies on the others.
    let is_daemon =
        |one: &Pod| pod::controller_of(&one.metadata).is_some_and(|of| of.kind == "DaemonSet");
    let counted = pods.iter().filter(|one| pod::is_active(one) && !is_daemon(one));
    let names: BTreeSet<&str> = counted.filter_map(|one| pod::node_name(one)).collect();
    names.into_iter().filter_map(|name| context.get::<Node>("", name)).collect()
}

fn is_unavailable(object: &Node, is_unplaced: bool) -> bool {
    let is_cordoned = object.spec.as_ref().is_some_and(|spec| spec.unschedulable == Some(true));
    let network = node::condition(object, node::NETWORK_UNAVAILABLE);
    !node::is_ready(object)
        || network.is_some_and(|condition| condition.status == "True")
        || (is_unplaced && is_cordoned)
}

#[cfg(test)]
#[path = "rollback_test.rs"]
mod tests;
