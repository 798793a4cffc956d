//! Built-in admission control: defaults or rejects a new object according to ServiceAccounts,
//! PriorityClasses, StorageClasses, IngressClasses and LimitRanges, and warns about settings that
//! have no effect. ResourceQuotas are in `quota.rs`.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{
    Container, LimitRange, LimitRangeItem, PersistentVolumeClaim, Pod, PodSpec, ServiceAccount,
};
use k8s_openapi::api::scheduling::v1::PriorityClass;
use k8s_openapi::api::storage::v1::StorageClass;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity as ApiQuantity;
use quorate_objects::quantity::{Quantity, parsed};
use quorate_objects::{Defaulted, Kind, Typed, fields, kinds, pod, storage};
use serde_json::{Value, json};

use super::{network, token_volume, volumes};
use crate::cache::Cache;
use crate::error::RegistryError;
use crate::object::Object;
use crate::options::Subresource;
use crate::warnings::Warnings;

type Quantities = BTreeMap<String, ApiQuantity>;

/// The ServiceAccount of pods that do not specify one.
pub const DEFAULT_SERVICE_ACCOUNT: &str = "default";

/// PriorityClasses that resolve even if their objects do not exist. The values are Kubernetes'.
const SYSTEM_CLASSES: [(&str, i32); 2] =
    [("system-cluster-critical", 2_000_000_000), ("system-node-critical", 2_000_001_000)];

/// The preemption policy of a PriorityClass that specifies none.
const DEFAULT_PREEMPTION_POLICY: &str = "PreemptLowerPriority";

/// Applies the built-in admission rules, reading other objects from the cache.
pub(crate) struct Admitter<'a> {
    pub cache: &'a Cache,
}

