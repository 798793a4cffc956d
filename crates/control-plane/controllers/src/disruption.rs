//! PodDisruptionBudget controller: computes how many pods may currently be evicted. The registry
//! serves evictions and deducts them from the status that is written here.

use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::policy::v1::{
    PodDisruptionBudget, PodDisruptionBudgetSpec, PodDisruptionBudgetStatus,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, OwnerReference, Time};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use quorate_objects::{Kind, Selector, kinds, pod};
use quorate_registry::{Object, ObjectEvent};
use serde_json::Value;

use crate::framework::{Context, Controller, ControllerError, Key, Requeue, key_of};
use crate::workloads::pod_control::{self, count, share};

/// An approved eviction stops counting against the budget if the pod is not deleted in this time.
const EVICTION_TIMEOUT: Duration = Duration::from_secs(120);
/// The condition message of a budget whose expected pod count cannot be determined.
const UNKNOWN_SCALE_MESSAGE: &str = "spec.maxUnavailable and percentages require pods of a scalable \
    controller, such as a Deployment; otherwise specify spec.minAvailable as a number";

pub struct DisruptionBudgets {
    pub context: Arc<Context>,
}

impl DisruptionBudgets {
    /// The expected pod count: the sum of the replicas of the pods' distinct controllers. `None` if
    /// a controller has no scale, or no pod has a controller.
    fn expected(&self, pods: &[Arc<Pod>]) -> Option<i32> {
        let mut scales = HashMap::new();
        for object in pods {
            let Some(owner) = pod::controller_of(&object.metadata) else { continue };
            if let Entry::Vacant(place) = scales.entry(&owner.uid) {
                let namespace = object.metadata.namespace.as_deref().unwrap_or_default();
                place.insert(self.scale_of(namespace, owner)?);
            }
        }
        if scales.is_empty() && !pods.is_empty() {
            return None;
        }
        // Deduplicate by UID: all ReplicaSets of a Deployment resolve to that Deployment.
        let scales: HashMap<String, i32> = scales.into_values().collect();
        Some(scales.into_values().fold(0, i32::saturating_add))
    }

    /// The UID and replica count of `owner`, which can be any kind with a scale subresource. A
    /// ReplicaSet resolves to its Deployment.
    fn scale_of(&self, namespace: &str, owner: &OwnerReference) -> Option<(String, i32)> {
        let find = |owner: &OwnerReference| {
            let kind = Kind::by_gvk(&owner.api_version, &owner.kind)?;
            self.context.registry().cache().get(kind, namespace, &owner.name)
        };
        let owner = find(owner)?;
        let above = pod::controller_of(&owner.meta).filter(|above| above.kind == "Deployment");
        let scaled = above.and_then(find).unwrap_or(owner);
        let place = format!("/{}", scaled.kind.scale()?.spec_replicas.replace('.', "/"));
        let replicas = scaled.value().pointer(&place).and_then(Value::as_i64).unwrap_or_default();
        Some((scaled.uid().to_owned(), i32::try_from(replicas).unwrap_or(i32::MAX)))
    }

    fn budgets(&self, namespace: &str, selects: impl Fn(&Selector) -> bool) -> Vec<Key> {
        let budgets = self.context.list::<PodDisruptionBudget>(Some(namespace));
        let matching =
            budgets.iter().filter(|budget| selector_of(budget).is_some_and(|s| selects(&s)));
        matching.map(|budget| pod_control::key(&**budget)).collect()
    }
}

fn selector_of(budget: &PodDisruptionBudget) -> Option<Selector> {
    Selector::from_label_selector(budget.spec.as_ref()?.selector.as_ref()?).ok()
}

/// Computes the PDB's status and the requeue delay. `expected` is the expected pod count, if known.
pub(crate) fn status(
    budget: &PodDisruptionBudget,
    pods: &[Arc<Pod>],
    expected: Option<i32>,
    now: Timestamp,
) -> (PodDisruptionBudgetStatus, Option<Duration>) {
    let old = budget.status.clone().unwrap_or_default();
    let spec = budget.spec.clone().unwrap_or_default();
    let (disrupted, wait) = still_disrupted(&old, pods, now);
    let healthy = pods.iter().filter(|object| {
        let name = object.metadata.name.as_deref().unwrap_or_default();
        pod::is_active(object) && pod::is_ready(object) && !disrupted.contains_key(name)
    });
    let (healthy, present) = (count(healthy.count()), count(pods.len()));
    let wanted = wanted(&spec, present, expected);
    let trouble = if wanted.is_none() { UNKNOWN_SCALE_MESSAGE } else { "" };
    // As in Kubernetes, no disruption is allowed when the expected pod count is unknown.
    let (expected, desired) = wanted.unwrap_or((present, present));
    let allowed = if expected > 0 { (healthy - desired).max(0) } else { 0 };
    let mut status = PodDisruptionBudgetStatus {
        current_healthy: Some(healthy),
        desired_healthy: Some(desired),
        expected_pods: Some(expected),
        disruptions_allowed: Some(allowed),
        disrupted_pods: Some(disrupted).filter(|map| !map.is_empty()),
        observed_generation: budget.metadata.generation,
        conditions: None,
    };
    let generation = budget.metadata.generation;
    status.conditions = Some(vec![condition(&old, allowed > 0, trouble, generation, now)]);
    (status, wait)
}

