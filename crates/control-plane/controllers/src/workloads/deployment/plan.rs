//! Deployment rollout planner: computes the ReplicaSets to create, scale and delete. Does no I/O.
//!
//! Pod counts are `i64` because they are sums of user-supplied values, each of which may be
//! `i32::MAX`.
//!
//! An old ReplicaSet is deleted only once it has no pods left; with `revisionHistoryLimit: 0`, the
//! Recreate strategy would otherwise start new pods while old ones still run.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::apps::v1::{Deployment, ReplicaSet, ReplicaSetSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use quorate_objects::rollback::{RECORD_ANNOTATION, TARGET_ANNOTATION};
use quorate_objects::{MAX_REPLICAS, pod};

use crate::workloads::pod_control::share;
use crate::workloads::replicated::{DESIRED, Replicated};
use crate::workloads::template::{TEMPLATE_HASH, is_same, template_hash};

/// The annotation with the revision number of a Deployment's template.
pub(crate) const REVISION: &str = "deployment.kubernetes.io/revision";
/// Annotations that are not copied from a Deployment to its ReplicaSet.
const OWN_ANNOTATIONS: [&str; 5] = [
    REVISION,
    DESIRED,
    TARGET_ANNOTATION,
    RECORD_ANNOTATION,
    "kubectl.kubernetes.io/last-applied-configuration",
];

/// A Deployment with its new and old ReplicaSets.
#[derive(Debug)]
pub(super) struct Rollout<'a> {
    pub deployment: &'a Deployment,
    /// The ReplicaSet of the current template.
    pub new: Option<Arc<ReplicaSet>>,
    /// All other ReplicaSets, oldest first.
    pub old: Vec<Arc<ReplicaSet>>,
    /// `spec.replicas`.
    pub desired: i64,
    /// maxSurge, as a number of pods.
    pub surge: i64,
    /// maxUnavailable, as a number of pods.
    pub unavailable: i64,
}

/// An updated ReplicaSet to write, with the Event message to record.
#[derive(Debug)]
pub(super) struct Change {
    pub set: ReplicaSet,
    pub event: Option<String>,
}

/// The writes to make, in field order.
#[derive(Debug, Default)]
pub(super) struct Plan {
    pub changes: Vec<Change>,
    /// Old ReplicaSets beyond the history limit.
    pub remove: Vec<Arc<ReplicaSet>>,
    /// The ReplicaSet to create for a new template.
    pub create: Option<ReplicaSet>,
    /// The value for the Deployment's revision annotation.
    pub revision: Option<i64>,
}

impl<'a> Rollout<'a> {
    /// Finds the ReplicaSet of the current template. `sets` must be sorted oldest first.
    pub fn new(deployment: &'a Deployment, sets: &[Arc<ReplicaSet>]) -> Self {
        let same = |set: &Arc<ReplicaSet>| {
            let template = set.spec.template.as_ref();
            template.is_some_and(|template| is_same(template, &deployment.spec.template))
                && set.metadata.deletion_timestamp.is_none()
        };
        // If several match, choose the highest revision, which has the pods. Ties go to the oldest,
        // so that the choice is stable.
        let mut latest: Vec<_> = sets.iter().collect();
        latest.sort_by_key(|set| Reverse(revision_of(set)));
        let new = latest.into_iter().find(|set| same(set)).cloned();
        let uid = new.as_ref().and_then(|set| set.metadata.uid.clone());
        let old =
            sets.iter().filter(|set| new.is_none() || set.metadata.uid != uid).cloned().collect();
        let desired = deployment.spec.replicas.unwrap_or(1).max(0);
        let (surge, unavailable) = bounds(deployment, desired);
        let (desired, surge) = (i64::from(desired), i64::from(surge));
        Self { deployment, new, old, desired, surge, unavailable: i64::from(unavailable) }
    }

    pub fn is_recreate(&self) -> bool {
        let strategy = self.deployment.spec.strategy.as_ref();
        strategy.and_then(|s| s.type_.as_deref()) == Some("Recreate")
    }

    pub fn is_paused(&self) -> bool {
        self.deployment.spec.paused.unwrap_or_default()
    }

    pub fn all(&self) -> impl Iterator<Item = &Arc<ReplicaSet>> {
        self.old.iter().chain(&self.new)
    }

    /// Upper bound on the pod count: for each ReplicaSet, the larger of its spec and status
    /// replicas.
    fn at_most(&self) -> i64 {
        self.all().map(|set| replicas(set).max(present(set))).sum()
    }

    /// How many pods may be added within maxSurge. Zero while any ReplicaSet's status is stale,
    /// because a set that was scaled up and down again may have more pods than it reports.
    fn room(&self) -> i64 {
        if !self.all().all(|set| is_observed(set)) {
            return 0;
        }
        (self.desired + self.surge - self.at_most()).max(0)
    }

