//! ResourceQuota admission: computes what an object uses, and rejects writes that exceed a quota.
//!
//! Invariant: an object is created in the same transaction as the quota's new `status.used`, and
//! that transaction compares the quota's revision. Concurrent creates on different masters
//! therefore cannot exceed the quota together.

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{
    Container, PersistentVolumeClaim, Pod, PodAffinityTerm, PodSpec, ResourceQuota,
    ResourceQuotaStatus, Service,
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity as ApiQuantity;
use quorate_objects::pod::{self, Bound};
use quorate_objects::quantity::{self, Quantity, parsed};
use quorate_objects::{Kind, kinds};
use serde_json::Value;

use crate::cache::Cache;
use crate::cache::indexer::View;
use crate::error::RegistryError;
use crate::object::{Object, ObjectKey};
use crate::options::Subresource;
use crate::sealer::Sealer;
use crate::txn::{TxnBuilder, encode, read_object};

type Amounts = BTreeMap<String, Quantity>;
type Quantities = BTreeMap<String, ApiQuantity>;

/// Resources that a quota can count by their bare name; all others need `count/…`.
const BARE_NAME_RESOURCES: [&str; 7] = [
    "configmaps",
    "persistentvolumeclaims",
    "pods",
    "replicationcontrollers",
    "resourcequotas",
    "secrets",
    "services",
];

/// Whether an update can increase the object's quota usage or move it into a quota's scope.
fn may_use_more(old: &Object, new: &Value, subresource: Subresource) -> bool {
    if *old.kind != kinds::POD {
        return [&kinds::SERVICE, &kinds::PERSISTENT_VOLUME_CLAIM].contains(&old.kind);
    }
    // The deadline is the only mutable field that a scope depends on.
    subresource == Subresource::Resize
        || (subresource == Subresource::Main && !new["spec"]["activeDeadlineSeconds"].is_null())
}

/// The ResourceQuotas that a write is charged to, with their new usage.
#[derive(Default)]
pub(crate) struct QuotaUpdates {
    /// Each quota's key, the revision that the check read, and the updated object.
    quotas: Vec<(ObjectKey, u64, Value)>,
}

impl QuotaUpdates {
    pub fn add_to(self, txn: &mut TxnBuilder) -> Result<(), RegistryError> {
        for (key, revision, mut value) in self.quotas {
            txn.expect(key.store_key(), revision);
            txn.put(key.store_key(), encode(&mut value)?);
        }
        Ok(())
    }
}

/// Checks writes against the ResourceQuotas of their namespace.
pub(crate) struct QuotaCheck<'a> {
    pub cache: &'a Cache,
    pub sealer: &'a Sealer,
}

