//! StatefulSet planner: computes the pods to create and delete, and the status. Does no I/O.
//!
//! It follows the rules in Kubernetes' documentation: pods are created in ordinal order and deleted
//! in reverse order, each only when its predecessors are available. `Parallel` pod management drops
//! the ordering but keeps the identities.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use jiff::Timestamp;
use k8s_openapi::api::apps::v1::{StatefulSet, StatefulSetStatus};
use k8s_openapi::api::core::v1::Pod;
use quorate_objects::pod;

use super::identity::ordinals;
use crate::workloads::pod_control::{MAX_PLANNED_CREATES, count, share, until_available};
use crate::workloads::revisions::hash_of;

/// How long a pod that was refused for a host port is kept. Its replacement may be refused too.
const REFUSED_POD_BACKOFF: Duration = Duration::from_secs(3);

/// A StatefulSet with its pods.
pub(super) struct State<'a> {
    pub set: &'a StatefulSet,
    /// All pods of the set, whatever state they are in, by ordinal.
    pub pods: BTreeMap<i32, Arc<Pod>>,
    /// The revision that pods below the partition have.
    pub current: &'a str,
    /// The revision of the latest template.
    pub update: &'a str,
    pub now: Timestamp,
}

#[derive(Debug, Default)]
pub(super) struct Plan {
    /// Ordinals of the pods to create, each with whether it uses the `current` revision instead of
    /// `update`. At most [`MAX_PLANNED_CREATES`].
    pub create: Vec<(i32, bool)>,
    pub delete: Vec<Arc<Pod>>,
}

impl State<'_> {
    fn is_ordered(&self) -> bool {
        self.set.spec.pod_management_policy.as_deref() != Some("Parallel")
    }

    /// Time until the pod is available, or `None` if it is not ready.
    fn wait(&self, object: &Pod) -> Option<Duration> {
        until_available(object, self.set.spec.min_ready_seconds, self.now)
    }

    /// Time until a pod that was refused for a host port is replaced, if it must still wait.
    pub(super) fn backoff(&self, object: &Pod) -> Option<Duration> {
        let age = self.now.duration_since(object.metadata.creation_timestamp.as_ref()?.0);
        let left = REFUSED_POD_BACKOFF.saturating_sub(age.unsigned_abs());
        (pod::is_refused_for_ports(object) && !left.is_zero()).then_some(left)
    }

    fn is_available(&self, object: &Pod) -> bool {
        pod::is_active(object) && self.wait(object).is_some_and(|wait| wait.is_zero())
    }

    fn partition(&self) -> i32 {
        let strategy = self.set.spec.update_strategy.as_ref();
        let rolling = strategy.and_then(|strategy| strategy.rolling_update.as_ref());
        rolling.and_then(|rolling| rolling.partition).unwrap_or_default()
    }

    fn is_on_delete(&self) -> bool {
        let strategy = self.set.spec.update_strategy.as_ref();
        strategy.and_then(|s| s.type_.as_deref()) == Some("OnDelete")
    }

    /// Whether the ordinal is below the partition, so that a new pod uses the `current` revision.
    fn stays_behind(&self, ordinal: i32) -> bool {
        !self.is_on_delete() && ordinal < ordinals(self.set).start.saturating_add(self.partition())
    }

    fn max_unavailable(&self) -> usize {
        let strategy = self.set.spec.update_strategy.as_ref();
        let rolling = strategy.and_then(|strategy| strategy.rolling_update.as_ref());
        let value = rolling.and_then(|rolling| rolling.max_unavailable.as_ref());
        let replicas = self.set.spec.replicas.unwrap_or(1);
        let allowed = value.map_or(1, |value| share(value, replicas, true)).max(1);
        usize::try_from(allowed).unwrap_or(1)
    }
}

pub(super) fn plan(state: &State<'_>) -> Plan {
    let mut plan = Plan::default();
    if fill(state, &mut plan) && shrink(state, &mut plan) {
        update(state, &mut plan);
    }
    plan
}