    /// Lower bound on the pods that are and will stay available. Zero while any ReplicaSet's status
    /// is stale, because a set that was scaled down, even if scaled up again, has fewer than it
    /// reports.
    fn at_least(&self) -> i64 {
        if !self.all().all(|set| is_observed(set)) {
            return 0;
        }
        self.all().map(|set| available(set).min(replicas(set))).sum()
    }

    /// The ReplicaSets with nonzero `spec.replicas`, oldest first.
    fn active(&self) -> Vec<&Arc<ReplicaSet>> {
        self.all().filter(|set| replicas(set) > 0).collect()
    }

    /// Whether `spec.replicas` changed while several ReplicaSets are active.
    fn is_scaled_during_rollout(&self) -> bool {
        let active = self.active();
        let told = |set: &&Arc<ReplicaSet>| desired_of(set).is_none_or(|n| n == self.desired);
        active.len() > 1 && !active.iter().all(told)
    }

    fn newest_revision(&self) -> i64 {
        self.old.iter().map(|set| revision_of(set)).max().unwrap_or_default()
    }
}

/// maxSurge (rounded up) and maxUnavailable (rounded down), each 25% by default. Both are 0 for the
/// Recreate strategy.
fn bounds(deployment: &Deployment, desired: i32) -> (i32, i32) {
    let strategy = deployment.spec.strategy.as_ref();
    if strategy.and_then(|s| s.type_.as_deref()) == Some("Recreate") {
        return (0, 0);
    }
    let rolling = strategy.and_then(|s| s.rolling_update.as_ref());
    let quarter = IntOrString::String("25%".to_owned());
    let surge = rolling.and_then(|r| r.max_surge.as_ref()).unwrap_or(&quarter);
    let surge = share(surge, desired, true);
    let unavailable = rolling.and_then(|r| r.max_unavailable.as_ref()).unwrap_or(&quarter);
    let mut unavailable = share(unavailable, desired, false);
    if surge == 0 && unavailable == 0 {
        // Rounding both to zero would stall the rollout forever.
        unavailable = 1;
    }
    (surge, unavailable.min(desired))
}

/// Converts a pod count to the API's `i32`, saturating.
pub(super) fn written(pods: i64) -> i32 {
    i32::try_from(pods).unwrap_or(i32::MAX)
}

/// A ReplicaSet's `spec.replicas`.
fn replicas(set: &ReplicaSet) -> i64 {
    set.replicas().into()
}

/// A ReplicaSet's `status.replicas`.
pub(super) fn present(set: &ReplicaSet) -> i64 {
    set.status.as_ref().map_or(0, |status| status.replicas.into())
}

/// A ReplicaSet's `status.availableReplicas`.
pub(super) fn available(set: &ReplicaSet) -> i64 {
    set.status.as_ref().and_then(|status| status.available_replicas).unwrap_or_default().into()
}

/// Whether the ReplicaSet's status reflects its current generation.
fn is_observed(set: &ReplicaSet) -> bool {
    let observed = set.status.as_ref().and_then(|status| status.observed_generation);
    observed >= set.metadata.generation
}

pub(super) fn revision_of(set: &ReplicaSet) -> i64 {
    let annotations = set.metadata.annotations.as_ref();
    annotations.and_then(|a| a.get(REVISION)).and_then(|r| r.parse().ok()).unwrap_or_default()
}

/// Whether an automatic rollback would return to this ReplicaSet.
pub(super) fn is_target(deployment: &Deployment, set: &ReplicaSet) -> bool {
    let annotations = deployment.metadata.annotations.as_ref();
    annotations.and_then(|a| a.get(TARGET_ANNOTATION)) == set.metadata.name.as_ref()
        && set.metadata.deletion_timestamp.is_none()
}

fn desired_of(set: &ReplicaSet) -> Option<i64> {
    set.metadata.annotations.as_ref()?.get(DESIRED)?.parse().ok()
}

/// Plans the next step of the rollout.
pub(super) fn plan(rollout: &Rollout<'_>, old_pods_remain: bool) -> Plan {
    let mut plan = Plan::default();
    if rollout.is_paused() {
        scale_paused(rollout, &mut plan);
        return plan;
    }
    let newest = rollout.newest_revision();
    let own = rollout.new.as_ref().map_or(0, |set| revision_of(set));
    // A rollback to an earlier template gets a new revision number.
    let revision = if own > newest { own } else { newest.saturating_add(1) };
    plan.revision = Some(revision);
    if rollout.is_recreate() {
        for set in &rollout.old {
            scale(rollout, &mut plan, set, 0, None);
        }
        if !old_pods_remain && plan.changes.is_empty() {
            scale_new(rollout, &mut plan, rollout.desired, revision);
        }
    } else if rollout.is_scaled_during_rollout() {
        scale_in_proportion(rollout, &mut plan);
    } else {
        let target = new_target(rollout);
        scale_new(rollout, &mut plan, target, revision);
        if rollout.new.is_some() {
            scale_old(rollout, &mut plan);
        }
    }
    // Recreate finds old pods through their ReplicaSet, so keep the old sets until those pods are
    // gone.
    if !rollout.is_recreate() || !old_pods_remain {
        clean_up(rollout, &mut plan);
    }
    plan
}