/// The expected and the desired healthy pod counts. `None` if the budget depends on an expected
/// count that is unknown.
fn wanted(
    spec: &PodDisruptionBudgetSpec,
    present: i32,
    expected: Option<i32>,
) -> Option<(i32, i32)> {
    match (&spec.min_available, &spec.max_unavailable) {
        // An integer `minAvailable` does not depend on the controllers' replicas.
        (Some(IntOrString::Int(number)), _) => Some((present, (*number).max(0))),
        (Some(share_of), _) => expected.map(|all| (all, share(share_of, all, true))),
        (None, Some(unavailable)) => {
            expected.map(|all| (all, (all - share(unavailable, all, true)).max(0)))
        }
        // A budget with neither field requires one healthy pod.
        (None, None) => Some((expected.unwrap_or(present), 1)),
    }
}

/// The pods whose eviction was approved but which are not terminating yet, and the time until the
/// first of these approvals expires.
fn still_disrupted(
    old: &PodDisruptionBudgetStatus,
    pods: &[Arc<Pod>],
    now: Timestamp,
) -> (BTreeMap<String, Time>, Option<Duration>) {
    let (mut kept, mut wait) = (BTreeMap::new(), None);
    for (name, since) in old.disrupted_pods.iter().flatten() {
        let present = pods.iter().find(|object| object.metadata.name.as_ref() == Some(name));
        let passed = u64::try_from(now.as_second() - since.0.as_second()).unwrap_or_default();
        let left = EVICTION_TIMEOUT.saturating_sub(Duration::from_secs(passed));
        if present.is_none_or(|object| pod::is_deleting(object)) || left.is_zero() {
            continue;
        }
        kept.insert(name.clone(), since.clone());
        wait = Some(wait.map_or(left, |wait: Duration| wait.min(left)));
    }
    (kept, wait)
}

fn condition(
    old: &PodDisruptionBudgetStatus,
    allowed: bool,
    trouble: &str,
    generation: Option<i64>,
    now: Timestamp,
) -> Condition {
    const TYPE: &str = "DisruptionAllowed";
    let (status, reason) = match (allowed, trouble) {
        (true, _) => ("True", "SufficientPods"),
        (false, "") => ("False", "InsufficientPods"),
        (false, _) => ("False", "SyncFailed"),
    };
    let before = old.conditions.iter().flatten().find(|one| one.type_ == TYPE);
    let since =
        before.filter(|one| one.status == status).map(|one| one.last_transition_time.clone());
    Condition {
        type_: TYPE.to_owned(),
        status: status.to_owned(),
        reason: reason.to_owned(),
        message: trouble.to_owned(),
        last_transition_time: since.unwrap_or(Time(now)),
        observed_generation: generation,
    }
}

#[async_trait]
impl Controller for DisruptionBudgets {
    fn name(&self) -> &'static str {
        "disruption"
    }

    fn keys_for_event(&self, event: &ObjectEvent) -> Vec<Key> {
        let Some(object) = &event.object else { return Vec::new() };
        if *object.kind == kinds::POD_DISRUPTION_BUDGET {
            return vec![key_of(object)];
        }
        if *object.kind == kinds::POD {
            let labels = object.meta.labels.as_ref();
            return self.budgets(object.namespace(), |s| s.matches_labels(labels));
        }
        if *object.kind == kinds::NODE {
            // Pods count as healthy only while their node is reachable.
            let pods = self.context.registry().cache().pods_on(object.name());
            let of = |pod: &Arc<Object>| {
                self.budgets(pod.namespace(), |s| s.matches_labels(pod.meta.labels.as_ref()))
            };
            return pods.iter().flat_map(of).collect();
        }
        // The expected pod count may have changed.
        if object.kind.scale().is_some() {
            return self.budgets(object.namespace(), |_| true);
        }
        Vec::new()
    }

    fn all_keys(&self) -> Vec<Key> {
        self.context.keys(&kinds::POD_DISRUPTION_BUDGET)
    }

    async fn reconcile(&self, key: &Key) -> Result<Requeue, ControllerError> {
        let Some(budget) = self.context.find::<PodDisruptionBudget>(key) else {
            return Ok(Requeue::Done);
        };
        // A PDB without a selector matches no pods.
        let selector = selector_of(&budget).unwrap_or_else(Selector::nothing);
        let all = self.context.registry().cache().list(&kinds::POD, Some(&key.namespace));
        let matching = all.iter().filter(|object| selector.matches(object.labels()));
        let pods: Vec<Arc<Pod>> = matching
            .filter_map(|object| object.typed::<Pod>().ok())
            .filter(|object| !pod::is_terminal(object))
            .collect();
        let pods = self.context.as_known(pods);
        let (status, wait) =
            status(&budget, &pods, self.expected(&pods), quorate_objects::time::timestamp());
        if budget.status.as_ref() != Some(&status) {
            let mut updated = PodDisruptionBudget::clone(&budget);
            updated.status = Some(status);
            self.context.update_status(&updated).await?;
        }
        Ok(wait.map_or(Requeue::Done, Requeue::After))
    }
}

#[cfg(test)]
#[path = "disruption_test.rs"]
mod tests;