impl Admitter<'_> {
    /// Applies ServiceAccount and priority admission to a new pod. They change every pod, so they
    /// edit both of its forms, and neither has to be derived from the other again. Idempotent.
    pub(crate) fn admit_pod(&self, kind: &Kind, new: &mut Defaulted) -> Result<(), RegistryError> {
        if *kind != kinds::POD {
            return Ok(());
        }
        let decoded = new.decoded.as_mut().and_then(Arc::get_mut);
        let Some(pod) = decoded.and_then(|decoded| decoded.downcast_mut::<Pod>()) else {
            return Err(RegistryError::Internal("a new pod is not decoded".into()));
        };
        // Validation rejects a pod without a spec.
        let Some(spec) = &mut pod.spec else { return Ok(()) };
        self.service_account(&mut new.value, spec)?;
        self.priority(&mut new.value, spec)
    }

    /// Whether [`Self::mutate`] has nothing to change.
    pub(crate) fn is_admitted(&self, kind: &'static Kind, value: &Value) -> bool {
        let filled = [&kinds::INGRESS, &kinds::PERSISTENT_VOLUME_CLAIM, &kinds::PERSISTENT_VOLUME];
        if *kind == kinds::POD {
            return self.ranges(value).is_empty();
        }
        !filled.contains(&kind)
    }

    /// Applies the other built-in mutations to a new object, after [`Self::admit_pod`] and before
    /// validation. Idempotent.
    pub(crate) fn mutate(
        &self,
        kind: &'static Kind,
        value: &mut Value,
    ) -> Result<(), RegistryError> {
        // Validation rejects a spec that is not an object.
        if !value["spec"].is_object() {
            return Ok(());
        }
        if *kind == kinds::POD {
            self.default_resources(value)?;
        } else if *kind == kinds::PERSISTENT_VOLUME_CLAIM {
            self.storage_class(value);
            protect(value, storage::CLAIM_PROTECTION);
        } else if *kind == kinds::PERSISTENT_VOLUME {
            protect(value, storage::VOLUME_PROTECTION);
        } else if *kind == kinds::INGRESS {
            network::set_ingress_class(self.cache, value);
        }
        Ok(())
    }

    /// Checks an object against the LimitRanges of its namespace, after all mutations. An update is
    /// checked only if it resizes the object, so that one that predates a range stays editable.
    pub(crate) fn validate(
        &self,
        kind: &'static Kind,
        subresource: Subresource,
        old: Option<&Value>,
        value: &Value,
    ) -> Result<(), RegistryError> {
        let size = |claim: &Value| {
            Quantity::parse(claim["spec"]["resources"]["requests"]["storage"].as_str()?).ok()
        };
        if !value["spec"].is_object() {
            Ok(())
        } else if *kind == kinds::POD && (old.is_none() || subresource == Subresource::Resize) {
            self.limit_pod(value)
        } else if *kind == kinds::PERSISTENT_VOLUME_CLAIM
            && old.is_none_or(|old| size(old) != size(value))
        {
            self.limit_claim(value)?;
            let error = old.and_then(|old| volumes::expansion_error(self.cache, old, value));
            refuse(kind, value, error.as_slice())
        } else {
            Ok(())
        }
    }

    /// Adds the warnings for an object that a client has created or updated. `parsed` is its
    /// JSON, if the caller still has it.
    pub(crate) fn warn(&self, object: &Object, parsed: Option<&Value>, warnings: &Warnings) {
        if !warnings.is_collecting() {
            return;
        }
        if fields::is_covered(object.kind) {
            let value = parsed.map_or_else(|| Cow::Owned(object.value()), Cow::Borrowed);
            for text in fields::warnings(object.kind, &value) {
                warnings.add(&text);
            }
        }
        if let Some(schema) = object.kind.structure() {
            for text in quorate_objects::cel::unenforced_rules(&schema, &object.value()) {
                warnings.add(&text);
            }
        }
        if *object.kind == kinds::CUSTOM_RESOURCE_DEFINITION {
            for text in quorate_objects::cel::definition_warnings(&object.value()) {
                warnings.add(&text);
            }
        }
        if let Some(text) = super::no_effect::warning(object) {
            warnings.add(&text);
        }
        network::warn(self.cache, object, warnings);
        volumes::warn(self.cache, object, warnings);
    }

    fn service_account(&self, value: &mut Value, spec: &mut PodSpec) -> Result<(), RegistryError> {
        // Defaulting has already resolved the deprecated alias, `serviceAccount`.
        let named = spec.service_account_name.as_deref().filter(|name| !name.is_empty());
        let account = named.unwrap_or(DEFAULT_SERVICE_ACCOUNT).to_owned();
        set(value, "serviceAccountName", &mut spec.service_account_name, account.clone());
        set(value, "serviceAccount", &mut spec.service_account, account.clone());
        let namespace = value["metadata"]["namespace"].as_str().unwrap_or_default().to_owned();
        // The default ServiceAccount may be missing: it is created shortly after its namespace.
        let found = self.cache.get(&kinds::SERVICE_ACCOUNT, &namespace, &account);
        let found = found.and_then(|object| object.typed::<ServiceAccount>().ok());
        if let Some(found) = &found {
            inherit(value, spec, found);
        }
        if account == DEFAULT_SERVICE_ACCOUNT || found.is_some() {
            token_volume::add(value, spec);
            return Ok(());
        }
        Err(forbidden(
            &kinds::POD,
            value,
            &format!(
                "error looking up service account {namespace}/{account}: serviceaccount \"{account}\" \
             not found"
            ),
        ))
    }

    /// Sets a pod's priority from its PriorityClass. If pods could set their own, any user could
    /// preempt everyone else's pods.
    fn priority(&self, value: &mut Value, spec: &mut PodSpec) -> Result<(), RegistryError> {
        let classes = || self.cache.list(&kinds::PRIORITY_CLASS, None);
        let typed = |object: &Object| object.typed::<PriorityClass>().ok();
        let name = spec.priority_class_name.as_deref().filter(|name| !name.is_empty());
        let system = SYSTEM_CLASSES.iter().find(|(class, _)| name == Some(class));
        let class = match (system, name) {
            (Some(_), _) => None,
            (None, Some(name)) => {
                let found = self.cache.get(&kinds::PRIORITY_CLASS, "", name);
                let Some(class) = found.and_then(|object| typed(&object)) else {
                    let text = format!("no PriorityClass with name {name} was found");
                    return Err(forbidden(&kinds::POD, value, &text));
                };
                Some(class)
            }
            (None, None) => classes()
                .iter()
                .filter_map(|object| typed(object))
                .filter(|class| class.global_default == Some(true))
                // With several global defaults the lowest value wins, as in Kubernetes.
                .min_by_key(|class| class.value),
        };
        let mut priority = system.map_or(0, |(_, priority)| *priority);
        let mut policy = DEFAULT_PREEMPTION_POLICY;
        if let Some(class) = &class {
            let name = class.metadata.name.clone().unwrap_or_default();
            set(value, "priorityClassName", &mut spec.priority_class_name, name);
            priority = class.value.unwrap_or_default();
            policy = class.preemption_policy.as_deref().unwrap_or(DEFAULT_PREEMPTION_POLICY);
        }
        spec.priority = Some(priority);
        spec.preemption_policy = Some(policy.to_owned());
        computed(value, "priority", "integer value of priority", priority.into())?;
        computed(value, "preemptionPolicy", "string value of PreemptionPolicy", policy.into())
    }

    /// Assigns the default StorageClass, if any, to a PVC without `storageClassName`. An explicit
    /// `""` is kept.
    fn storage_class(&self, value: &mut Value) {
        let spec = &mut value["spec"];
        if !spec["storageClassName"].is_null() {
            return;
        }
        let classes = self.cache.list(&kinds::STORAGE_CLASS, None);
        let classes: Vec<_> =
            classes.iter().filter_map(|class| class.typed::<StorageClass>().ok()).collect();
        if let Some(name) = storage::default_class(classes.iter().map(AsRef::as_ref)) {
            spec["storageClassName"] = name.into();
        }
    }

    fn ranges(&self, value: &Value) -> Vec<LimitRangeItem> {
        let namespace = value["metadata"]["namespace"].as_str().unwrap_or_default();
        let ranges = self.cache.list(&kinds::LIMIT_RANGE, Some(namespace));
        let typed = ranges.iter().filter_map(|range| range.typed::<LimitRange>().ok());
        typed.flat_map(|range| range.spec.clone().unwrap_or_default().limits).collect()
    }

    fn default_resources(&self, value: &mut Value) -> Result<(), RegistryError> {
        let items = self.ranges(value);
        if items.is_empty() {
            return Ok(());
        }
        let Ok(mut pod) = Pod::from_value(value) else { return Ok(()) };
        set_defaults(&mut pod, &items);
        *value = pod.to_value().map_err(|error| RegistryError::Internal(error.to_string()))?;
        Ok(())
    }

    fn limit_pod(&self, value: &Value) -> Result<(), RegistryError> {
        let items = self.ranges(value);
        if items.is_empty() {
            return Ok(());
        }
        let Ok(pod) = Pod::from_value(value) else { return Ok(()) };
        refuse(&kinds::POD, value, &pod_errors(&pod, &items))
    }

    fn limit_claim(&self, value: &Value) -> Result<(), RegistryError> {
        let items = self.ranges(value);
        let Ok(claim) = PersistentVolumeClaim::from_value(value) else { return Ok(()) };
        let resources = claim.spec.and_then(|spec| spec.resources);
        let requests = resources.and_then(|resources| resources.requests).unwrap_or_default();
        let items = items.iter().filter(|item| item.type_ == "PersistentVolumeClaim");
        let errors: Vec<String> =
            items.flat_map(|item| bounds(item, &requests, &requests)).collect();
        refuse(&kinds::PERSISTENT_VOLUME_CLAIM, value, &errors)
    }
}

