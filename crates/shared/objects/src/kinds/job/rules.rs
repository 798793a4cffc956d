//! Job rules that stored objects may violate. Callers apply them through ratcheting.

use k8s_openapi::api::batch::v1::{Job, JobSpec, PodFailurePolicyRule};

use crate::domain::job;
use crate::error::{Errors, FieldError};
use crate::validation::names;

const MAX_MANAGER_BYTES: usize = 63;
const MAX_CONDITIONS: usize = 20;
const MAX_EXIT_CODES: usize = 255;

pub(super) fn check(object: &Job, errors: &mut Errors) {
    let Some(spec) = &object.spec else { return };
    check_spec(spec, "spec", errors);
    let name = object.metadata.name.as_deref().unwrap_or_default();
    if spec.completion_mode.as_deref() == Some("Indexed")
        && let Some(completions @ 1..) = spec.completions
        && let Err(message) = names::dns1123_label(&format!("{name}-{}", completions - 1))
    {
        let text = format!("the name and the last index form a pod's host name: {message}");
        errors.invalid("metadata.name", name, text);
    }
    if spec.manual_selector == Some(true) {
        return;
    }
    let uid = object.metadata.uid.as_deref().unwrap_or_default();
    let labels = spec.template.metadata.as_ref().and_then(|meta| meta.labels.as_ref());
    for (key, expected) in [(job::JOB_NAME, name), ("job-name", name), ("controller-uid", uid)] {
        let value = labels.and_then(|labels| labels.get(key));
        if let Some(value) = value.filter(|value| value.as_str() != expected) {
            let path = format!("spec.template.metadata.labels[{key}]");
            errors.invalid(path, value, format!("must be '{expected}'"));
        }
    }
}

/// Checks the spec of a Job or of a Job template.
pub(crate) fn check_spec(spec: &JobSpec, path: &str, errors: &mut Errors) {
    if let Some(manager) = spec.managed_by.as_deref().filter(|name| !is_manager(name)) {
        let text = format!(
            "must be a domain-prefixed path (such as \"acme.io/foo\") of at most \
             {MAX_MANAGER_BYTES} bytes"
        );
        errors.invalid(format!("{path}.managedBy"), manager, text);
    }
    if let (Some(failed), Some(completions)) = (spec.max_failed_indexes, spec.completions)
        && failed > completions
    {
        let text = "must be less than or equal to completions";
        errors.invalid(format!("{path}.maxFailedIndexes"), failed, text);
    }
    let Some(policy) = &spec.pod_failure_policy else { return };
    if let Some(value @ "TerminatingOrFailed") = spec.pod_replacement_policy.as_deref() {
        let path = format!("{path}.podReplacementPolicy");
        errors.push(FieldError::not_supported(path, value, &["Failed"]));
    }
    for (index, rule) in policy.rules.iter().enumerate() {
        check_failure_rule(rule, spec, &format!("{path}.podFailurePolicy.rules[{index}]"), errors);
    }
}

fn is_manager(name: &str) -> bool {
    let allowed = |c: char| c.is_ascii_alphanumeric() || "/-._~%!$&'()*+,;=:".contains(c);
    name.len() <= MAX_MANAGER_BYTES
        && name.split_once('/').is_some_and(|(domain, path)| {
            names::dns1123_subdomain(domain).is_ok()
                && !path.is_empty()
                && path.chars().all(allowed)
        })
}

fn check_failure_rule(
    rule: &PodFailurePolicyRule,
    spec: &JobSpec,
    path: &str,
    errors: &mut Errors,
) {
    let conditions = rule.on_pod_conditions.as_deref();
    if rule.on_exit_codes.is_none() && conditions.is_some_and(<[_]>::is_empty) {
        errors.invalid(path, "", "specifying one of OnExitCodes and OnPodConditions is required");
    }
    let conditions = conditions.unwrap_or_default();
    if conditions.len() > MAX_CONDITIONS {
        let text = format!("must have at most {MAX_CONDITIONS} items");
        errors.invalid(format!("{path}.onPodConditions"), conditions.len(), text);
    }
    for (index, pattern) in conditions.iter().enumerate() {
        let path = format!("{path}.onPodConditions[{index}]");
        errors.check(format!("{path}.type"), Some(&pattern.type_), names::label_key);
        let status = pattern.status.as_deref();
        errors.one_of(format!("{path}.status"), status, &["False", "True", "Unknown"]);
    }
    let Some(codes) = &rule.on_exit_codes else { return };
    let pod = spec.template.spec.iter();
    let mut containers =
        pod.flat_map(|pod| pod.containers.iter().chain(pod.init_containers.iter().flatten()));
    if let Some(name) = &codes.container_name
        && !containers.any(|container| container.name == *name)
    {
        let text = "must name a container or init container of the pod template";
        errors.invalid(format!("{path}.onExitCodes.containerName"), name, text);
    }
    if codes.values.len() > MAX_EXIT_CODES || !codes.values.is_sorted_by(|a, b| a < b) {
        let text = format!("must be at most {MAX_EXIT_CODES} distinct codes in ascending order");
        errors.invalid(format!("{path}.onExitCodes.values"), &codes.values, text);
    }
}