/// Plans the missing pods, and returns whether planning may continue. With `OrderedReady`, it stops
/// at the first unavailable pod. A terminating pod holds its name until it is gone.
fn fill(state: &State<'_>, plan: &mut Plan) -> bool {
    let ordered = state.is_ordered();
    for ordinal in ordinals(state.set) {
        if plan.create.len() == MAX_PLANNED_CREATES {
            return false;
        }
        match state.pods.get(&ordinal) {
            None => plan.create.push((ordinal, state.stays_behind(ordinal))),
            Some(object) if state.backoff(object).is_some() => {}
            // StatefulSet pods must keep running, so delete a terminated pod to free its name for a
            // replacement.
            Some(object) if pod::is_terminal(object) && !pod::is_deleting(object) => {
                plan.delete.push(Arc::clone(object));
            }
            Some(object) if state.is_available(object) => continue,
            Some(_) => {}
        }
        if ordered {
            return false;
        }
    }
    true
}

/// Plans the deletion of excess pods, highest ordinal first. Returns whether planning may continue.
/// With `OrderedReady`, an unavailable pod is deleted only if no other pod is unavailable.
fn shrink(state: &State<'_>, plan: &mut Plan) -> bool {
    let wanted = ordinals(state.set);
    let excess = state.pods.iter().rev().filter(|(ordinal, _)| !wanted.contains(*ordinal));
    let mut excess = excess.map(|(_, object)| object);
    if !state.is_ordered() {
        plan.delete.extend(excess.filter(|object| !pod::is_deleting(object)).cloned());
        return true;
    }
    let Some(highest) = excess.next() else { return true };
    // An excess pod that has ended will never be available again, and nothing else replaces it.
    let is_settled = |object: &Arc<Pod>| pod::is_terminal(object) || state.is_available(object);
    let safe = is_settled(highest) || excess.all(is_settled);
    if safe && !pod::is_deleting(highest) {
        plan.delete.push(Arc::clone(highest));
    }
    false
}

/// Plans the deletion of outdated pods, highest ordinal first. An available pod is deleted only
/// while fewer than maxUnavailable pods are unavailable. An unavailable pod is deleted regardless,
/// because only the new template can fix it, but at most maxUnavailable pods are replaced at a
/// time.
fn update(state: &State<'_>, plan: &mut Plan) {
    if state.is_on_delete() {
        return;
    }
    let wanted = ordinals(state.set);
    let is_old = |pod: &Arc<Pod>| pod::is_active(pod) && hash_of(pod) != state.update;
    let (mut replaced, mut missing) = (0, 0);
    for ordinal in wanted.clone() {
        let object = state.pods.get(&ordinal);
        if object.is_none_or(|pod| !state.is_available(pod)) {
            missing += 1;
            replaced += usize::from(!object.is_some_and(is_old));
        }
    }
    let first = wanted.start.saturating_add(state.partition()).min(wanted.end);
    for object in state.pods.range(first..wanted.end).rev().map(|(_, pod)| pod) {
        let available = state.is_available(object);
        let spent = if available { missing } else { replaced };
        if is_old(object) && spent < state.max_unavailable() {
            plan.delete.push(Arc::clone(object));
            replaced += 1;
            missing += usize::from(available);
        }
    }
}

/// Computes the status, and the time until the next pod passes `minReadySeconds`.
pub(super) fn status(state: &State<'_>) -> (StatefulSetStatus, Option<Duration>) {
    let old = state.set.status.clone().unwrap_or_default();
    let living: Vec<_> = state.pods.values().filter(|pod| !pod::is_terminal(pod)).collect();
    let with = |revision: &str| {
        let matching =
            living.iter().filter(|pod| hash_of(pod) == revision && !pod::is_deleting(pod));
        count(matching.count())
    };
    let waits: Vec<Duration> = living
        .iter()
        .filter(|pod| !pod::is_deleting(pod))
        .filter_map(|pod| state.wait(pod))
        .collect();
    let mut status = StatefulSetStatus {
        replicas: count(living.len()),
        ready_replicas: Some(count(waits.len())),
        available_replicas: Some(count(waits.iter().filter(|wait| wait.is_zero()).count())),
        current_replicas: Some(with(state.current)),
        updated_replicas: Some(with(state.update)),
        current_revision: Some(state.current.to_owned()),
        update_revision: Some(state.update.to_owned()),
        observed_generation: state.set.metadata.generation,
        collision_count: None,
        ..old
    };
    let desired = count(ordinals(state.set).len());
    let done = status.replicas == desired
        && status.updated_replicas == Some(desired)
        && status.ready_replicas == Some(desired);
    if done {
        status.current_revision.clone_from(&status.update_revision);
        status.current_replicas = status.updated_replicas;
    }
    (status, waits.into_iter().filter(|wait| !wait.is_zero()).min())
}

#[cfg(test)]
#[path = "plan_test.rs"]
mod tests;