impl QuotaCheck<'_> {
    /// Whether the namespace has any ResourceQuota.
    pub(crate) fn has_quotas(&self, namespace: &str) -> bool {
        // "" would mean all namespaces.
        !namespace.is_empty()
            && self
                .cache
                .read(|view| view.iter(&kinds::RESOURCE_QUOTA, Some(namespace)).next().is_some())
    }

    /// Checks a new object against the quotas of its namespace. `bypass_cache` reads the quotas
    /// from the store, for when the cached ones are stale.
    pub(crate) async fn count(
        &self,
        key: &ObjectKey,
        value: &Value,
        bypass_cache: bool,
    ) -> Result<QuotaUpdates, RegistryError> {
        if !key.kind.namespaced || !self.has_quotas(&key.namespace) {
            return Ok(QuotaUpdates::default());
        }
        let object = Object::from_value(key.kind, value.clone(), 0)?;
        self.charge(key, None, &object, bypass_cache).await
    }

    /// Checks the increase in usage that an update causes. The quota controller accounts for
    /// decreases.
    pub(crate) async fn count_change(
        &self,
        key: &ObjectKey,
        old: &Object,
        new: &Value,
        subresource: Subresource,
    ) -> Result<QuotaUpdates, RegistryError> {
        if !may_use_more(old, new, subresource) || !self.has_quotas(&key.namespace) {
            return Ok(QuotaUpdates::default());
        }
        let object = Object::from_value(key.kind, new.clone(), 0)?;
        self.charge(key, Some(old), &object, true).await
    }

    /// Charges each quota with the usage of `object`, minus any usage of `old` that the quota
    /// already counts.
    async fn charge(
        &self,
        key: &ObjectKey,
        old: Option<&Object>,
        object: &Object,
        bypass_cache: bool,
    ) -> Result<QuotaUpdates, RegistryError> {
        let all = usage(object);
        let more = old.map(|old| growth(&usage(old), &all)).unwrap_or_default();
        let mut counted = QuotaUpdates::default();
        for quota in self.cache.list(&kinds::RESOURCE_QUOTA, Some(&key.namespace)) {
            let is_counted = |quota: &ResourceQuota| old.is_some_and(|old| applies(quota, old));
            let cached = quota.typed::<ResourceQuota>()?;
            // Most updates do not affect the quota, so skip the store read.
            if old.is_some()
                && more.is_empty()
                && (is_counted(&cached) || !applies(&cached, object))
            {
                continue;
            }
            let quota = if bypass_cache {
                match read_object(self.sealer, &quota.key()).await {
                    Ok(current) => current,
                    Err(error) if error.is_not_found() => continue,
                    Err(error) => return Err(error),
                }
            } else {
                quota
            };
            let typed = quota.typed::<ResourceQuota>()?;
            if !applies(&typed, object) {
                continue;
            }
            let known = self.cache.read(|view| known_usage(view, &typed));
            let enters = !is_counted(&typed);
            let used = if enters { &all } else { &more };
            let Some(new) = admit(&typed, known, used, object, enters).map_err(|message| {
                let ObjectKey { kind, name, .. } = key;
                RegistryError::Forbidden(format!(
                    "{} \"{name}\" is forbidden: {message}",
                    kind.resource()
                ))
            })?
            else {
                continue;
            };
            let mut value = quota.value();
            value["status"] = serde_json::to_value(new)
                .map_err(|error| RegistryError::Internal(error.to_string()))?;
            counted.quotas.push((quota.key(), quota.revision, value));
        }
        Ok(counted)
    }
}

/// A series of creations and deletions that is only tried out; nothing is written.
#[derive(Default)]
pub struct TrialCreations {
    /// The usage of the quotas that the series has touched, by uid.
    used: BTreeMap<String, Amounts>,
}

impl TrialCreations {
    /// Charges a copy of the object to its quotas.
    ///
    /// # Errors
    /// The message of a quota that refuses it.
    pub fn create(&mut self, cache: &Cache, object: &Object) -> Result<(), String> {
        let (quotas, amounts) = (self.quotas_of(cache, object), usage(object));
        for (quota, known) in &quotas {
            admit(quota, known.clone(), &amounts, object, true)?;
        }
        self.record(quotas, &amounts, Quantity::plus);
        Ok(())
    }

    /// Returns the object's usage to its quotas.
    pub fn release(&mut self, cache: &Cache, object: &Object) {
        self.record(self.quotas_of(cache, object), &usage(object), Quantity::minus);
    }

    /// The quotas that count the object, with their usage so far.
    fn quotas_of(&self, cache: &Cache, object: &Object) -> Vec<(Arc<ResourceQuota>, Amounts)> {
        let all = cache.list(&kinds::RESOURCE_QUOTA, Some(object.namespace()));
        let with_usage = |stored: &Arc<Object>| {
            let quota = stored.typed::<ResourceQuota>().ok().filter(|it| applies(it, object))?;
            let known = || cache.read(|view| known_usage(view, &quota));
            let used = self.used.get(stored.uid()).cloned().unwrap_or_else(known);
            Some((quota, used))
        };
        all.iter().filter_map(with_usage).collect()
    }

    fn record(
        &mut self,
        quotas: Vec<(Arc<ResourceQuota>, Amounts)>,
        amounts: &Amounts,
        change: fn(Quantity, Quantity) -> Quantity,
    ) {
        for (quota, mut used) in quotas {
            for (name, total) in &mut used {
                *total = change(*total, amounts.get(name).copied().unwrap_or_default());
            }
            self.used.insert(quota.metadata.uid.clone().unwrap_or_default(), used);
        }
    }
}

