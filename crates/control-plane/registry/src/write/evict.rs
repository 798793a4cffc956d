//! Eviction API: deletes a pod only if its PodDisruptionBudget allows it.

use std::collections::HashMap;
use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use quorate_objects::pod::DISRUPTION_TARGET;
use quorate_objects::{Selector, Typed, kinds, pod, time};
use quorate_store::Consistency;
use serde_json::{Value, json};

use crate::admission::Operation;
use crate::cache::Cache;
use crate::error::RegistryError;
use crate::object::{Object, ObjectKey};
use crate::options::{DeleteOptions, WriteOptions};
use crate::registry::Registry;
use crate::write::delete::{Deleted, check_preconditions};

/// Attempts of one eviction when the budget or the pod changes concurrently.
const MAX_ATTEMPTS: usize = 32;

/// Reason and message of an evicted pod's `DisruptionTarget` condition.
const EVICTION_CONDITION: (&str, &str) = ("EvictionByEvictionAPI", "Eviction API: evicting");

/// How a PodDisruptionBudget permits an eviction.
enum Verdict {
    /// The pod is unready and does not count against the budget.
    Exempt,
    /// The budget allows a disruption. Holds the budget with this eviction charged to it.
    Counted(Box<PodDisruptionBudget>),
}

impl Registry {
    /// Deletes a pod if its PodDisruptionBudget allows it.
    ///
    /// Invariant: an eviction is first counted in the budget, in a write that compares the
    /// budget's revision, so that two evictions never use the same allowance.
    ///
    /// # Errors
    /// [`RegistryError::TooManyRequests`] if the budget forbids it, in which case retry later; and
    /// the errors of [`Self::delete`].
    pub async fn evict(
        &self,
        namespace: &str,
        name: &str,
        options: &DeleteOptions,
    ) -> Result<Deleted, RegistryError> {
        // Check for a replay first, so that a retry does not charge the budget for a later pod of
        // the same name.
        if let Some(id) = &options.request_id
            && let Some((object, effect)) = Box::pin(self.recall(id, &kinds::POD)).await?
        {
            return Ok(Deleted::replayed(object, effect));
        }
        let key = ObjectKey::new(&kinds::POD, namespace, name);
        if let Some(chain) =
            self.active_chain(Operation::Create, &key, "eviction", options.into()).await?
        {
            Box::pin(chain.admit_action(name, &eviction(&key, options))).await?;
        }
        // As in Kubernetes, plugins see an eviction and not also a deletion.
        let options = &DeleteOptions { skip_plugins: true, ..options.clone() };
        for _ in 0..MAX_ATTEMPTS {
            // Catch up with other masters' writes, such as a new budget or the pod becoming ready.
            self.sync_cache(Consistency::Linearizable).await?;
            let object = self.load(&key).await?.object;
            check_preconditions(&key, &object, options)?;
            let typed = object.typed::<Pod>()?;
            let granted = needs_budget(&typed) && self.charge_budget(&typed, options).await?;
            let mut exact = DeleteOptions { uid: Some(object.uid().to_owned()), ..options.clone() };
            if !granted {
                exact.revision = Some(object.revision);
            }
            match self.delete_evicted(&key, &typed, granted, exact).await {
                // The pod has changed and may no longer be exempt from the budget.
                Err(error) if error.is_conflict() && !granted => {}
                done => return done,
            }
        }
        Err(RegistryError::contended())
    }

    /// Marks the pod as a disruption target and deletes it. Unless `granted`, the pod must not have
    /// changed since the check.
    async fn delete_evicted(
        &self,
        key: &ObjectKey,
        object: &Pod,
        granted: bool,
        mut options: DeleteOptions,
    ) -> Result<Deleted, RegistryError> {
        if needs_budget(object) && !options.dry_run {
            let DeleteOptions { fence, revision, .. } = options;
            let write = WriteOptions { origin: fence.into(), revision, ..WriteOptions::default() };
            let marked = self.mark_disrupted(object, EVICTION_CONDITION, &write).await?;
            // Setting the condition changed the pod's revision.
            options.revision = (!granted).then_some(marked.revision);
        }
        self.delete(key.kind, &key.namespace, &key.name, &options).await
    }