/// Copies the ServiceAccount's token automount setting and image pull secrets to a pod that does
/// not set its own.
fn inherit(value: &mut Value, spec: &mut PodSpec, account: &ServiceAccount) {
    let automount = &mut spec.automount_service_account_token;
    if account.automount_service_account_token == Some(false) && automount.is_none() {
        set(value, "automountServiceAccountToken", automount, false);
    }
    let secrets = account.image_pull_secrets.as_deref().unwrap_or_default();
    if spec.image_pull_secrets.as_ref().is_none_or(Vec::is_empty) && !secrets.is_empty() {
        value["spec"]["imagePullSecrets"] =
            secrets.iter().map(|secret| json!({"name": secret.name})).collect();
        spec.image_pull_secrets = Some(secrets.to_vec());
    }
}

/// Sets a field of a pod's spec in the JSON and in the `decoded` pod.
fn set<T: Clone + Into<Value>>(pod: &mut Value, field: &str, decoded: &mut Option<T>, new: T) {
    pod["spec"][field] = new.clone().into();
    *decoded = Some(new);
}

/// Adds a protection finalizer, which the controller removes once the object is no longer in use.
fn protect(value: &mut Value, finalizer: &str) {
    let Some(metadata) = value["metadata"].as_object_mut() else { return };
    let list = metadata.entry("finalizers").or_insert_with(|| Value::Array(Vec::new()));
    if let Some(list) = list.as_array_mut()
        && !list.iter().any(|known| known == finalizer)
    {
        list.push(finalizer.into());
    }
}

fn forbidden(kind: &Kind, value: &Value, message: &str) -> RegistryError {
    let metadata = &value["metadata"];
    let name = metadata["name"].as_str().unwrap_or_default();
    RegistryError::Forbidden(format!("{} \"{name}\" is forbidden: {message}", kind.resource()))
}

/// Sets a computed field of a pod's spec, and rejects a pod that specifies a different value.
/// `what` describes the field in Kubernetes' error message.
fn computed(
    value: &mut Value,
    field: &str,
    what: &str,
    computed: Value,
) -> Result<(), RegistryError> {
    let given = &value["spec"][field];
    if !given.is_null() && *given != computed {
        let shown = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        let (given, computed) = (shown(given), shown(&computed));
        let text = format!(
            "the {what} ({given}) must not be provided in pod spec; priority admission \
             controller computed {computed} from the given PriorityClass name"
        );
        return Err(forbidden(&kinds::POD, value, &text));
    }
    value["spec"][field] = computed;
    Ok(())
}