/// The amounts by which `after` exceeds `before`.
fn growth(before: &Amounts, after: &Amounts) -> Amounts {
    let grown = |(name, amount): (&String, &Quantity)| {
        let more = amount.minus(before.get(name).copied().unwrap_or_default());
        (more > Quantity::default()).then(|| (name.clone(), more))
    };
    after.iter().filter_map(grown).collect()
}

/// An object's quota usage, by resource name.
#[must_use]
pub fn usage(object: &Object) -> Amounts {
    let one = Quantity::from_units(1);
    let mut used = Amounts::new();
    used.insert(format!("count/{}", object.kind.resource()), one);
    if *object.kind == kinds::POD {
        if let Ok(pod) = object.typed::<Pod>()
            && !pod::is_terminal(&pod)
        {
            used.insert("pods".into(), one);
            pod_usage(&pod, &mut used);
        }
        return used;
    }
    if object.kind.group.is_empty() && BARE_NAME_RESOURCES.contains(&object.kind.plural) {
        used.insert(object.kind.plural.into(), one);
    }
    if *object.kind == kinds::SERVICE
        && let Ok(service) = object.typed::<Service>()
    {
        service_usage(&service, &mut used);
    }
    if *object.kind == kinds::PERSISTENT_VOLUME_CLAIM
        && let Ok(claim) = object.typed::<PersistentVolumeClaim>()
    {
        claim_usage(&claim, &mut used);
    }
    used
}

fn pod_usage(object: &Pod, used: &mut Amounts) {
    let Some(spec) = &object.spec else { return };
    let overhead = || spec.overhead.iter().flatten();
    let mut requests = pod::held_totals(object, Bound::Requests);
    for (name, quantity) in overhead() {
        let sum = requests.entry(name.clone()).or_default();
        *sum = sum.plus(parsed(quantity));
    }
    for (name, amount) in requests {
        // "cpu" is an old name of "requests.cpu".
        if matches!(name.as_str(), "cpu" | "memory" | "ephemeral-storage") {
            used.insert(name.clone(), amount);
        }
        used.insert(format!("requests.{name}"), amount);
    }
    let mut limits = pod::held_totals(object, Bound::Limits);
    for (name, quantity) in overhead() {
        // Overhead is added only to resources that have a limit.
        if let Some(sum) = limits.get_mut(name).filter(|sum| **sum > Quantity::default()) {
            *sum = sum.plus(parsed(quantity));
        }
    }
    for (name, amount) in limits {
        used.insert(format!("limits.{name}"), amount);
    }
}

fn service_usage(service: &Service, used: &mut Amounts) {
    let Some(spec) = &service.spec else { return };
    let ports = spec.ports.iter().flatten();
    let node_ports = match spec.type_.as_deref() {
        Some("NodePort") => ports.count(),
        Some("LoadBalancer") => {
            used.insert("services.loadbalancers".into(), Quantity::from_units(1));
            let allotted = spec.allocate_load_balancer_node_ports != Some(false);
            ports.filter(|port| allotted || port.node_port.is_some()).count()
        }
        _ => 0,
    };
    let count = i64::try_from(node_ports).unwrap_or(i64::MAX);
    used.insert("services.nodeports".into(), Quantity::from_units(count));
}

fn claim_usage(claim: &PersistentVolumeClaim, used: &mut Amounts) {
    let Some(spec) = &claim.spec else { return };
    let requests = spec.resources.as_ref().and_then(|resources| resources.requests.as_ref());
    let size = requests.and_then(|requests| requests.get("storage")).map(parsed);
    // A request can be lowered again while the larger volume is being allocated.
    let allocated = claim.status.as_ref().and_then(|status| status.allocated_resources.as_ref());
    let allocated = allocated.and_then(|allocated| allocated.get("storage")).map(parsed);
    let size = size.max(allocated).unwrap_or_default();
    used.insert("requests.storage".into(), size);
    if let Some(class) = &spec.storage_class_name {
        let of_class = format!("{class}.storageclass.storage.k8s.io");
        used.insert(format!("{of_class}/requests.storage"), size);
        used.insert(format!("{of_class}/persistentvolumeclaims"), Quantity::from_units(1));
    }
}

