//! ReplicaSet and ReplicationController controller: creates and deletes pods to match
//! `spec.replicas`. A pod that is being replaced during an outage of its node does not count, but
//! is kept until enough others are Ready.

use std::borrow::Cow;
use std::collections::HashMap;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use jiff::Timestamp;
use k8s_openapi::api::apps::v1::{ReplicaSetCondition, ReplicaSetStatus};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use quorate_objects::{Selector, pod, pod_data, pod_extensions};
use quorate_registry::{ObjectEvent, succession};

use crate::framework::{Context, Controller, ControllerError, Key, Requeue};
use crate::workloads::pod_control::{self, BURST, Workload, count, until_available};
use crate::workloads::replicated::Replicated;
use crate::workloads::slots;

/// The condition of a set that fails to create or delete pods.
pub(crate) const REPLICA_FAILURE: &str = "ReplicaFailure";
pub(crate) const FAILED_CREATE: &str = "FailedCreate";
/// How many pods that were refused for a host port a set keeps. Each doubles the backoff.
const REFUSED_KEPT: usize = 5;
/// How often a set looks for its predecessor, whose events may be those of another set.
const PREDECESSOR_RECHECK: Duration = Duration::from_secs(1);

/// The controller of ReplicaSets or of ReplicationControllers.
pub struct Replicas<T> {
    context: Arc<Context>,
    kind: PhantomData<T>,
}

impl<T> Replicas<T> {
    #[must_use]
    pub fn new(context: Arc<Context>) -> Self {
        Self { context, kind: PhantomData }
    }
}

#[derive(Debug, Default)]
pub struct Plan {
    /// The number of pods to create.
    pub create: usize,
    /// Excess pods, in deletion order.
    pub delete: Vec<Arc<Pod>>,
    /// The owned pods that count as replicas: not terminated, terminating or being replaced.
    pub active: Vec<Arc<Pod>>,
}

/// Computes the pods to create and delete.
#[must_use]
pub fn plan<T: Replicated>(set: &T, owned: Vec<Arc<Pod>>) -> Plan {
    let alive = owned.into_iter().filter(|object| pod::is_active(object));
    let (replaced, active): (Vec<_>, _) = alive.partition(|object| pod::is_being_replaced(object));
    let mut plan = Plan { active, ..Plan::default() };
    if set.metadata().deletion_timestamp.is_some() {
        return plan;
    }
    let wanted = usize::try_from(set.replicas()).unwrap_or_default();
    plan.create = wanted.saturating_sub(plan.active.len());
    if plan.active.len() > wanted {
        let mut ranked = rank(&plan.active);
        ranked.truncate(plan.active.len() - wanted);
        plan.delete = ranked;
    }
    let ready = plan.active.iter().filter(|object| pod::is_ready(object)).count();
    let superseded = replaced.len().saturating_sub(wanted.saturating_sub(ready));
    plan.delete.extend(rank(&replaced).into_iter().take(superseded));
    plan
}

/// For pods that their node refused for a host port: those to delete, and how long to create no
/// more. With `nodeName` in the template, every replacement would be refused at once.
fn refusals(owned: &[Arc<Pod>], now: Timestamp) -> (Vec<Arc<Pod>>, Option<Duration>) {
    let created = |object: &Pod| object.metadata.creation_timestamp.as_ref().map(|time| time.0);
    let is_refused = |object: &Pod| pod::is_refused_for_ports(object) && !pod::is_deleting(object);
    let mut refused: Vec<_> = owned.iter().filter(|object| is_refused(object)).cloned().collect();
    refused.sort_by_key(|object| std::cmp::Reverse(created(object)));
    let excess = refused.split_off(refused.len().min(REFUSED_KEPT));
    let backoff = Duration::from_secs(1 << refused.len());
    // The absolute age, so that a clock that was set back does not block the set.
    let age = refused.first().and_then(|object| created(object)).map(|at| now.duration_since(at));
    let left = age.map(|age| backoff.saturating_sub(age.unsigned_abs()));
    (excess, left.filter(|left| !left.is_zero()))
}

