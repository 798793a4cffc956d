//! ResourceQuota kind: defaults, validation and table columns.

use std::collections::BTreeSet;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{ResourceQuota, ResourceQuotaSpec};

use crate::error::Errors;
use crate::kind::{Typed, kind};
use crate::validation::{names, ratchet, resource_names};
use crate::values::quantity::{Quantity, canonicalize_list, parsed};

kind!(ResourceQuota {
    singular: "resourcequota",
    short_names: &["quota"],
    has_status: true,
    on_restore: RollBack,
    columns: ["NAME", "REQUEST", "LIMIT", "AGE"],
});

impl Typed for ResourceQuota {
    fn set_defaults(&mut self) {
        canonicalize_list(&mut self.spec.get_or_insert_default().hard);
        self.status.get_or_insert_default();
    }

    fn validate(&self, errors: &mut Errors) {
        const SCOPES: [&str; 6] = [
            "BestEffort",
            "CrossNamespacePodAffinity",
            "NotBestEffort",
            "NotTerminating",
            "PriorityClass",
            "Terminating",
        ];
        let spec = self.spec.clone().unwrap_or_default();
        for (name, quantity) in spec.hard.iter().flatten() {
            let path = format!("spec.hard[{name}]");
            match Quantity::parse(&quantity.0) {
                Err(error) => errors.invalid(path, &quantity.0, error.to_string()),
                Ok(amount) if amount.is_negative() => {
                    errors.invalid(path, &quantity.0, "must be greater than or equal to 0");
                }
                Ok(_) => {}
            }
        }
        for (index, scope) in spec.scopes.iter().flatten().enumerate() {
            errors.one_of(format!("spec.scopes[{index}]"), Some(scope), &SCOPES);
        }
        let expressions = spec.scope_selector.and_then(|selector| selector.match_expressions);
        for (index, one) in expressions.iter().flatten().enumerate() {
            let path = format!("spec.scopeSelector.matchExpressions[{index}]");
            errors.one_of(format!("{path}.scopeName"), Some(&one.scope_name), &SCOPES);
            let known = ["DoesNotExist", "Exists", "In", "NotIn"];
            errors.one_of(format!("{path}.operator"), Some(&one.operator), &known);
        }
    }

    fn validate_update(&self, old: &Self, errors: &mut Errors) {
        let scopes = |quota: &Self| -> BTreeSet<String> {
            quota.spec.iter().flat_map(|spec| spec.scopes.iter().flatten()).cloned().collect()
        };
        errors.immutable("spec.scopes", &scopes(self), &scopes(old));
    }

    fn validate_limits(&self, old: Option<&Self>, errors: &mut Errors) {
        ratchet::validate(self, old, validate_ratcheted, errors);
    }

    fn cells(&self, _now: Timestamp) -> Vec<String> {
        let hard = self.spec.as_ref().and_then(|spec| spec.hard.clone()).unwrap_or_default();
        let used = self.status.as_ref().and_then(|status| status.used.clone()).unwrap_or_default();
        let (mut requests, mut limits) = (Vec::new(), Vec::new());
        for (name, limit) in &hard {
            let used = used.get(name).map_or("0", |used| used.0.as_str());
            let text = format!("{name}: {used}/{}", limit.0);
            if name.starts_with("limits.") {
                limits.push(text);
            } else {
                requests.push(text);
            }
        }
        vec![requests.join(", "), limits.join(", ")]
    }
}

/// Checks that the scopes agree with each other and apply to the limited resources.
fn validate_scopes(spec: &ResourceQuotaSpec, scopes: &[&str], path: &str, errors: &mut Errors) {
    let has = |scope: &str| scopes.contains(&scope);
    for name in spec.hard.iter().flat_map(|hard| hard.keys()).map(String::as_str) {
        let in_scope =
            name == "pods" || (resource_names::COMPUTE.contains(&name) && !has("BestEffort"));
        if resource_names::is_standard(name) && !scopes.is_empty() && !in_scope {
            errors.invalid(path, scopes, format!("unsupported scope applied to resource {name}"));
        }
    }
    if (has("BestEffort") && has("NotBestEffort")) || (has("Terminating") && has("NotTerminating"))
    {
        errors.invalid(path, scopes, "conflicting scopes");
    }
}

/// Rules that stored quotas may violate.
fn validate_ratcheted(quota: &ResourceQuota, errors: &mut Errors) {
    let Some(spec) = &quota.spec else { return };
    for (name, quantity) in spec.hard.iter().flatten() {
        let path = format!("spec.hard[{name}]");
        let amount = parsed(quantity);
        if let Err(message) = names::label_key(name) {
            errors.invalid(path, name, message);
        } else if !resource_names::is_standard(name) && !name.contains('/') {
            let text =
                "must be a standard resource for quota; to count objects, use count/RESOURCE.GROUP";
            errors.invalid(path, name, text);
        } else if resource_names::is_integer(name) && amount != Quantity::from_units(amount.units())
        {
            errors.invalid(path, amount.to_string(), "must be an integer");
        }
    }
    let listed: Vec<_> = spec.scopes.iter().flatten().map(String::as_str).collect();
    validate_scopes(spec, &listed, "spec.scopes", errors);
    let expressions = spec.scope_selector.iter().flat_map(|s| s.match_expressions.iter().flatten());
    let selected: Vec<_> = expressions.clone().map(|one| one.scope_name.as_str()).collect();
    validate_scopes(spec, &selected, "spec.scopeSelector.matchExpressions", errors);
    for (index, one) in expressions.enumerate() {
        let path = format!("spec.scopeSelector.matchExpressions[{index}]");
        let needs_values = matches!(one.operator.as_str(), "In" | "NotIn");
        if one.scope_name != "PriorityClass" && one.operator != "Exists" {
            let text = format!("must be 'Exists' when scope is {}", one.scope_name);
            errors.invalid(format!("{path}.operator"), &one.operator, text);
        } else if needs_values == one.values.as_ref().is_none_or(Vec::is_empty) {
            let text = "must be specified if, and only if, `operator` is 'In' or 'NotIn'";
            errors.invalid(format!("{path}.values"), &one.values, text);
        }
    }
}

#[cfg(test)]
#[path = "resource_quota_test.rs"]
mod tests;