fn refuse(kind: &Kind, value: &Value, errors: &[String]) -> Result<(), RegistryError> {
    match errors {
        [] => Ok(()),
        [one] => Err(forbidden(kind, value, one)),
        many => Err(forbidden(kind, value, &format!("[{}]", many.join(", ")))),
    }
}

/// Applies the LimitRanges' default requests and limits to containers, and recomputes the pod's QoS
/// class.
fn set_defaults(pod: &mut Pod, items: &[LimitRangeItem]) {
    let Some(spec) = &mut pod.spec else { return };
    let init = spec.init_containers.iter_mut().flatten();
    for container in spec.containers.iter_mut().chain(init) {
        for item in items.iter().filter(|item| item.type_ == "Container") {
            let resources = container.resources.get_or_insert_default();
            for (map, from) in [
                (&mut resources.limits, &item.default),
                (&mut resources.requests, &item.default_request),
            ] {
                for (name, quantity) in from.iter().flatten() {
                    let map = map.get_or_insert_default();
                    map.entry(name.clone()).or_insert_with(|| quantity.clone());
                }
            }
        }
    }
    let class = pod::qos_class(spec).to_owned();
    pod.status.get_or_insert_default().qos_class = Some(class);
}

fn pod_errors(pod: &Pod, items: &[LimitRangeItem]) -> Vec<String> {
    let Some(spec) = &pod.spec else { return Vec::new() };
    let all = || spec.containers.iter().chain(spec.init_containers.iter().flatten());
    let mut errors = Vec::new();
    for item in items {
        match item.type_.as_str() {
            "Container" => {
                for container in all() {
                    let (requests, limits) = resources(container);
                    errors.extend(bounds(item, &requests, &limits));
                }
            }
            "Pod" => {
                let requests = pod_totals(spec, pod::Bound::Requests);
                let limits = pod_totals(spec, pod::Bound::Limits);
                errors.extend(bounds(item, &requests, &limits));
            }
            _ => {}
        }
    }
    errors
}

fn resources(container: &Container) -> (Quantities, Quantities) {
    let resources = container.resources.clone().unwrap_or_default();
    (resources.requests.unwrap_or_default(), resources.limits.unwrap_or_default())
}

fn pod_totals(spec: &PodSpec, bound: pod::Bound) -> Quantities {
    let totals = pod::totals(spec, bound).into_iter();
    totals.map(|(name, amount)| (name, ApiQuantity(amount.to_string()))).collect()
}

/// The violations of a LimitRange item, with Kubernetes' messages.
fn bounds(item: &LimitRangeItem, requests: &Quantities, limits: &Quantities) -> Vec<String> {
    let kind = item.type_.as_str();
    // For a PVC, the maximum applies to the request.
    let ceiling = if kind == "PersistentVolumeClaim" { requests } else { limits };
    let mut errors = Vec::new();
    for (name, min) in item.min.iter().flatten() {
        match requests.get(name).or_else(|| limits.get(name)) {
            None => errors.push(format!(
                "minimum {name} usage per {kind} is {}.  No request is specified",
                min.0
            )),
            Some(request) if parsed(request) < parsed(min) => errors.push(format!(
                "minimum {name} usage per {kind} is {}, but request is {}",
                min.0, request.0
            )),
            Some(_) => {}
        }
    }
    for (name, max) in item.max.iter().flatten() {
        match ceiling.get(name) {
            None => errors.push(format!(
                "maximum {name} usage per {kind} is {}.  No limit is specified",
                max.0
            )),
            Some(limit) if parsed(limit) > parsed(max) => errors.push(format!(
                "maximum {name} usage per {kind} is {}, but limit is {}",
                max.0, limit.0
            )),
            Some(_) => {}
        }
    }
    for (name, ratio) in item.max_limit_request_ratio.iter().flatten() {
        let (Some(limit), Some(request)) = (limits.get(name), requests.get(name)) else {
            let text = "No limit is specified or request is 0";
            errors.push(format!(
                "{name} max limit to request ratio per {kind} is {}.  {text}",
                ratio.0
            ));
            continue;
        };
        let (limit, request) = (parsed(limit).millis(), parsed(request).millis());
        let allowed = parsed(ratio).millis();
        // limit / request > ratio, without a division.
        if i128::from(limit) * 1000 > i128::from(request) * i128::from(allowed) {
            let (limit, request) = (&limits[name].0, &requests[name].0);
            errors.push(format!(
                "{name} max limit to request ratio per {kind} is {}, but provided limit is \
                 {limit} and request is {request}",
                ratio.0
            ));
        }
    }
    errors
}
