//! Rules for resource names, and for extended resources and huge pages.

use k8s_openapi::api::core::v1::{PodSpec, ResourceRequirements};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity as ApiQuantity;

use super::path::Path;
use crate::error::{Errors, FieldError};
use crate::validation::names;
use crate::values::quantity::{Quantity, canonical, canonicalize_list, parsed};

const HUGE_PAGES: &str = "hugepages-";

/// Checks the overhead and the pod-level resources.
pub(super) fn check_pod(spec: &PodSpec, path: Path<'_>, errors: &mut Errors) {
    for (name, quantity) in spec.overhead.iter().flatten() {
        check_entry(name, quantity, path.key("overhead", name), errors);
    }
    let Some(resources) = &spec.resources else { return };
    let path = path.field("resources");
    let mut normalized = resources.clone();
    canonicalize_list(&mut normalized.limits);
    canonicalize_list(&mut normalized.requests);
    super::structure::validate_resources(&normalized, path, errors);
    for (field, list) in [("limits", &resources.limits), ("requests", &resources.requests)] {
        for name in list.iter().flat_map(|list| list.keys()) {
            if name != "cpu" && name != "memory" && !name.starts_with(HUGE_PAGES) {
                let supported = ["cpu", HUGE_PAGES, "memory"];
                errors.push(FieldError::not_supported(path.key(field, name), name, &supported));
            }
        }
    }
}

/// Checks a container's resources.
pub(super) fn check(resources: &ResourceRequirements, path: Path<'_>, errors: &mut Errors) {
    let (mut huge_pages, mut cpu_or_memory) = (false, false);
    for (field, list) in [("limits", &resources.limits), ("requests", &resources.requests)] {
        for (name, quantity) in list.iter().flatten() {
            check_entry(name, quantity, path.key(field, name), errors);
            huge_pages |= name.starts_with(HUGE_PAGES);
            cpu_or_memory |= name == "cpu" || name == "memory";
        }
    }
    if huge_pages && !cpu_or_memory {
        path.forbid("HugePages require cpu or memory", errors);
    }
    for (name, request) in resources.requests.iter().flatten() {
        if !is_extended(name) && !name.starts_with(HUGE_PAGES) {
            continue;
        }
        match resources.limits.as_ref().and_then(|limits| limits.get(name)) {
            None => {
                let text = "Limit must be set for non overcommitable resources";
                errors.required(path.field("limits"), text);
            }
            Some(limit) if parsed(request) < parsed(limit) => {
                let text = format!("must be equal to {name} limit of {}", shown(limit));
                errors.invalid(path.field("requests"), shown(request), text);
            }
            Some(_) => {}
        }
    }
}

fn check_entry(name: &str, quantity: &ApiQuantity, path: Path<'_>, errors: &mut Errors) {
    if matches!(name, "cpu" | "memory" | "ephemeral-storage") {
        return;
    }
    path.check(name, names::label_key, errors);
    let amount = parsed(quantity);
    if let Some(size) = name.strip_prefix(HUGE_PAGES) {
        let size = Quantity::parse(size).map_or(0, Quantity::units);
        if size <= 0 || amount.units() % size != 0 {
            let value = shown(quantity);
            errors.invalid(
                path,
                &value,
                format!("{value} is not positive integer multiple of {name}"),
            );
        }
    } else if !name.contains('/') {
        errors.invalid(path, name, "must be a standard resource for containers");
    } else if is_extended(name) {
        if name.starts_with("requests.") {
            errors.invalid(path, name, "doesn't follow extended resource name standard");
        } else if amount != Quantity::from_units(amount.units()) {
            errors.invalid(path, shown(quantity), "must be an integer");
        }
    }
}

fn is_extended(name: &str) -> bool {
    name.contains('/') && !name.contains("kubernetes.io/")
}

/// Ratcheting compares messages, so they must not depend on the notation that was stored.
fn shown(quantity: &ApiQuantity) -> String {
    canonical(&quantity.0).unwrap_or_else(|| quantity.0.clone())
}
