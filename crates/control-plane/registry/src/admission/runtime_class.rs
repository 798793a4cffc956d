//! RuntimeClass admission: refuses a pod whose class does not exist, and merges the class's
//! handler, overhead and scheduling constraints into the pod.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Affinity, NodeSelector, NodeSelectorTerm};
use k8s_openapi::api::node::v1::RuntimeClass;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity as ApiQuantity;
use quorate_objects::quantity::{Quantity, parsed};
use quorate_objects::{kinds, runtime_handler};
use serde_json::{Map, Value, json};

use super::request::{AdmissionRequest, Operation};
use crate::cache::Cache;
use crate::error::RegistryError;

/// Applies a new pod's RuntimeClass. It is idempotent, and leaves fields of the wrong type for
/// validation to report.
///
/// # Errors
/// [`RegistryError::Forbidden`] if the class does not exist or the pod conflicts with it.
pub(crate) fn mutate(
    cache: &Cache,
    request: &AdmissionRequest<'_>,
    object: &mut Value,
) -> Result<(), RegistryError> {
    if *request.kind != kinds::POD || request.operation != Operation::Create {
        return Ok(());
    }
    let class = object["spec"]["runtimeClassName"].as_str().filter(|name| !name.is_empty());
    let Some(class) = class else { return Ok(()) };
    let merged = match cache.get(&kinds::RUNTIME_CLASS, "", class) {
        Some(found) => merge(&mut object["spec"], &*found.typed::<RuntimeClass>()?),
        None => Err(format!("pod rejected: RuntimeClass \"{class}\" not found")),
    };
    merged.map_err(|problem| {
        let metadata = &object["metadata"];
        let name = metadata["name"].as_str().or(metadata["generateName"].as_str());
        let name = name.unwrap_or_default();
        RegistryError::Forbidden(format!("pods \"{name}\" is forbidden: {problem}"))
    })
}

/// Merges the class into a pod's `spec`, which must be a JSON object.
fn merge(spec: &mut Value, class: &RuntimeClass) -> Result<(), String> {
    let fixed = class.overhead.as_ref().and_then(|overhead| overhead.pod_fixed.as_ref());
    merge_overhead(spec, fixed)?;
    let scheduling = class.scheduling.clone().unwrap_or_default();
    let wanted = scheduling.node_selector.unwrap_or_default();
    require_handler(spec, &class.handler);
    if spec["nodeSelector"].is_null() && !wanted.is_empty() {
        spec["nodeSelector"] = json!({});
    }
    if let Some(selector) = spec.get_mut("nodeSelector").and_then(Value::as_object_mut) {
        merge_selector(selector, wanted, &class.handler)?;
    }
    for toleration in scheduling.tolerations.iter().flatten() {
        if spec["tolerations"].is_null() {
            spec["tolerations"] = json!([]);
        }
        let toleration = json!(toleration);
        if let Some(list) = spec["tolerations"].as_array_mut()
            && !list.contains(&toleration)
        {
            list.push(toleration);
        }
    }
    Ok(())
}

/// Narrows the pod's required node affinity to the nodes that have the handler.
fn require_handler(spec: &mut Value, handler: &str) {
    let Ok(given) = serde_json::from_value::<Option<Affinity>>(spec["affinity"].clone()) else {
        return;
    };
    let mut affinity = given.unwrap_or_default();
    let wanted = runtime_handler::requirement(handler);
    let only =
        NodeSelectorTerm { match_expressions: Some(vec![wanted.clone()]), match_fields: None };
    let node = affinity.node_affinity.get_or_insert_default();
    let required = node
        .required_during_scheduling_ignored_during_execution
        .get_or_insert_with(|| NodeSelector { node_selector_terms: vec![only] });
    for term in &mut required.node_selector_terms {
        // An empty term matches no node, so adding to it would widen the choice.
        let is_empty = term.match_expressions.iter().chain(&term.match_fields).all(Vec::is_empty);
        if !is_empty && !term.match_expressions.iter().flatten().any(|one| *one == wanted) {
            term.match_expressions.get_or_insert_default().push(wanted.clone());
        }
    }
    spec["affinity"] = json!(affinity);
}

fn merge_overhead(
    spec: &mut Value,
    fixed: Option<&BTreeMap<String, ApiQuantity>>,
) -> Result<(), String> {
    let given = spec["overhead"].as_object().filter(|given| !given.is_empty());
    let Some(fixed) = fixed else {
        let text = "pod rejected: Pod Overhead set without corresponding RuntimeClass defined \
                    Overhead";
        return if given.is_some() { Err(text.to_owned()) } else { Ok(()) };
    };
    let same = |(name, value): (&String, &Value)| {
        let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        Quantity::parse(&text).is_ok_and(|amount| fixed.get(name).map(parsed) == Some(amount))
    };
    if given.is_some_and(|given| given.len() != fixed.len() || !given.iter().all(same)) {
        let text = "pod rejected: Pod's Overhead doesn't match RuntimeClass's defined Overhead";
        return Err(text.to_owned());
    }
    spec["overhead"] = json!(fixed);
    Ok(())
}

fn merge_selector(
    selector: &mut Map<String, Value>,
    wanted: BTreeMap<String, String>,
    handler: &str,
) -> Result<(), String> {
    for (key, value) in wanted {
        if let Some(given) = selector.get(&key).and_then(Value::as_str)
            && given != value
        {
            return Err(format!(
                "conflict: runtimeClass.scheduling.nodeSelector[{key}] = {value}; \
                 pod.spec.nodeSelector[{key}] = {given}"
            ));
        }
        selector.insert(key, value.into());
    }
    let other = |key: &&String| runtime_handler::of_label(key).is_some_and(|one| one != handler);
    match selector.keys().find(other) {
        Some(key) => Err(format!(
            "conflict: runtimeClass.handler = {handler}; remove {key} from the nodeSelector"
        )),
        None => Ok(()),
    }
}

#[cfg(test)]
#[path = "runtime_class_test.rs"]
mod tests;