/// Whether the quota's scopes include the object.
fn applies(quota: &ResourceQuota, object: &Object) -> bool {
    let Some(spec) = &quota.spec else { return false };
    let listed = spec.scopes.iter().flatten().map(|scope| (scope.as_str(), "Exists", &[][..]));
    let selected = spec.scope_selector.iter().flat_map(|s| s.match_expressions.iter().flatten());
    let selected = selected.map(|one| {
        let values = one.values.as_deref().unwrap_or_default();
        (one.scope_name.as_str(), one.operator.as_str(), values)
    });
    let mut scopes = listed.chain(selected).peekable();
    if scopes.peek().is_none() {
        return true;
    }
    let Ok(pod) = object.typed::<Pod>() else { return false };
    scopes.all(|(scope, operator, values)| in_scope(&pod, scope, operator, values))
}

fn in_scope(object: &Pod, scope: &str, operator: &str, values: &[String]) -> bool {
    let spec = object.spec.as_ref();
    let quality = object.status.as_ref().and_then(|status| status.qos_class.as_deref());
    let ends = spec.is_some_and(|spec| spec.active_deadline_seconds.is_some());
    match scope {
        "BestEffort" => quality == Some("BestEffort"),
        "NotBestEffort" => quality != Some("BestEffort"),
        "Terminating" => ends,
        "NotTerminating" => !ends,
        "CrossNamespacePodAffinity" => spec.is_some_and(has_cross_namespace_affinity),
        _ => {
            let class = spec.and_then(|spec| spec.priority_class_name.as_ref());
            match operator {
                "In" => class.is_some_and(|class| values.contains(class)),
                "NotIn" => class.is_none_or(|class| !values.contains(class)),
                "DoesNotExist" => class.is_none(),
                _ => class.is_some(),
            }
        }
    }
}

/// Whether any term of the pod's affinity or anti-affinity names or selects namespaces.
fn has_cross_namespace_affinity(spec: &PodSpec) -> bool {
    let Some(affinity) = &spec.affinity else { return false };
    let attracting = affinity.pod_affinity.iter().map(|terms| {
        let required = &terms.required_during_scheduling_ignored_during_execution;
        (required, &terms.preferred_during_scheduling_ignored_during_execution)
    });
    let repelling = affinity.pod_anti_affinity.iter().map(|terms| {
        let required = &terms.required_during_scheduling_ignored_during_execution;
        (required, &terms.preferred_during_scheduling_ignored_during_execution)
    });
    let crosses = |term: &PodAffinityTerm| {
        term.namespace_selector.is_some() || term.namespaces.iter().flatten().next().is_some()
    };
    attracting.chain(repelling).any(|(required, preferred)| {
        let preferred = preferred.iter().flatten().map(|weighted| &weighted.pod_affinity_term);
        required.iter().flatten().chain(preferred).any(crosses)
    })
}

/// A quota's current usage: `status.used`, or a recount if the status lacks any limited resource.
fn known_usage(view: &View, quota: &ResourceQuota) -> Amounts {
    let hard = quota.spec.as_ref().and_then(|spec| spec.hard.clone()).unwrap_or_default();
    let used = quota.status.as_ref().and_then(|status| status.used.clone()).unwrap_or_default();
    if hard.keys().all(|name| used.contains_key(name)) {
        return used.iter().map(|(name, amount)| (name.clone(), parsed(amount))).collect();
    }
    counted_usage(view, quota)
}

/// Recounts a quota's usage from the objects in its namespace.
#[must_use]
pub fn counted_usage(view: &View, quota: &ResourceQuota) -> Amounts {
    let hard = quota.spec.as_ref().and_then(|spec| spec.hard.clone()).unwrap_or_default();
    let namespace = quota.metadata.namespace.as_deref();
    let mut total: Amounts = hard.keys().map(|name| (name.clone(), Quantity::default())).collect();
    let counted = |kind: &&'static Kind| kind.namespaced && **kind != kinds::EVENT;
    for kind in kinds().into_iter().filter(counted) {
        for object in view.iter(kind, namespace) {
            if !applies(quota, object) {
                continue;
            }
            for (name, amount) in usage(object) {
                if let Some(sum) = total.get_mut(&name) {
                    *sum = sum.plus(amount);
                }
            }
        }
    }
    total
}

