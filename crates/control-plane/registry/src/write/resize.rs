//! The `resize` subresource of pods, which changes the CPU and memory of their containers.

use k8s_openapi::api::core::v1::{Container, Node, Pod, PodSpec};
use quorate_objects::pod::{self, Bound};
use quorate_objects::{FieldError, Invalid, Typed, kinds, quantity, semantic};
use serde_json::Value;

use super::prepare::set_or_remove;
use crate::cache::Cache;
use crate::error::RegistryError;

const RESIZABLE: [&str; 2] = ["cpu", "memory"];

fn invalid(pod: &Value, errors: Vec<FieldError>) -> RegistryError {
    Invalid::new(&kinds::POD, pod["metadata"]["name"].as_str().unwrap_or_default(), errors).into()
}

fn decode(pod: &Value) -> Result<Pod, RegistryError> {
    Pod::from_value(pod).map_err(|error| RegistryError::BadRequest(error.to_string()))
}

/// `old` with the containers' resources and resize policies of `new`.
pub(super) fn merge(new: &Value, old: &Value) -> Result<Value, RegistryError> {
    let mut merged = old.clone();
    for list in ["containers", "initContainers"] {
        let given = new["spec"][list].as_array().map(Vec::as_slice).unwrap_or_default();
        let stored = merged["spec"].get_mut(list).and_then(Value::as_array_mut);
        let stored = stored.map(Vec::as_mut_slice).unwrap_or_default();
        if !given.iter().map(|one| &one["name"]).eq(stored.iter().map(|one| &one["name"])) {
            let text = "containers may not be added, removed, renamed or reordered on resize";
            return Err(invalid(old, vec![FieldError::forbidden(format!("spec.{list}"), text)]));
        }
        for (stored, given) in stored.iter_mut().zip(given) {
            for field in ["resources", "resizePolicy"] {
                set_or_remove(stored, field, given.get(field).cloned());
            }
        }
    }
    // Copy pod-level resources, so that `validate` rejects them instead of their being silently
    // dropped.
    if let Some(resources) = new["spec"].get("resources") {
        merged["spec"]["resources"] = resources.clone();
    }
    Ok(merged)
}

/// Checks the rules of a resize. `new` is the defaulted result of [`merge`].
pub(super) fn validate(new: &Value, old: &Value) -> Result<(), RegistryError> {
    let mut stored = decode(old)?;
    stored.set_defaults();
    let errors =
        spec_errors(&decode(new)?.spec.unwrap_or_default(), &stored.spec.unwrap_or_default());
    if errors.is_empty() { Ok(()) } else { Err(invalid(old, errors)) }
}

fn spec_errors(new: &PodSpec, old: &PodSpec) -> Vec<FieldError> {
    if pod::has_pod_level_resources(new) || pod::has_pod_level_resources(old) {
        let text = "pods with pod-level resources cannot be resized; replace the pod instead";
        return vec![FieldError::forbidden("spec.resources", text)];
    }
    let mut errors = Vec::new();
    let (class, before) = (pod::qos_class(new), pod::qos_class(old));
    if class != before {
        let text = format!("Pod QOS Class may not change as a result of resizing; it is {before}");
        errors.push(FieldError::invalid("spec", class, text));
    }
    for (index, (new, old)) in new.containers.iter().zip(&old.containers).enumerate() {
        check_container(new, old, &format!("spec.containers[{index}]"), &mut errors);
    }
    let init = new.init_containers.iter().flatten().zip(old.init_containers.iter().flatten());
    for (index, (new, old)) in init.enumerate() {
        let path = format!("spec.initContainers[{index}]");
        if pod::is_sidecar(old) {
            check_container(new, old, &path, &mut errors);
        } else if !semantic::same(new, old) {
            let text = "resources for non-sidecar init containers are immutable \
                (InPlacePodVerticalScalingInitContainers is not supported); replace the pod";
            errors.push(FieldError::forbidden(path, text));
        }
    }
    errors
}

fn check_container(new: &Container, old: &Container, path: &str, errors: &mut Vec<FieldError>) {
    for (bound, field) in [(Bound::Requests, "requests"), (Bound::Limits, "limits")] {
        let has = |one: &Container, name: &str| bound.get(one.resources.as_ref(), name).is_some();
        if RESIZABLE.into_iter().any(|name| has(old, name) && !has(new, name)) {
            let text = format!("resource {field} cannot be removed");
            errors.push(FieldError::forbidden(format!("{path}.resources.{field}"), text));
        }
    }
    let fixed = |container: &Container| {
        let mut resources = container.resources.clone().unwrap_or_default();
        for list in [&mut resources.requests, &mut resources.limits] {
            list.get_or_insert_default().retain(|name, _| !RESIZABLE.contains(&name.as_str()));
        }
        Container { resources: Some(resources), ..Container::default() }
    };
    if !semantic::same(&fixed(new), &fixed(old)) {
        let text = "only cpu and memory resources are mutable";
        errors.push(FieldError::forbidden(format!("{path}.resources"), text));
    }
}

/// Refuses a resize that the pod's node could never carry out.
pub(super) fn check_node(cache: &Cache, new: &Value, old: &Value) -> Result<(), RegistryError> {
    let resized = decode(new)?;
    let Some(name) = pod::node_name(&resized) else { return Ok(()) };
    let Some(node) = cache.get(&kinds::NODE, "", name) else { return Ok(()) };
    let node = node.typed::<Node>()?;
    let Some(status) = &node.status else { return Ok(()) };
    let refuse = |text: String| Err(invalid(new, vec![FieldError::forbidden("spec", text)]));
    let (wanted, before) = (pod::requests(&resized), pod::requests(&decode(old)?));
    let allocatable = |resource: &str| status.allocatable.as_ref()?.get(resource);
    let cpu = allocatable("cpu").map(quantity::cpu_millis);
    let memory = allocatable("memory").map(quantity::bytes);
    for (resource, wanted, before, allocatable) in [
        ("cpu", wanted.cpu_millis, before.cpu_millis, cpu),
        ("memory", wanted.memory_bytes, before.memory_bytes, memory),
    ] {
        if wanted > before && allocatable.is_some_and(|allocatable| wanted > allocatable) {
            return refuse(format!(
                "the pod would request more {resource} than node {name} has allocatable; request \
                 less, or replace the pod"
            ));
        }
    }
    Ok(())
}