    /// Charges the eviction to the pod's PodDisruptionBudget. Returns whether the permission holds
    /// regardless of later changes to the pod: a pod that is exempt because it is unready may be
    /// evicted only while it stays unready.
    async fn charge_budget(
        &self,
        object: &Pod,
        options: &DeleteOptions,
    ) -> Result<bool, RegistryError> {
        let ours = budgets_of(&self.inner.cache, object);
        let [budget] = ours.as_slice() else {
            if ours.is_empty() {
                return Ok(true);
            }
            return Err(RegistryError::Internal(
                "This pod has more than one PodDisruptionBudget, which the eviction subresource \
                 does not support."
                    .into(),
            ));
        };
        let key = budget.key();
        let ready = is_serving(&self.inner.cache, object);
        let mut budget = Arc::clone(budget);
        for _ in 0..MAX_ATTEMPTS {
            let typed = budget.typed::<PodDisruptionBudget>()?;
            let Verdict::Counted(counted) = check_budget(&typed, object, ready)? else {
                return Ok(false);
            };
            let value =
                counted.to_value().map_err(|error| RegistryError::Internal(error.to_string()))?;
            let write = WriteOptions {
                origin: options.fence.into(),
                dry_run: options.dry_run,
                ..WriteOptions::default()
            };
            match self.update_status(value, &write).await {
                Ok(_) => return Ok(true),
                // The budget was deleted concurrently, so nothing forbids the eviction.
                Err(error) if error.is_not_found() => return Ok(true),
                Err(error) if error.is_conflict() => budget = self.reload(&key).await?.object,
                Err(error) => return Err(error),
            }
        }
        Err(RegistryError::contended())
    }

    /// Sets the pod's `DisruptionTarget` condition, by which Jobs' pod failure policies tell
    /// disruptions from failures. `reason` is one of Kubernetes' values. An existing condition is
    /// kept.
    ///
    /// # Errors
    /// The same as [`Self::modify_status`].
    pub async fn mark_disrupted(
        &self,
        object: &Pod,
        (reason, message): (&str, &str),
        options: &WriteOptions,
    ) -> Result<Arc<Object>, RegistryError> {
        let meta = &object.metadata;
        let namespace = meta.namespace.as_deref().unwrap_or_default();
        let name = meta.name.as_deref().unwrap_or_default();
        self.modify_status::<Pod>(&kinds::POD, namespace, name, options, |pod| {
            let marked =
                pod::condition(pod, DISRUPTION_TARGET).is_some_and(|mark| mark.status == "True");
            pod.metadata.uid == meta.uid
                && !marked
                && pod::set_condition(pod, DISRUPTION_TARGET, "True", Some(reason), Some(message))
        })
        .await
    }
}

/// A series of evictions that is only tried out; nothing is written.
#[derive(Default)]
pub struct TrialEvictions {
    /// The budgets that the series has charged, by uid.
    charged: HashMap<String, Box<PodDisruptionBudget>>,
}

impl TrialEvictions {
    /// If the pod may be evicted, calls `replace`, which returns whether a ready pod takes its place.
    ///
    /// # Errors
    /// The name of the budget that forbids the eviction, and why.
    pub fn evict(
        &mut self,
        cache: &Cache,
        object: &Pod,
        replace: impl FnOnce() -> bool,
    ) -> Result<(), (String, String)> {
        let ours = if needs_budget(object) { budgets_of(cache, object) } else { Vec::new() };
        let Some((budget, others)) = ours.split_first() else {
            replace();
            return Ok(());
        };
        let refusal = |why: String| (budget.name().to_owned(), why);
        if let Some(other) = others.first() {
            return Err(refusal(format!("the budget {} selects it too", other.name())));
        }
        let stored = budget.typed::<PodDisruptionBudget>();
        let stored = stored.map_err(|error| refusal(error.to_string()))?;
        let current = self.charged.get(budget.uid()).map_or(&*stored, |charged| &**charged);
        let verdict = check_budget(current, object, is_serving(cache, object));
        let verdict = verdict.map_err(|error| match error {
            RegistryError::TooManyRequests { cause, .. } => refusal(cause),
            other => refusal(other.to_string()),
        })?;
        if let (false, Verdict::Counted(mut counted)) = (replace(), verdict) {
            let healthy = &mut counted.status.get_or_insert_default().current_healthy;
            *healthy = healthy.map(|count| count - 1);
            self.charged.insert(budget.uid().to_owned(), counted);
        }
        Ok(())
    }
}