/// The replica count to which the new ReplicaSet may be scaled now.
fn new_target(rollout: &Rollout<'_>) -> i64 {
    let present = rollout.new.as_ref().map_or(0, |set| replicas(set));
    if present >= rollout.desired {
        return rollout.desired;
    }
    (present + rollout.room()).min(rollout.desired)
}

fn scale_new(rollout: &Rollout<'_>, plan: &mut Plan, target: i64, revision: i64) {
    match &rollout.new {
        Some(set) => scale(rollout, plan, set, target, Some(revision)),
        None => plan.create = Some(new_set(rollout.deployment, written(target), revision)),
    }
}

/// Scales down the old ReplicaSets: unavailable pods first, then available pods within
/// maxUnavailable.
fn scale_old(rollout: &Rollout<'_>, plan: &mut Plan) {
    let minimum = rollout.desired - rollout.unavailable;
    let new_missing = rollout.new.as_ref().map_or(0, |set| (replicas(set) - available(set)).max(0));
    let total: i64 = rollout.all().map(|set| replicas(set)).sum();
    let mut budget = (total - minimum - new_missing).max(0);
    let mut spare = (rollout.at_least() - minimum).max(0);
    for set in &rollout.old {
        let unhealthy = (replicas(set) - available(set)).clamp(0, budget);
        budget -= unhealthy;
        let healthy = (replicas(set) - unhealthy).min(spare).min(budget);
        budget -= healthy;
        spare -= healthy;
        scale(rollout, plan, set, replicas(set) - unhealthy - healthy, None);
    }
}

/// Scales a paused Deployment without starting a rollout.
fn scale_paused(rollout: &Rollout<'_>, plan: &mut Plan) {
    match rollout.active()[..] {
        [] => {
            if let Some(set) = rollout.new.as_ref().or(rollout.old.last()) {
                scale(rollout, plan, set, rollout.desired, None);
            }
        }
        [set] => scale(rollout, plan, set, rollout.desired, None),
        _ if rollout.is_scaled_during_rollout() => scale_in_proportion(rollout, plan),
        _ => {}
    }
}

/// Proportional scaling: spreads a change of `spec.replicas` over the active ReplicaSets by size,
/// so that a bad new template does not get all added pods, nor a good one lose all removed pods.
/// The rounding remainder goes to the largest set.
fn scale_in_proportion(rollout: &Rollout<'_>, plan: &mut Plan) {
    let mut active = rollout.active();
    let total: i64 = active.iter().map(|set| replicas(set)).sum();
    // Cap the surge: unlike a rollout, proportional scaling uses all of maxSurge, which may be
    // huge.
    let surge = rollout.surge.min(rollout.desired.max(total));
    let most = if rollout.desired > 0 { rollout.desired + surge } else { 0 };
    let mut change = most - total;
    if change > 0 {
        change = change.min(rollout.room());
        // Among sets of equal size, the newest scales up first and the oldest scales down first.
        active.reverse();
    }
    active.sort_by_key(|set| Reverse(replicas(set)));
    let (before, after) = (i128::from(total), i128::from(total + change));
    let mut left = change;
    let mut targets = Vec::with_capacity(active.len());
    for set in &active {
        let exact = (i128::from(replicas(set)) * after * 2 + before) / (before * 2);
        let part = i64::try_from(exact).unwrap_or(i64::MAX) - replicas(set);
        let part = if change > 0 { part.min(left) } else { part.max(left) };
        left -= part;
        targets.push(replicas(set) + part);
    }
    if let Some(first) = targets.first_mut() {
        *first = (*first + left).max(0);
    }
    let mut spare = (rollout.at_least() - (rollout.desired - rollout.unavailable)).max(0);
    for (set, target) in active.into_iter().zip(targets) {
        let lost = available(set).min(replicas(set)) - available(set).min(target);
        let kept = (lost - spare).max(0);
        spare -= (lost - kept).max(0);
        let limit = rollout.desired.max(MAX_REPLICAS.into());
        scale(rollout, plan, set, (target + kept).min(limit), None);
    }
}

