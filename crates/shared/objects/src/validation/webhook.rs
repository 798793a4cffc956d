//! Defaults and validation of admission webhooks, shared by both kinds of configuration.

use std::collections::BTreeSet;

use k8s_openapi::api::admissionregistration::v1::{
    MatchCondition, MutatingWebhook, RuleWithOperations, WebhookClientConfig,
};

use super::names;
use crate::error::Errors;
use crate::{cel, selector};

const MAX_CONDITIONS: usize = 64;
const CONDITION_VARIABLES: &[&str] = &["object", "oldObject", "request"];
const OPERATIONS: &[&str] = &["*", "CONNECT", "CREATE", "DELETE", "UPDATE"];

/// Defaults the fields that the two webhook types have in common.
macro_rules! set_defaults {
    ($hook:ident) => {{
        $hook.failure_policy.get_or_insert_with(|| "Fail".to_owned());
        $hook.match_policy.get_or_insert_with(|| "Equivalent".to_owned());
        $hook.namespace_selector.get_or_insert_default();
        $hook.object_selector.get_or_insert_default();
        $hook.timeout_seconds.get_or_insert(10);
        for rule in $hook.rules.iter_mut().flatten() {
            rule.scope.get_or_insert_with(|| "*".to_owned());
        }
        if let Some(service) = &mut $hook.client_config.service {
            service.port.get_or_insert(443);
        }
    }};
}
pub(crate) use set_defaults;

/// Checks a configuration's webhooks. A validating one has a subset of a mutating one's fields.
pub(crate) fn validate(hooks: &[MutatingWebhook], errors: &mut Errors) {
    let mut seen = BTreeSet::new();
    for (index, hook) in hooks.iter().enumerate() {
        let at = |field: &str| format!("webhooks[{index}].{field}");
        if hook.name.is_empty() {
            errors.required(at("name"), "");
        } else if let Err(rule) = names::dns1123_subdomain(&hook.name) {
            errors.invalid(at("name"), &hook.name, rule);
        } else if hook.name.split('.').count() < 3 {
            let text = "should be a domain with at least three segments separated by dots";
            errors.invalid(at("name"), &hook.name, text);
        } else if !seen.insert(&hook.name) {
            errors.duplicate(at("name"), &hook.name);
        }
        for (index, rule) in hook.rules.iter().flatten().enumerate() {
            validate_rule(rule, &at(&format!("rules[{index}]")), errors);
        }
        errors.one_of(at("failurePolicy"), hook.failure_policy.as_deref(), &["Fail", "Ignore"]);
        errors.one_of(at("matchPolicy"), hook.match_policy.as_deref(), &["Equivalent", "Exact"]);
        let reinvocation = hook.reinvocation_policy.as_deref();
        errors.one_of(at("reinvocationPolicy"), reinvocation, &["IfNeeded", "Never"]);
        if hook.side_effects.is_empty() {
            errors.required(at("sideEffects"), "must specify one of None, NoneOnDryRun");
        } else {
            let given = Some(hook.side_effects.as_str());
            errors.one_of(at("sideEffects"), given, &["None", "NoneOnDryRun"]);
        }
        if let Some(seconds) = hook.timeout_seconds.filter(|seconds| !(1..=30).contains(seconds)) {
            let text = "the timeout value must be between 1 and 30 seconds";
            errors.invalid(at("timeoutSeconds"), seconds, text);
        }
        if let Some(labels) = &hook.namespace_selector {
            selector::validate(labels, &at("namespaceSelector"), errors);
        }
        if let Some(labels) = &hook.object_selector {
            selector::validate(labels, &at("objectSelector"), errors);
        }
        validate_versions(&hook.admission_review_versions, &at("admissionReviewVersions"), errors);
        validate_client(&hook.client_config, &at("clientConfig"), errors);
        let conditions = hook.match_conditions.as_deref().unwrap_or_default();
        validate_conditions(conditions, &at("matchConditions"), errors);
    }
}

pub(crate) fn validate_versions(versions: &[String], path: &str, errors: &mut Errors) {
    if versions.is_empty() {
        errors.required(path, "must specify one of v1, v1beta1");
    } else if !versions.iter().any(|version| version == "v1" || version == "v1beta1") {
        errors.invalid(path, versions, "must include at least one of v1, v1beta1");
    }
    let mut seen = BTreeSet::new();
    for (index, version) in versions.iter().enumerate() {
        if !seen.insert(version) {
            errors.invalid(format!("{path}[{index}]"), version, "duplicate version");
        } else if let Err(rule) = names::dns1035_label(version) {
            errors.invalid(format!("{path}[{index}]"), version, rule);
        }
    }
}