fn budgets_of(cache: &Cache, object: &Pod) -> Vec<Arc<Object>> {
    let namespace = object.metadata.namespace.as_deref().unwrap_or_default();
    let budgets = cache.list(&kinds::POD_DISRUPTION_BUDGET, Some(namespace));
    budgets.into_iter().filter(|budget| selects(budget, object)).collect()
}

/// Whether the pod is Ready and its node is reachable.
fn is_serving(cache: &Cache, object: &Pod) -> bool {
    let node = pod::node_name(object).unwrap_or_default();
    pod::is_ready(object) && !cache.lost_nodes().contains(node)
}

/// The Eviction that admission plugins see.
fn eviction(key: &ObjectKey, options: &DeleteOptions) -> Value {
    let mut delete = json!({});
    if let Some(seconds) = options.grace_seconds {
        delete["gracePeriodSeconds"] = seconds.into();
    }
    if let Some(uid) = &options.uid {
        delete["preconditions"] = json!({"uid": uid});
    }
    if options.dry_run {
        delete["dryRun"] = json!(["All"]);
    }
    json!({
        "apiVersion": "policy/v1", "kind": "Eviction",
        "metadata": {"namespace": key.namespace, "name": key.name},
        "deleteOptions": delete,
    })
}

/// Whether evicting the pod is subject to a budget. Pending, finished and terminating pods are
/// exempt.
fn needs_budget(object: &Pod) -> bool {
    pod::is_active(object) && pod::phase(object) != "Pending"
}

fn selects(budget: &Object, object: &Pod) -> bool {
    let Ok(budget) = budget.typed::<PodDisruptionBudget>() else { return false };
    let selector = budget.spec.as_ref().and_then(|spec| spec.selector.as_ref());
    selector.is_some_and(|selector: &LabelSelector| {
        Selector::from_label_selector(selector)
            .is_ok_and(|selector| selector.matches_labels(object.metadata.labels.as_ref()))
    })
}

/// For `ready`, see [`is_serving`].
fn check_budget(
    budget: &PodDisruptionBudget,
    object: &Pod,
    ready: bool,
) -> Result<Verdict, RegistryError> {
    let status = budget.status.clone().unwrap_or_default();
    let name = budget.metadata.name.as_deref().unwrap_or_default();
    let (healthy, desired) =
        (status.current_healthy.unwrap_or_default(), status.desired_healthy.unwrap_or_default());
    let spec = budget.spec.as_ref();
    let always =
        spec.and_then(|spec| spec.unhealthy_pod_eviction_policy.as_deref()) == Some("AlwaysAllow");
    // An unready pod may be evicted if enough other pods are healthy, or under `AlwaysAllow`.
    if !ready && (always || (healthy >= desired && desired > 0)) {
        return Ok(Verdict::Exempt);
    }
    if status.observed_generation < budget.metadata.generation {
        return Err(RegistryError::TooManyRequests {
            message: "Cannot evict pod as it would violate the pod's disruption budget.".into(),
            cause: format!("The disruption budget {name} is still being processed by the server."),
            retry_after_seconds: 10,
        });
    }
    let allowed = status.disruptions_allowed.unwrap_or_default();
    if allowed <= 0 {
        return Err(RegistryError::TooManyRequests {
            message: "Cannot evict pod as it would violate the pod's disruption budget.".into(),
            cause: format!(
                "The disruption budget {name} needs {desired} healthy pods and has {healthy} \
                 currently"
            ),
            retry_after_seconds: 0,
        });
    }
    let mut counted = budget.clone();
    let status = counted.status.get_or_insert_default();
    status.disruptions_allowed = Some(allowed - 1);
    let pod = object.metadata.name.clone().unwrap_or_default();
    status.disrupted_pods.get_or_insert_default().insert(pod, time::now());
    Ok(Verdict::Counted(Box::new(counted)))
}
