//! Container environment variables: Service variables, `envFrom`, `env` with `valueFrom`, and
//! `$(NAME)` expansion in values, command and arguments. No I/O.

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::Metadata;
use k8s_openapi::api::core::v1::{
    ConfigMap, Container, EnvVarSource, Pod, ResourceFieldSelector, ResourceRequirements, Secret,
    ServicePort,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use quorate_assignments::SharedLookup;
use quorate_objects::pod::Bound;
use quorate_objects::quantity::{Quantity, parsed};
use quorate_objects::withheld;
use quorate_resources::NodeResources;
use quorate_resources::reservation::Reservations;
use quorate_runtime::HostInfo;

use super::budget::{Budget, BudgetError};

/// Bytes charged per variable in addition to its name and value.
const VARIABLE_OVERHEAD_BYTES: usize = 64;

/// A container's environment, by name.
pub type Variables = BTreeMap<String, String>;

/// Why a variable, or a reference to a field or an object, cannot be resolved.
#[derive(Debug, PartialEq, thiserror::Error)]
pub enum EnvError {
    #[error(transparent)]
    Budget(#[from] BudgetError),
    #[error("no key \"{key}\" in {kind} \"{name}\"")]
    NoKey { kind: &'static str, key: String, name: String },
    #[error(
        "env.valueFrom.fileKeyRef is not supported; use configMapKeyRef or \
         secretKeyRef, or read the file in the container's command"
    )]
    FileKeyRef,
    #[error("resourceFieldRef.containerName is required")]
    NoContainerName,
    #[error("resourceFieldRef: unknown resource \"{resource}\"")]
    UnknownResource { resource: String },
    #[error("the pod has no spec")]
    NoSpec,
    #[error("resourceFieldRef.containerName: the pod has no container \"{name}\"")]
    UnknownContainer { name: String },
    #[error("unknown field \"{path}\"")]
    UnknownField { path: String },
    #[error("{kind} \"{name}\" not found")]
    NotFound { kind: &'static str, name: String },
    #[error("{kind} \"{name}\" is not available: {reason}")]
    Withheld { kind: &'static str, name: String, reason: String },
}

#[derive(Debug, Clone, Default)]
pub struct NodeValues {
    pub node_name: String,
    pub host_ip: String,
    pub pod_ip: String,
    pub resources: NodeResources,
    /// Features that the node's container engine supports.
    pub host: HostInfo,
    pub disk: Arc<Reservations>,
}

/// Builds a container's environment: Service variables, then `envFrom`, then `env`. Later entries
/// override earlier ones.
///
/// # Errors
/// If a required reference cannot be resolved, or the variables exceed their size budget.
pub fn variables(
    pod: &Pod,
    container: &Container,
    lookup: &SharedLookup,
    node: &NodeValues,
) -> Result<Variables, EnvError> {
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    let mut all = BTreeMap::new();
    let links = pod.spec.as_ref().and_then(|s| s.enable_service_links).unwrap_or(true);
    service_variables(&mut all, namespace, links, lookup);
    let budget = Budget::environment();
    for source in container.env_from.iter().flatten() {
        let prefix = source.prefix.as_deref().unwrap_or_default();
        let mut add = |key: &str, value: &[u8]| -> Result<(), EnvError> {
            budget.charge(VARIABLE_OVERHEAD_BYTES + prefix.len() + key.len() + value.len())?;
            all.insert(format!("{prefix}{key}"), String::from_utf8_lossy(value).into_owned());
            Ok(())
        };
        if let Some(reference) = &source.config_map_ref {
            let found = config_map(lookup, namespace, &reference.name, reference.optional)?;
            found.data.iter().flatten().try_for_each(|(key, text)| add(key, text.as_bytes()))?;
        }
        if let Some(reference) = &source.secret_ref {
            let found = secret(lookup, namespace, &reference.name, reference.optional)?;
            found.data.iter().flatten().try_for_each(|(key, bytes)| add(key, &bytes.0))?;
        }
    }
    for variable in container.env.iter().flatten() {
        let literal = variable.value.as_deref().filter(|value| !value.is_empty());
        let value = match (literal, &variable.value_from) {
            (Some(value), _) => Some(expand(value, &all, &budget)?),
            (None, Some(source)) => {
                let value = from_source(pod, container, source, lookup, node)?;
                budget.charge(value.as_ref().map_or(0, String::len))?;
                value
            }
            (None, None) => Some(String::new()),
        };
        if let Some(value) = value {
            all.insert(variable.name.clone(), value);
        }
    }
    Ok(all)
}

/// Builds a container's environment from `old`, that of an earlier instance. Only the downward API,
/// such as the pod's IP, and the values that refer to it are resolved again.
///
/// # Errors
/// If a field cannot be resolved, or the variables exceed their size budget.
pub fn inherit(
    old: &Variables,
    pod: &Pod,
    container: &Container,
    lookup: &SharedLookup,
    node: &NodeValues,
) -> Result<Variables, EnvError> {
    let mut all = old.clone();
    let (budget, check_budget) = (Budget::environment(), Budget::environment());
    for variable in container.env.iter().flatten() {
        let before = old.get(&variable.name);
        let literal = variable.value.as_deref().filter(|value| !value.is_empty());
        let value = match (literal, &variable.value_from) {
            // A mismatch means that the text refers to a value that was overridden, or set later.
            (Some(text), _) if expand(text, old, &check_budget).ok().as_ref() == before => {
                Some(expand(text, &all, &budget)?)
            }
            (None, Some(it)) if it.field_ref.is_some() || it.resource_field_ref.is_some() => {
                let value = from_source(pod, container, it, lookup, node)?;
                budget.charge(value.as_ref().map_or(0, String::len))?;
                value
            }
            _ => before.cloned(),
        };
        all.extend(value.map(|value| (variable.name.clone(), value)));
    }
    Ok(all)
}

fn from_source(
    pod: &Pod,
    container: &Container,
    source: &EnvVarSource,
    lookup: &SharedLookup,
    node: &NodeValues,
) -> Result<Option<String>, EnvError> {
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    let require = |value: Option<String>, optional: Option<bool>, kind, name: &str, key: &str| {
        if value.is_none() && optional != Some(true) {
            return Err(EnvError::NoKey { kind, key: key.to_owned(), name: name.to_owned() });
        }
        Ok(value)
    };
    if let Some(reference) = &source.config_map_key_ref {
        let found = config_map(lookup, namespace, &reference.name, reference.optional)?;
        let value = found.data.as_ref().and_then(|data| data.get(&reference.key)).cloned();
        return require(value, reference.optional, "configmap", &reference.name, &reference.key);
    }
    if let Some(reference) = &source.secret_key_ref {
        let found = secret(lookup, namespace, &reference.name, reference.optional)?;
        let value = found.data.as_ref().and_then(|data| data.get(&reference.key));
        let value = value.map(|bytes| String::from_utf8_lossy(&bytes.0).into_owned());
        return require(value, reference.optional, "secret", &reference.name, &reference.key);
    }
    if let Some(reference) = &source.field_ref {
        return field(pod, &reference.field_path, node).map(Some);
    }
    if let Some(selector) = &source.resource_field_ref {
        return resource_field(selector, pod, Some(container.name.as_str()), node).map(Some);
    }
    if source.file_key_ref.is_some() {
        return Err(EnvError::FileKeyRef);
    }
    Ok(Some(String::new()))
}

/// Resolves a `resourceFieldRef`: a container's request or limit in units of the divisor, rounded
/// up. An unset limit falls back to the pod's limit, then to the node's allocatable.
/// `own_container` is used if the selector names no container.
///
/// # Errors
/// If there is no such container or resource.
pub fn resource_field(
    selector: &ResourceFieldSelector,
    pod: &Pod,
    own_container: Option<&str>,
    node: &NodeValues,
) -> Result<String, EnvError> {
    let name = selector.container_name.as_deref().filter(|name| !name.is_empty());
    let name = name.or(own_container).ok_or(EnvError::NoContainerName)?;
    let resources = resources_of(pod, name)?;
    let unknown = || EnvError::UnknownResource { resource: selector.resource.clone() };
    let (bound, resource) = selector.resource.split_once('.').ok_or_else(unknown)?;
    let allocatable = node.resources.allocatable;
    let allocatable = match resource {
        "cpu" => Quantity::from_millis(allocatable.cpu_millis),
        "memory" => Quantity::from_units(allocatable.memory_bytes),
        "ephemeral-storage" => Quantity::from_units(allocatable.ephemeral_bytes),
        _ if resource.starts_with("hugepages-") => Quantity::default(),
        _ => return Err(unknown()),
    };
    let positive = |amount: &Quantity| *amount > Quantity::default();
    let amount = match bound {
        "requests" => Bound::Requests.get(resources, resource).unwrap_or_default(),
        "limits" => {
            let of_pod = pod.spec.as_ref().and_then(|spec| spec.resources.as_ref());
            let limits = [resources, of_pod].map(|one| Bound::Limits.get(one, resource));
            limits.into_iter().flatten().find(positive).unwrap_or(allocatable)
        }
        _ => return Err(unknown()),
    };
    let divisor = selector.divisor.as_ref().map(parsed).filter(positive);
    let divisor = divisor.unwrap_or_else(|| Quantity::from_units(1));
    let count = |amount: Quantity| {
        (if resource == "cpu" { amount.millis() } else { amount.units() }).unsigned_abs()
    };
    Ok(count(amount).div_ceil(count(divisor)).to_string())
}

fn resources_of<'a>(
    pod: &'a Pod,
    name: &str,
) -> Result<Option<&'a ResourceRequirements>, EnvError> {
    let spec = pod.spec.as_ref().ok_or(EnvError::NoSpec)?;
    let mut containers = spec.containers.iter().chain(spec.init_containers.iter().flatten());
    match containers.find(|container| container.name == name) {
        Some(container) => Ok(container.resources.as_ref()),
        None if spec.ephemeral_containers.iter().flatten().any(|one| one.name == name) => Ok(None),
        None => Err(EnvError::UnknownContainer { name: name.to_owned() }),
    }
}

/// Resolves a downward API `fieldRef` path against the pod.
///
/// # Errors
/// If there is no such field.
pub fn field(pod: &Pod, path: &str, node: &NodeValues) -> Result<String, EnvError> {
    let meta = &pod.metadata;
    if let Some((map, key)) = path.strip_suffix("']").and_then(|p| p.split_once("['")) {
        let values = match map {
            "metadata.labels" => &meta.labels,
            "metadata.annotations" => &meta.annotations,
            _ => return Err(EnvError::UnknownField { path: path.to_owned() }),
        };
        return Ok(values.as_ref().and_then(|m| m.get(key)).cloned().unwrap_or_default());
    }
    let lines = |values: &Option<BTreeMap<String, String>>| {
        let lines = values.iter().flatten().map(|(k, v)| format!("{k}={v:?}"));
        lines.collect::<Vec<_>>().join("\n")
    };
    let text = |value: &Option<String>| value.clone().unwrap_or_default();
    Ok(match path {
        "metadata.name" => text(&meta.name),
        "metadata.namespace" => text(&meta.namespace),
        "metadata.uid" => text(&meta.uid),
        "metadata.labels" => lines(&meta.labels),
        "metadata.annotations" => lines(&meta.annotations),
        "spec.nodeName" => node.node_name.clone(),
        "spec.serviceAccountName" => pod
            .spec
            .as_ref()
            .and_then(|s| s.service_account_name.clone())
            .unwrap_or_else(|| "default".into()),
        "status.hostIP" | "status.hostIPs" => node.host_ip.clone(),
        "status.podIP" | "status.podIPs" => node.pod_ip.clone(),
        _ => return Err(EnvError::UnknownField { path: path.to_owned() }),
    })
}

/// A ConfigMap; an empty one if it is optional and missing.
pub(super) fn config_map(
    lookup: &SharedLookup,
    namespace: &str,
    name: &str,
    optional: Option<bool>,
) -> Result<Arc<ConfigMap>, EnvError> {
    available("configmap", name, lookup.config_map(namespace, name), optional)
}

/// A Secret; an empty one if it is optional and missing.
pub(super) fn secret(
    lookup: &SharedLookup,
    namespace: &str,
    name: &str,
    optional: Option<bool>,
) -> Result<Arc<Secret>, EnvError> {
    available("secret", name, lookup.secret(namespace, name), optional)
}

fn available<T: Default + Metadata<Ty = ObjectMeta>>(
    kind: &'static str,
    name: &str,
    found: Option<Arc<T>>,
    optional: Option<bool>,
) -> Result<Arc<T>, EnvError> {
    let found = found.or_else(|| (optional == Some(true)).then(Arc::default));
    let found = found.ok_or_else(|| EnvError::NotFound { kind, name: name.to_owned() })?;
    match withheld::reason(T::metadata(&found)) {
        Some(reason) => Err(EnvError::Withheld { kind, name: name.into(), reason: reason.into() }),
        None => Ok(found),
    }
}

/// FOO_SERVICE_HOST, FOO_SERVICE_PORT, FOO_SERVICE_PORT_NAME for named ports, and link variables.
fn service_variables(
    all: &mut BTreeMap<String, String>,
    namespace: &str,
    links: bool,
    lookup: &SharedLookup,
) {
    // Every pod gets the variables of the `kubernetes` Service, which in-cluster clients expect.
    let mut services = lookup.services("default");
    services.retain(|s| s.metadata.name.as_deref() == Some("kubernetes"));
    if links {
        services.extend(lookup.services(namespace));
    }
    for service in services {
        let Some(spec) = service.spec.as_ref() else { continue };
        let address = spec.cluster_ip.as_deref().filter(|a| !a.is_empty() && *a != "None");
        let (Some(address), Some(name)) = (address, service.metadata.name.as_deref()) else {
            continue;
        };
        let word = |text: &str| text.to_uppercase().replace(['-', '.'], "_");
        let prefix = word(name);
        all.insert(format!("{prefix}_SERVICE_HOST"), address.to_owned());
        for (index, port) in spec.ports.iter().flatten().enumerate() {
            let number = port.port.to_string();
            if index == 0 {
                all.insert(format!("{prefix}_SERVICE_PORT"), number.clone());
                all.insert(format!("{prefix}_PORT"), port_url(address, port));
            }
            link_variables(all, &prefix, address, port);
            if let Some(port_name) = port.name.as_deref().filter(|n| !n.is_empty()) {
                all.insert(format!("{prefix}_SERVICE_PORT_{}", word(port_name)), number);
            }
        }
    }
}

fn protocol(port: &ServicePort) -> &str {
    port.protocol.as_deref().filter(|protocol| !protocol.is_empty()).unwrap_or("TCP")
}

fn port_url(address: &str, port: &ServicePort) -> String {
    format!("{}://{address}:{}", protocol(port).to_lowercase(), port.port)
}

/// The variables of Docker's container links: FOO_PORT_80_TCP, and its _PROTO, _PORT and _ADDR.
fn link_variables(
    all: &mut BTreeMap<String, String>,
    prefix: &str,
    address: &str,
    port: &ServicePort,
) {
    let name = format!("{prefix}_PORT_{}_{}", port.port, protocol(port));
    all.insert(format!("{name}_PROTO"), protocol(port).to_lowercase());
    all.insert(format!("{name}_PORT"), port.port.to_string());
    all.insert(format!("{name}_ADDR"), address.to_owned());
    all.insert(name, port_url(address, port));
}

/// Expands `$(NAME)` references. `$$` is a literal dollar sign, and unknown names are left
/// unchanged.
///
/// # Errors
/// If the result exceeds the budget.
pub(super) fn expand(
    text: &str,
    variables: &BTreeMap<String, String>,
    budget: &Budget,
) -> Result<String, EnvError> {
    let mut result = String::new();
    let mut push = |part: &str| budget.charge(part.len()).map(|()| result.push_str(part));
    // Without this, each unclosed `$(` would search the rest of the text.
    let unclosed = text.len() - text.rfind(')').unwrap_or(0);
    let mut rest = text;
    while let Some((before, tail)) = rest.split_once('$') {
        push(before)?;
        let inner = tail.strip_prefix('(').filter(|inner| inner.len() >= unclosed);
        if let Some((name, after)) = inner.and_then(|inner| inner.split_once(')')) {
            match variables.get(name) {
                Some(value) => push(value)?,
                None => push(&format!("$({name})"))?,
            }
            rest = after;
        } else {
            push("$")?;
            rest = tail.strip_prefix('$').unwrap_or(tail);
        }
    }
    push(rest)?;
    Ok(result)
}

#[cfg(test)]
#[path = "env_test.rs"]
mod tests;