fn clean_up(rollout: &Rollout<'_>, plan: &mut Plan) {
    let limit = rollout.deployment.spec.revision_history_limit.unwrap_or(10).max(0);
    let unused = |set: &&Arc<ReplicaSet>| {
        replicas(set) == 0
            && present(set) == 0
            && is_observed(set)
            && !is_target(rollout.deployment, set)
            && set.metadata.deletion_timestamp.is_none()
    };
    let mut unused: Vec<_> = rollout.old.iter().filter(unused).cloned().collect();
    unused.sort_by_key(|set| revision_of(set));
    let excess = unused.len().saturating_sub(usize::try_from(limit).unwrap_or_default());
    unused.truncate(excess);
    plan.remove = unused;
}

/// Plans an update of `set` to `target` replicas, unless nothing would change. `revision` is given
/// only for the ReplicaSet of the current template.
fn scale(
    rollout: &Rollout<'_>,
    plan: &mut Plan,
    set: &Arc<ReplicaSet>,
    target: i64,
    revision: Option<i64>,
) {
    let (from, target) = (set.replicas(), written(target));
    let annotated = revision.is_none_or(|revision| revision_of(set) == revision);
    // An empty set's desired-replicas annotation is updated when it is next scaled up.
    let told = target == 0 || desired_of(set).is_none_or(|desired| desired == rollout.desired);
    // `minReadySeconds` is not part of the template, but must propagate to the new ReplicaSet.
    let min_ready = match revision {
        Some(_) => rollout.deployment.spec.min_ready_seconds,
        None => set.spec.min_ready_seconds,
    };
    let same = min_ready.unwrap_or_default() == set.spec.min_ready_seconds.unwrap_or_default();
    // Users may change annotations such as change-cause at any time, so keep copying them to the
    // new ReplicaSet.
    let said = revision.map(|_| inherited(rollout.deployment)).unwrap_or_default();
    let present = set.metadata.annotations.as_ref();
    let heard = said.iter().all(|(key, value)| present.and_then(|a| a.get(key)) == Some(value));
    if from == target && annotated && told && same && heard {
        return;
    }
    let mut changed = ReplicaSet::clone(set);
    changed.spec.replicas = Some(target);
    changed.spec.min_ready_seconds = min_ready;
    let annotations = changed.metadata.annotations.get_or_insert_default();
    annotations.extend(said);
    annotations.insert(DESIRED.into(), rollout.desired.to_string());
    if let Some(revision) = revision {
        annotations.insert(REVISION.into(), revision.to_string());
    }
    let name = set.metadata.name.as_deref().unwrap_or_default();
    let direction = if target > from { "up" } else { "down" };
    let event = (from != target)
        .then(|| format!("Scaled {direction} replica set {name} from {from} to {target}"));
    plan.changes.push(Change { set: changed, event });
}

/// The Deployment's annotations that are copied to its new ReplicaSet.
fn inherited(deployment: &Deployment) -> BTreeMap<String, String> {
    let mut annotations = deployment.metadata.annotations.clone().unwrap_or_default();
    annotations.retain(|key, _| !OWN_ANNOTATIONS.contains(&key.as_str()));
    annotations
}

/// Builds the ReplicaSet for the current template.
fn new_set(deployment: &Deployment, replicas: i32, revision: i64) -> ReplicaSet {
    let spec = &deployment.spec;
    let collisions = deployment.status.as_ref().and_then(|s| s.collision_count).unwrap_or_default();
    let hash = template_hash(&spec.template, collisions);
    let mut template = spec.template.clone();
    let labels = template.metadata.get_or_insert_default().labels.get_or_insert_default();
    labels.insert(TEMPLATE_HASH.into(), hash.clone());
    let labels = labels.clone();
    let mut selector = spec.selector.clone();
    selector.match_labels.get_or_insert_default().insert(TEMPLATE_HASH.into(), hash.clone());
    let name = deployment.metadata.name.as_deref().unwrap_or_default();
    let mut annotations = inherited(deployment);
    annotations.insert(REVISION.into(), revision.to_string());
    let desired = spec.replicas.unwrap_or(1).max(0);
    annotations.insert(DESIRED.into(), desired.to_string());
    ReplicaSet {
        metadata: ObjectMeta {
            name: Some(format!("{name}-{hash}")),
            namespace: deployment.metadata.namespace.clone(),
            labels: Some(labels),
            annotations: Some(annotations),
            owner_references: Some(vec![pod::controller_reference(deployment)]),
            ..ObjectMeta::default()
        },
        spec: ReplicaSetSpec {
            replicas: Some(replicas),
            min_ready_seconds: spec.min_ready_seconds,
            selector,
            template: Some(template),
        },
        status: None,
    }
}

#[cfg(test)]
#[path = "plan_test.rs"]
mod tests;
