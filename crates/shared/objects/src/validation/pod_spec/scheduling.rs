//! Rules for affinity, topology spread constraints, tolerations and scheduling gates.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::{
    NodeAffinity, NodeSelectorTerm, PodAffinityTerm, PodSpec, Toleration, TopologySpreadConstraint,
    WeightedPodAffinityTerm,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;

use super::path::{Path, count, given, indexed};
use crate::error::Errors;
use crate::validation::names;

const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";
const PREFERRED: &str = "preferredDuringSchedulingIgnoredDuringExecution";

pub(super) fn check(spec: &PodSpec, path: Path<'_>, errors: &mut Errors) {
    if let Some(affinity) = &spec.affinity {
        if let Some(node) = &affinity.node_affinity {
            check_node_affinity(node, path.field("affinity.nodeAffinity"), errors);
        }
        if let Some(pod) = &affinity.pod_affinity {
            check_pod_affinity(
                &pod.required_during_scheduling_ignored_during_execution,
                &pod.preferred_during_scheduling_ignored_during_execution,
                path.field("affinity.podAffinity"),
                errors,
            );
        }
        if let Some(pod) = &affinity.pod_anti_affinity {
            check_pod_affinity(
                &pod.required_during_scheduling_ignored_during_execution,
                &pod.preferred_during_scheduling_ignored_during_execution,
                path.field("affinity.podAntiAffinity"),
                errors,
            );
        }
    }
    let mut spreads = BTreeSet::new();
    for (index, constraint) in indexed(&spec.topology_spread_constraints) {
        let path = path.item("topologySpreadConstraints", index);
        check_spread(constraint, path, errors);
        let (key, action) = (&constraint.topology_key, &constraint.when_unsatisfiable);
        if !spreads.insert((key, action)) {
            let path = path.field("{topologyKey, whenUnsatisfiable}");
            errors.duplicate(path, format!("{{{key}, {action}}}"));
        }
    }
    for (index, toleration) in indexed(&spec.tolerations) {
        check_toleration(toleration, path.item("tolerations", index), errors);
    }
    let mut gates = BTreeSet::new();
    for (index, gate) in indexed(&spec.scheduling_gates) {
        let path = path.item("schedulingGates", index);
        path.check(&gate.name, names::label_key, errors);
        if !gates.insert(&gate.name) {
            errors.duplicate(path, &gate.name);
        }
    }
    let policy = spec.preemption_policy.as_deref();
    errors.one_of(path.field("preemptionPolicy"), policy, &["PreemptLowerPriority", "Never"]);
}

fn check_node_affinity(affinity: &NodeAffinity, path: Path<'_>, errors: &mut Errors) {
    if let Some(selector) = &affinity.required_during_scheduling_ignored_during_execution {
        let path = path.field(REQUIRED);
        if selector.node_selector_terms.is_empty() {
            let text = "must have at least one node selector term";
            errors.required(path.field("nodeSelectorTerms"), text);
        }
        for (index, term) in selector.node_selector_terms.iter().enumerate() {
            check_node_term(term, true, path.item("nodeSelectorTerms", index), errors);
        }
    }
    for (index, term) in indexed(&affinity.preferred_during_scheduling_ignored_during_execution) {
        let path = path.item(PREFERRED, index);
        check_weight(term.weight, path, errors);
        check_node_term(&term.preference, false, path.field("preference"), errors);
    }
}

fn check_weight(weight: i32, path: Path<'_>, errors: &mut Errors) {
    if !(1..=100).contains(&weight) {
        errors.invalid(path.field("weight"), weight, "must be in the range 1-100");
    }
}

fn check_node_term(term: &NodeSelectorTerm, required: bool, path: Path<'_>, errors: &mut Errors) {
    for (index, expression) in indexed(&term.match_expressions) {
        let path = path.item("matchExpressions", index);
        let values = path.field("values");
        match (expression.operator.as_str(), count(&expression.values)) {
            ("In" | "NotIn", 0) => {
                errors.required(values, "must be specified when `operator` is 'In' or 'NotIn'");
            }
            ("In" | "NotIn", _) | ("Exists" | "DoesNotExist", 0) | ("Gt" | "Lt", 1) => {}
            ("Exists" | "DoesNotExist", _) => {
                values.forbid(
                    "may not be specified when `operator` is 'Exists' or 'DoesNotExist'",
                    errors,
                );
            }
            ("Gt" | "Lt", _) => {
                errors.required(
                    values,
                    "must be specified single value when `operator` is 'Lt' or 'Gt'",
                );
            }
            (other, _) => {
                errors.invalid(path.field("operator"), other, "not a valid selector operator")
            }
        }
        path.field("key").check(&expression.key, names::label_key, errors);
        for (index, value) in indexed(&expression.values).filter(|_| required) {
            path.item("values", index).check(value, names::label_value, errors);
        }
    }
    for (index, field) in indexed(&term.match_fields) {
        let path = path.item("matchFields", index);
        if !matches!(field.operator.as_str(), "In" | "NotIn") {
            errors.invalid(
                path.field("operator"),
                &field.operator,
                "not a valid selector operator",
            );
        } else if count(&field.values) != 1 {
            let text =
                "must be only one value when `operator` is 'In' or 'NotIn' for node field selector";
            errors.required(path.field("values"), text);
        }
        if field.key != "metadata.name" {
            errors.invalid(path.field("key"), &field.key, "not a valid field selector key");
        }
        for (index, value) in indexed(&field.values) {
            path.item("values", index).check(value, names::dns1123_subdomain, errors);
        }
    }
}