/// Sorts pods into deletion order: unbound, not running, not ready, lower deletion cost, higher
/// slot, on a node with more replicas, younger.
fn rank(active: &[Arc<Pod>]) -> Vec<Arc<Pod>> {
    let mut per_node = HashMap::<&str, usize>::new();
    for object in active {
        *per_node.entry(pod::node_name(object).unwrap_or_default()).or_default() += 1;
    }
    let cost = |object: &Pod| {
        let annotations = object.metadata.annotations.as_ref();
        let cost = annotations.and_then(|a| a.get("controller.kubernetes.io/pod-deletion-cost"));
        cost.and_then(|c| c.parse::<i32>().ok()).unwrap_or_default()
    };
    let mut ranked: Vec<Arc<Pod>> = active.to_vec();
    ranked.sort_by_cached_key(|object| {
        let crowd = per_node.get(pod::node_name(object).unwrap_or_default()).copied();
        let age = object.metadata.creation_timestamp.as_ref().map(|t| t.0);
        (
            pod::node_name(object).is_some(),
            pod::phase(object) == "Running",
            pod::is_ready(object),
            cost(object),
            std::cmp::Reverse(pod_extensions::slot(&object.metadata)),
            std::cmp::Reverse(crowd),
            std::cmp::Reverse(age),
            object.metadata.name.clone(),
        )
    });
    slots::duplicates_first(ranked)
}

/// Computes the status, and the time until the next pod passes `minReadySeconds`.
#[must_use]
pub fn status<T: Replicated>(
    set: &T,
    active: &[Arc<Pod>],
    now: Timestamp,
) -> (ReplicaSetStatus, Option<Duration>) {
    let min_ready = set.min_ready_seconds();
    let template = set.template();
    let labels = template.and_then(|t| t.metadata.as_ref()).and_then(|m| m.labels.clone());
    let fully_labeled = Selector::from_map(&labels.unwrap_or_default());
    let waits: Vec<Duration> =
        active.iter().filter_map(|p| until_available(p, min_ready, now)).collect();
    let old = set.status().map(Cow::into_owned).unwrap_or_default();
    let labeled =
        active.iter().filter(|p| fully_labeled.matches_labels(p.metadata.labels.as_ref()));
    let status = ReplicaSetStatus {
        replicas: count(active.len()),
        fully_labeled_replicas: Some(count(labeled.count())),
        ready_replicas: Some(count(waits.len())),
        available_replicas: Some(count(waits.iter().filter(|w| w.is_zero()).count())),
        observed_generation: set.metadata().generation,
        ..old
    };
    let next = waits.into_iter().filter(|wait| !wait.is_zero()).min();
    (status, next)
}

fn failure(reason: &str, message: String, now: Timestamp) -> ReplicaSetCondition {
    ReplicaSetCondition {
        type_: Some(REPLICA_FAILURE.to_owned()),
        status: Some("True".to_owned()),
        reason: Some(reason.to_owned()),
        message: Some(message),
        last_transition_time: Some(Time(now)),
    }
}

/// Sets ReplicaFailure on the first failure and clears it on success. Later failures leave it
/// unchanged, so that an exhausted quota does not cause a write per retry.
fn set_failure(
    status: &mut ReplicaSetStatus,
    scaled: &Result<(), ControllerError>,
    creating: bool,
    now: Timestamp,
) {
    let mut conditions = status.conditions.take().unwrap_or_default();
    let is_failure = |one: &ReplicaSetCondition| one.type_.as_deref() == Some(REPLICA_FAILURE);
    let present = conditions.iter().any(is_failure);
    match scaled {
        Ok(()) => conditions.retain(|one| !is_failure(one)),
        Err(error) if !present && !error.is_benign() => {
            let reason = if creating { FAILED_CREATE } else { "FailedDelete" };
            conditions.push(failure(reason, error.to_string(), now));
        }
        Err(_) => {}
    }
    status.conditions = Some(conditions).filter(|all| !all.is_empty());
}