pub(crate) fn validate_rule(rule: &RuleWithOperations, path: &str, errors: &mut Errors) {
    for (field, list) in [
        ("operations", &rule.operations),
        ("apiGroups", &rule.api_groups),
        ("apiVersions", &rule.api_versions),
        ("resources", &rule.resources),
    ] {
        let list = list.as_deref().unwrap_or_default();
        let wildcard = if field == "resources" { "*/*" } else { "*" };
        if list.is_empty() {
            errors.required(format!("{path}.{field}"), "");
        } else if list.len() > 1 && list.iter().any(|item| item == wildcard) {
            let text = format!("if '{wildcard}' is present, must not specify other {field}");
            errors.invalid(format!("{path}.{field}"), list, text);
        }
        for (index, item) in list.iter().enumerate() {
            let path = format!("{path}.{field}[{index}]");
            if field == "operations" {
                errors.one_of(path, Some(item.as_str()), OPERATIONS);
            } else if item.is_empty() && field != "apiGroups" {
                errors.required(path, "");
            }
        }
    }
    let resources = rule.resources.as_deref().unwrap_or_default();
    let mut earlier = BTreeSet::new();
    let has_wildcard = resources.iter().any(|resource| resource == "*");
    for (index, item) in resources.iter().enumerate() {
        let covering = match item.split_once('/') {
            Some((resource, sub)) => [format!("{resource}/*"), format!("*/{sub}")]
                .into_iter()
                .find(|pattern| earlier.contains(pattern)),
            None => (has_wildcard && item != "*").then(|| "*".to_owned()),
        };
        if let Some(covering) = covering {
            let text = format!("if '{covering}' is present, must not specify {item}");
            errors.invalid(format!("{path}.resources[{index}]"), item, text);
        }
        earlier.insert(item.clone());
    }
    errors.one_of(format!("{path}.scope"), rule.scope.as_deref(), &["*", "Cluster", "Namespaced"]);
}

pub(crate) fn validate_client(client: &WebhookClientConfig, path: &str, errors: &mut Errors) {
    match (&client.url, &client.service) {
        (Some(url), None) => {
            if let Err(rule) = check_url(url) {
                errors.invalid(format!("{path}.url"), url, rule);
            }
        }
        (None, Some(service)) => {
            if service.name.is_empty() {
                errors.required(format!("{path}.service.name"), "service name is required");
            }
            if service.namespace.is_empty() {
                let text = "service namespace is required";
                errors.required(format!("{path}.service.namespace"), text);
            }
            if let Some(port) = service.port.filter(|port| !(1..=65_535).contains(port)) {
                let text = "port is not valid: must be between 1 and 65535, inclusive";
                errors.invalid(format!("{path}.service.port"), port, text);
            }
            if let Err(rule) = check_path(service.path.as_deref().unwrap_or_default()) {
                errors.invalid(format!("{path}.service.path"), &service.path, rule);
            }
        }
        _ => errors.required(path, "exactly one of url or service is required"),
    }
}

fn check_url(url: &str) -> Result<(), &'static str> {
    let rest = url.strip_prefix("https://").ok_or("must be https://host[:port][/path]")?;
    let host = rest.split('/').next().unwrap_or_default();
    if host.is_empty() {
        Err("host must be specified")
    } else if host.contains('@') {
        Err("user information is not permitted in the URL")
    } else if rest.contains('#') {
        Err("fragments are not permitted in the URL")
    } else if rest.contains('?') {
        Err("query parameters are not permitted in the URL")
    } else if rest.contains(char::is_whitespace) {
        Err("url must be a valid URL")
    } else if host
        .rsplit_once(':')
        .is_some_and(|(_, port)| !port.ends_with(']') && !port.bytes().all(|b| b.is_ascii_digit()))
    {
        Err("the port must be a number")
    } else {
        Ok(())
    }
}

fn check_path(path: &str) -> Result<(), String> {
    if path.is_empty() || path == "/" {
        return Ok(());
    }
    let segments = path.strip_prefix('/').ok_or("must start with a '/'")?;
    for (index, segment) in segments.strip_suffix('/').unwrap_or(segments).split('/').enumerate() {
        names::dns1123_subdomain(segment).map_err(|rule| format!("segment[{index}]: {rule}"))?;
    }
    Ok(())
}

fn validate_conditions(conditions: &[MatchCondition], path: &str, errors: &mut Errors) {
    if conditions.len() > MAX_CONDITIONS {
        errors.invalid(path, conditions.len(), format!("must have at most {MAX_CONDITIONS} items"));
        return;
    }
    let mut seen = BTreeSet::new();
    for (index, MatchCondition { name, expression }) in conditions.iter().enumerate() {
        let at = |field: &str| format!("{path}[{index}].{field}");
        if name.is_empty() {
            errors.required(at("name"), "");
        } else if let Err(rule) = names::label_key(name) {
            errors.invalid(at("name"), name, rule);
        } else if !seen.insert(name) {
            errors.duplicate(at("name"), name);
        }
        if expression.trim().is_empty() {
            errors.required(at("expression"), "");
        } else if let Err(error) = cel::compile_with(expression, CONDITION_VARIABLES) {
            errors.invalid(at("expression"), expression, format!("compilation failed: {error}"));
        }
    }
}

#[cfg(test)]
#[path = "webhook_test.rs"]
mod tests;