fn check_pod_affinity(
    required: &Option<Vec<PodAffinityTerm>>,
    preferred: &Option<Vec<WeightedPodAffinityTerm>>,
    path: Path<'_>,
    errors: &mut Errors,
) {
    for (index, term) in indexed(required) {
        check_pod_term(term, path.item(REQUIRED, index), errors);
    }
    for (index, term) in indexed(preferred) {
        let path = path.item(PREFERRED, index);
        check_weight(term.weight, path, errors);
        check_pod_term(&term.pod_affinity_term, path.field("podAffinityTerm"), errors);
    }
}

fn check_pod_term(term: &PodAffinityTerm, path: Path<'_>, errors: &mut Errors) {
    check_selector(&term.label_selector, path.field("labelSelector"), errors);
    check_selector(&term.namespace_selector, path.field("namespaceSelector"), errors);
    for namespace in term.namespaces.iter().flatten() {
        path.field("namespace").check(namespace, names::dns1123_label, errors);
    }
    for (field, keys) in [
        ("matchLabelKeys", &term.match_label_keys),
        ("mismatchLabelKeys", &term.mismatch_label_keys),
    ] {
        check_label_keys(field, keys, term.label_selector.is_some(), path, errors);
    }
    let mismatched: BTreeSet<_> = term.mismatch_label_keys.iter().flatten().collect();
    for (index, key) in indexed(&term.match_label_keys) {
        if mismatched.contains(key) {
            let text = "exists in both matchLabelKeys and mismatchLabelKeys";
            errors.invalid(path.item("matchLabelKeys", index), key, text);
        }
    }
    if term.topology_key.is_empty() {
        errors.required(path.field("topologyKey"), "can not be empty");
    } else {
        path.field("topologyKey").check(&term.topology_key, names::label_key, errors);
    }
}

fn check_selector(selector: &Option<LabelSelector>, path: Path<'_>, errors: &mut Errors) {
    if let Some(selector) = selector {
        path.prefix(errors, |errors| crate::selector::validate(selector, "", errors));
    }
}

fn check_label_keys(
    field: &str,
    keys: &Option<Vec<String>>,
    has_selector: bool,
    path: Path<'_>,
    errors: &mut Errors,
) {
    if count(keys) > 0 && !has_selector {
        path.field(field).forbid("must not be specified when labelSelector is not set", errors);
    }
    for (index, key) in indexed(keys) {
        path.item(field, index).check(key, names::label_key, errors);
    }
}

fn check_spread(constraint: &TopologySpreadConstraint, path: Path<'_>, errors: &mut Errors) {
    if constraint.max_skew <= 0 {
        errors.invalid(path.field("maxSkew"), constraint.max_skew, "must be greater than zero");
    }
    if constraint.topology_key.is_empty() {
        errors.required(path.field("topologyKey"), "can not be empty");
    }
    let action = constraint.when_unsatisfiable.as_str();
    errors.one_of(
        path.field("whenUnsatisfiable"),
        Some(action),
        &["DoNotSchedule", "ScheduleAnyway"],
    );
    if let Some(domains) = constraint.min_domains {
        if domains <= 0 {
            errors.invalid(path.field("minDomains"), domains, "must be greater than zero");
        }
        if action != "DoNotSchedule" {
            let text =
                format!("can only use minDomains if whenUnsatisfiable=DoNotSchedule, not {action}");
            errors.invalid(path.field("minDomains"), domains, text);
        }
    }
    for (field, policy) in [
        ("nodeAffinityPolicy", &constraint.node_affinity_policy),
        ("nodeTaintsPolicy", &constraint.node_taints_policy),
    ] {
        errors.one_of(path.field(field), policy.as_deref(), &["Honor", "Ignore"]);
    }
    let selector = &constraint.label_selector;
    check_selector(selector, path.field("labelSelector"), errors);
    check_label_keys(
        "matchLabelKeys",
        &constraint.match_label_keys,
        selector.is_some(),
        path,
        errors,
    );
}

fn check_toleration(toleration: &Toleration, path: Path<'_>, errors: &mut Errors) {
    path.field("key").optional(&toleration.key, names::label_key, errors);
    if toleration.toleration_seconds.is_some() && given(&toleration.effect) != Some("NoExecute") {
        let text = "effect must be 'NoExecute' when `tolerationSeconds` is set";
        errors.invalid(path.field("effect"), given(&toleration.effect).unwrap_or_default(), text);
    }
    // Kubernetes reports a wrong value under the operator.
    let path = path.field("operator");
    if given(&toleration.operator) != Some("Exists") {
        path.optional(&toleration.value, names::label_value, errors);
    } else if let Some(value) = given(&toleration.value) {
        errors.invalid(path, value, "value must be empty when `operator` is 'Exists'");
    }
}
