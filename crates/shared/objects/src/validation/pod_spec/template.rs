//! Validation that workloads share: selector, pod template and rollout amounts.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::PodTemplateSpec;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use super::structure::validate_spec_with;
use crate::Selector;
use crate::error::Errors;

/// Checks selector and template of a controller's spec: they must belong together.
pub(crate) fn validate_template(
    selector: &LabelSelector,
    template: &PodTemplateSpec,
    errors: &mut Errors,
) {
    validate_template_with(selector, template, &BTreeSet::new(), errors);
}

/// [`validate_template`], where containers may mount the volumes `extra` too.
pub(crate) fn validate_template_with(
    selector: &LabelSelector,
    template: &PodTemplateSpec,
    extra: &BTreeSet<String>,
    errors: &mut Errors,
) {
    validate_selector(selector, template, errors);
    validate_restartable(template, "spec.template", &["Always"], extra, errors);
}

/// Checks the selector at `spec.selector`, which must select the pods of the template.
pub(crate) fn validate_selector(
    selector: &LabelSelector,
    template: &PodTemplateSpec,
    errors: &mut Errors,
) {
    let labels = template.metadata.as_ref().and_then(|meta| meta.labels.as_ref());
    let empty = |selector: &LabelSelector| {
        selector.match_labels.as_ref().is_none_or(BTreeMap::is_empty)
            && selector.match_expressions.as_ref().is_none_or(Vec::is_empty)
    };
    crate::selector::validate(selector, "spec.selector", errors);
    if empty(selector) {
        errors.required("spec.selector", "");
    } else if let Ok(parsed) = Selector::from_label_selector(selector)
        && !parsed.matches_labels(labels)
    {
        let text = "`selector` does not match template `labels`";
        errors.invalid("spec.template.metadata.labels", labels, text);
    }
}

/// Checks a template at `path`, whose pods restart as one of `policies` says.
pub(crate) fn validate_pod_template(
    template: &PodTemplateSpec,
    path: &str,
    policies: &[&str],
    errors: &mut Errors,
) {
    validate_restartable(template, path, policies, &BTreeSet::new(), errors);
}

fn validate_restartable(
    template: &PodTemplateSpec,
    path: &str,
    policies: &[&str],
    extra: &BTreeSet<String>,
    errors: &mut Errors,
) {
    let labels = template.metadata.as_ref().and_then(|meta| meta.labels.as_ref());
    crate::validation::meta::validate_labels(labels, &format!("{path}.metadata.labels"), errors);
    let Some(spec) = &template.spec else {
        return errors.required(format!("{path}.spec.containers"), "");
    };
    validate_spec_with(spec, &format!("{path}.spec"), extra, errors);
    let policy = spec.restart_policy.as_deref();
    errors.one_of(format!("{path}.spec.restartPolicy"), policy, policies);
}

/// A number or percentage that is not negative; its number, when it is valid.
pub(crate) fn validate_amount(
    value: Option<&IntOrString>,
    path: &str,
    errors: &mut Errors,
) -> Option<i32> {
    match value? {
        IntOrString::Int(number) => {
            errors.non_negative(path, i64::from(*number));
            Some(*number)
        }
        IntOrString::String(text) => {
            let percent = text.strip_suffix('%').and_then(|text| text.parse::<u16>().ok());
            if percent.is_none() {
                let text_rule = "a valid percent string must be a numeric string followed by an \
                                 ending '%'";
                errors.invalid(path, text, text_rule);
            }
            percent.map(i32::from)
        }
    }
}

/// A percentage must be at most 100. Stored workloads may violate this.
pub(crate) fn validate_percent(value: Option<&IntOrString>, path: &str, errors: &mut Errors) {
    if let Some(IntOrString::String(text)) = value
        && text.trim_end_matches('%').parse::<u16>().is_ok_and(|percent| percent > 100)
    {
        errors.invalid(path, text, "must not be greater than 100%");
    }
}