/// Builds a quota's status for the given usage.
#[must_use]
pub fn status(quota: &ResourceQuota, used: &Amounts) -> ResourceQuotaStatus {
    let hard = quota.spec.as_ref().and_then(|spec| spec.hard.clone()).unwrap_or_default();
    let used = used.iter().filter(|(name, _)| hard.contains_key(*name));
    let used = used.map(|(name, amount)| (name.clone(), written(name, *amount))).collect();
    ResourceQuotaStatus { hard: Some(hard), used: Some(used) }
}

fn written(name: &str, amount: Quantity) -> ApiQuantity {
    if name.contains("memory") || name.contains("storage") && !name.starts_with("count/") {
        return quantity::from_bytes(amount.units());
    }
    ApiQuantity(amount.to_string())
}

/// The quota's status after charging `new`, or `None` if the quota limits none of those resources.
/// Errors use Kubernetes' messages. `enters` is true if the quota has not counted the object
/// before.
fn admit(
    quota: &ResourceQuota,
    known: Amounts,
    new: &Amounts,
    object: &Object,
    enters: bool,
) -> Result<Option<ResourceQuotaStatus>, String> {
    let hard = quota.spec.as_ref().and_then(|spec| spec.hard.clone()).unwrap_or_default();
    let name = quota.metadata.name.as_deref().unwrap_or_default();
    if let Ok(pod) = object.typed::<Pod>() {
        let missing = unspecified(&pod, &hard, enters);
        if !missing.is_empty() {
            return Err(format!("failed quota: {name}: must specify {}", missing.join("; ")));
        }
    }
    let counted: Vec<_> = new.iter().filter(|(resource, _)| hard.contains_key(*resource)).collect();
    if counted.is_empty() {
        return Ok(None);
    }
    let mut total = known;
    let (mut requested, mut used, mut limited) = (Vec::new(), Vec::new(), Vec::new());
    for (resource, amount) in counted {
        let before = total.get(resource).copied().unwrap_or_default();
        let after = before.plus(*amount);
        let limit = parsed(&hard[resource]);
        if after > limit && *amount > Quantity::default() {
            requested.push(format!("{resource}={}", written(resource, *amount).0));
            used.push(format!("{resource}={}", written(resource, before).0));
            limited.push(format!("{resource}={}", hard[resource].0));
        }
        total.insert(resource.clone(), after);
    }
    if !requested.is_empty() {
        return Err(format!(
            "exceeded quota: {name}, requested: {}, used: {}, limited: {}",
            requested.join(","),
            used.join(","),
            limited.join(",")
        ));
    }
    Ok(Some(status(quota, &total)))
}

/// The resources that the quota limits but that are specified neither at pod level nor by every
/// container. Init containers are checked only if `with_init`, because most of their resources are
/// immutable in an existing pod.
fn unspecified(object: &Pod, hard: &Quantities, with_init: bool) -> Vec<String> {
    let mut missing = Vec::new();
    for resource in hard.keys() {
        let (bound, name) = match resource.split_once('.') {
            Some(("limits", name)) => (Bound::Limits, name),
            Some(("requests", name)) => (Bound::Requests, name),
            _ => (Bound::Requests, resource.as_str()),
        };
        let pod_level = object.spec.as_ref().and_then(|spec| spec.resources.as_ref());
        if !matches!(name, "cpu" | "memory") || bound.get(pod_level, name).is_some() {
            continue;
        }
        let lacks =
            |container: &&Container| bound.get(container.resources.as_ref(), name).is_none();
        let containers = object.spec.iter().flat_map(|spec| {
            spec.containers
                .iter()
                .chain(spec.init_containers.iter().flatten().filter(|_| with_init))
        });
        let names: Vec<&str> =
            containers.filter(lacks).map(|container| container.name.as_str()).collect();
        if !names.is_empty() {
            missing.push(format!("{resource} for: {}", names.join(",")));
        }
    }
    missing
}