/// Reports the wait for a predecessor as ReplicaFailure, which the Deployment shows, or ends that.
fn set_waiting(status: &mut ReplicaSetStatus, why: Option<&str>, now: Timestamp) {
    let mut conditions = status.conditions.take().unwrap_or_default();
    conditions.retain(|one| match why {
        Some(_) => one.type_.as_deref() != Some(REPLICA_FAILURE) || one.message.as_deref() == why,
        None => one.reason.as_deref() != Some(pod_data::WAITING),
    });
    if let Some(why) = why.filter(|_| conditions.iter().all(|one| one.message.as_deref() != why)) {
        conditions.push(failure(pod_data::WAITING, why.to_owned(), now));
    }
    status.conditions = Some(conditions).filter(|all| !all.is_empty());
}

/// Whether the set reports that pod creation is rejected, for instance by a quota.
pub(crate) fn cannot_create<T: Replicated>(set: &T) -> bool {
    set.status().is_some_and(|status| {
        status.conditions.iter().flatten().any(|one| one.reason.as_deref() == Some(FAILED_CREATE))
    })
}

fn new_pod<T: Replicated>(set: &T) -> Option<Pod> {
    set.template().map(|template| pod_control::new_pod(set, template))
}

#[async_trait]
impl<T: Replicated> Controller for Replicas<T> {
    fn name(&self) -> &'static str {
        T::CONTROLLER
    }

    fn keys_for_event(&self, event: &ObjectEvent) -> Vec<Key> {
        pod_control::keys_for_event::<T>(&self.context, event, T::selector)
    }

    fn all_keys(&self) -> Vec<Key> {
        self.context.keys(T::kind())
    }

    async fn reconcile(&self, key: &Key) -> Result<Requeue, ControllerError> {
        let Some(set) = self.context.find::<T>(key) else {
            return Ok(Requeue::Done);
        };
        let Some(selector) = set.selector() else {
            return Err(ControllerError::Other("invalid spec.selector".into()));
        };
        let workload = Workload { context: &self.context, owner: &*set, selector };
        let owned = workload.claim(|_| true).await?;
        let (refused, backoff) = refusals(&owned, quorate_objects::time::timestamp());
        let mut plan = plan(&*set, owned);
        plan.delete.extend(refused);
        let next = if plan.create > 0 { new_pod(&*set).map(Box::new) } else { None };
        let obstacle = next.and_then(|next| succession::obstacle(self.context.registry(), &next));
        let backoff = backoff.or(obstacle.is_some().then_some(PREDECESSOR_RECHECK));
        if backoff.is_some() {
            plan.create = 0;
        }
        let again = plan.create > BURST || plan.delete.len() > BURST;
        let scaled = scale(&workload, &plan).await;
        let now = quorate_objects::time::timestamp();
        let (mut status, wait) = status(&*set, &plan.active, now);
        set_waiting(&mut status, obstacle.as_deref(), now);
        if obstacle.is_none() {
            set_failure(&mut status, &scaled, plan.create > 0, now);
        }
        if set.status().as_deref() != Some(&status) {
            let mut updated = T::clone(&set);
            updated.set_status(status);
            self.context.update_status(&updated).await?;
        }
        scaled?;
        Ok(Requeue::of(again, wait.into_iter().chain(backoff).min()))
    }
}

async fn scale<T: Replicated>(
    workload: &Workload<'_, T>,
    plan: &Plan,
) -> Result<(), ControllerError> {
    workload.delete(&plan.delete[..plan.delete.len().min(BURST)]).await?;
    if plan.create == 0 {
        return Ok(());
    }
    workload.check_size(workload.owner.replicas())?;
    let Some(template) = new_pod(workload.owner) else { return Ok(()) };
    let mut pods = vec![template; plan.create.min(BURST)];
    slots::assign(workload.context, workload.owner, &plan.active, &mut pods);
    workload.create(&pods).await
}

#[cfg(test)]
#[path = "replica_set_test.rs"]
mod tests;
