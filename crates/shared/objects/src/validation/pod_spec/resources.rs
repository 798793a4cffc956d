//! Rules for resource names, extended resources, huge pages, claims and pod-level resources.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::{Container, PodSpec, ResourceRequirements};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity as ApiQuantity;

use super::path::{Path, count, indexed};
use crate::domain::pod;
use crate::error::{Errors, FieldError};
use crate::validation::names;
use crate::values::quantity::{Quantity, canonicalize_list, parsed, rounded};

const HUGE_PAGES: &str = "hugepages-";

/// Checks the overhead and the pod-level resources.
pub(super) fn check_pod(spec: &PodSpec, path: Path<'_>, errors: &mut Errors) {
    for (name, quantity) in spec.overhead.iter().flatten() {
        check_entry(name, quantity, path.key("overhead", name), errors);
    }
    check_pod_claims(spec, path, errors);
    let Some(resources) = &spec.resources else { return };
    let path = path.field("resources");
    if count(&resources.claims) > 0 {
        path.field("claims").forbid("claims may only be set in containers", errors);
    }
    check_containers_fit(resources, spec, path, errors);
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

fn amount_of(list: &Option<BTreeMap<String, ApiQuantity>>, name: &str) -> Option<Quantity> {
    Some(parsed(list.as_ref()?.get(name)?).round_up_to_millis())
}

/// The pod-level resources must cover the containers' total requests and each container's limits.
fn check_containers_fit(
    resources: &ResourceRequirements,
    spec: &PodSpec,
    path: Path<'_>,
    errors: &mut Errors,
) {
    for (field, list) in [("limits", &resources.limits), ("requests", &resources.requests)] {
        for (name, quantity) in list.iter().flatten() {
            let request = |container: &Container| {
                let own = container.resources.as_ref();
                own.and_then(|own| amount_of(&own.requests, name)).unwrap_or_default()
            };
            let limit =
                |container: &Container| amount_of(&container.resources.as_ref()?.limits, name);
            let (amount, total) = (amount_of(list, name), pod::peak(spec, request, Quantity::plus));
            let text = if amount < Some(total) {
                format!("must be at least the containers' total requests of {total}")
            } else if field == "limits" && spec.containers.iter().any(|one| amount < limit(one)) {
                "must be at least the limit of each container".to_owned()
            } else {
                continue;
            };
            errors.invalid(path.key(field, name), shown(quantity), text);
        }
    }
}

fn check_pod_claims(spec: &PodSpec, path: Path<'_>, errors: &mut Errors) {
    let mut seen = BTreeSet::new();
    for (index, claim) in indexed(&spec.resource_claims) {
        let path = path.item("resourceClaims", index);
        path.field("name").require(&claim.name, names::dns1123_label, errors);
        if !seen.insert(&claim.name) {
            errors.duplicate(path.field("name"), &claim.name);
        }
        let (field, name) = match (&claim.resource_claim_name, &claim.resource_claim_template_name)
        {
            (Some(name), None) => ("resourceClaimName", name),
            (None, Some(name)) => ("resourceClaimTemplateName", name),
            _ => {
                let text = "must specify either `resourceClaimName` or `resourceClaimTemplateName`";
                errors.invalid(path, &claim.name, text);
                continue;
            }
        };
        path.field(field).check(name, names::dns1123_subdomain, errors);
    }
}

/// A container's claims must refer to those of the pod.
pub(super) fn check_claims(
    resources: &ResourceRequirements,
    spec: &PodSpec,
    path: Path<'_>,
    errors: &mut Errors,
) {
    if count(&resources.claims) == 0 {
        return;
    }
    let known: BTreeSet<_> = spec.resource_claims.iter().flatten().map(|one| &one.name).collect();
    let mut seen = BTreeSet::new();
    for (index, claim) in indexed(&resources.claims) {
        let path = path.item("claims", index);
        path.field("request").optional(&claim.request, names::dns1123_label, errors);
        if !known.contains(&claim.name) {
            errors.push(FieldError::not_found(path, &claim.name));
        } else if !seen.insert((&claim.name, &claim.request)) {
            errors.duplicate(path, &claim.name);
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
    let amount = parsed(quantity).round_up_to_millis();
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
    rounded(&quantity.0).unwrap_or_else(|| quantity.0.clone())
}
