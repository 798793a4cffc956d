//! FlowSchema kind: defaults, validation and table columns.

use std::collections::BTreeSet;

use jiff::Timestamp;
use k8s_openapi::api::flowcontrol::v1::{
    FlowSchema, NonResourcePolicyRule, PolicyRulesWithSubjects, ResourcePolicyRule, Subject,
};

use crate::domain::flow_control::{CATCH_ALL, EXEMPT};
use crate::error::Errors;
use crate::kind::{Typed, kind};
use crate::validation::names::{self, Check};

const DEFAULT_PRECEDENCE: i32 = 1000;
const MAX_PRECEDENCE: i32 = 10_000;
const VERBS: [&str; 9] =
    ["create", "delete", "deletecollection", "get", "list", "patch", "proxy", "update", "watch"];

kind!(FlowSchema {
    singular: "flowschema",
    has_status: true,
    on_restore: RollBack,
    columns: [
        "NAME",
        "PRIORITYLEVEL",
        "MATCHINGPRECEDENCE",
        "DISTINGUISHERMETHOD",
        "AGE",
        "MISSINGPL"
    ],
});

impl Typed for FlowSchema {
    fn set_defaults(&mut self) {
        self.status.get_or_insert_default();
        if self.spec.matching_precedence.unwrap_or(0) == 0 {
            self.spec.matching_precedence = Some(DEFAULT_PRECEDENCE);
        }
    }

    fn validate(&self, errors: &mut Errors) {
        let spec = &self.spec;
        if let Some(name @ (EXEMPT | CATCH_ALL)) = self.metadata.name.as_deref() {
            let text = "is a built-in FlowSchema that cannot be replaced; choose another name";
            errors.invalid("metadata.name", name, text);
        }
        let precedence = spec.matching_precedence.unwrap_or(DEFAULT_PRECEDENCE);
        if !(2..=MAX_PRECEDENCE).contains(&precedence) {
            let text = format!("must be between 2 and {MAX_PRECEDENCE}; 1 is that of {EXEMPT:?}");
            errors.invalid("spec.matchingPrecedence", precedence, text);
        }
        let method = spec.distinguisher_method.as_ref().map(|method| method.type_.as_str());
        errors.one_of("spec.distinguisherMethod.type", method, &["ByNamespace", "ByUser"]);
        let level = &spec.priority_level_configuration.name;
        required(level, "spec.priorityLevelConfiguration.name", names::dns1123_subdomain, errors);
        for (index, rule) in spec.rules.iter().flatten().enumerate() {
            validate_rule(rule, &format!("spec.rules[{index}]"), errors);
        }
        let conditions = self.status.iter().flat_map(|status| status.conditions.iter().flatten());
        validate_conditions(conditions.map(|condition| condition.type_.as_str()), errors);
    }

    fn cells(&self, _now: Timestamp) -> Vec<String> {
        let spec = &self.spec;
        let method = spec.distinguisher_method.as_ref();
        let mut conditions = self.status.iter().flat_map(|all| all.conditions.iter().flatten());
        let dangling = conditions.find(|condition| condition.type_ == "Dangling");
        vec![
            spec.priority_level_configuration.name.clone(),
            spec.matching_precedence.unwrap_or(DEFAULT_PRECEDENCE).to_string(),
            method.map_or_else(|| "<none>".to_owned(), |method| method.type_.clone()),
            dangling.and_then(|one| one.status.clone()).unwrap_or_else(|| "?".to_owned()),
        ]
    }
}

/// Checks the types of the conditions in a status.
pub(super) fn validate_conditions<'a>(types: impl Iterator<Item = &'a str>, errors: &mut Errors) {
    let mut seen = BTreeSet::new();
    for (index, name) in types.enumerate() {
        let path = format!("status.conditions[{index}].type");
        if name.is_empty() {
            errors.required(path, "must not be empty");
        } else if !seen.insert(name) {
            errors.duplicate(path, name);
        }
    }
}

fn required(value: &str, path: &str, rule: fn(&str) -> Check, errors: &mut Errors) {
    if value.is_empty() {
        errors.required(path, "must not be empty");
    } else {
        errors.check(path, Some(value), rule);
    }
}

fn validate_rule(rule: &PolicyRulesWithSubjects, path: &str, errors: &mut Errors) {
    if rule.subjects.is_empty() {
        errors.required(format!("{path}.subjects"), "must contain at least one value");
    }
    for (index, subject) in rule.subjects.iter().enumerate() {
        validate_subject(subject, &format!("{path}.subjects[{index}]"), errors);
    }
    let resources = rule.resource_rules.as_deref().unwrap_or_default();
    let urls = rule.non_resource_rules.as_deref().unwrap_or_default();
    if resources.is_empty() && urls.is_empty() {
        errors.required(path, "at least one of resourceRules and nonResourceRules must be set");
    }
    for (index, rule) in resources.iter().enumerate() {
        validate_resource_rule(rule, &format!("{path}.resourceRules[{index}]"), errors);
    }
    for (index, rule) in urls.iter().enumerate() {
        validate_url_rule(rule, &format!("{path}.nonResourceRules[{index}]"), errors);
    }
}

fn validate_subject(subject: &Subject, path: &str, errors: &mut Errors) {
    let members = [
        ("Group", "group", subject.group.is_some()),
        ("ServiceAccount", "serviceAccount", subject.service_account.is_some()),
        ("User", "user", subject.user.is_some()),
    ];
    let kinds = members.map(|(kind, ..)| kind);
    errors.one_of(format!("{path}.kind"), Some(subject.kind.as_str()), &kinds);
    for (kind, field, is_set) in members {
        let path = format!("{path}.{field}");
        if subject.kind == kind && !is_set {
            errors.required(path, &format!("must be set when kind is {kind}"));
        } else if subject.kind != kind && is_set {
            errors.forbidden(path, format!("requires the kind {kind}"));
        }
    }
    if let Some(user) = &subject.user {
        required(&user.name, &format!("{path}.user.name"), any, errors);
    }
    if let Some(group) = &subject.group {
        required(&group.name, &format!("{path}.group.name"), any, errors);
    }
    if let Some(account) = &subject.service_account {
        let path = format!("{path}.serviceAccount");
        required(&account.namespace, &format!("{path}.namespace"), names::dns1123_label, errors);
        if account.name != "*" {
            required(&account.name, &format!("{path}.name"), names::dns1123_subdomain, errors);
        }
    }
}

fn validate_resource_rule(rule: &ResourcePolicyRule, path: &str, errors: &mut Errors) {
    validate_list(&rule.verbs, &format!("{path}.verbs"), verb, errors);
    validate_list(&rule.api_groups, &format!("{path}.apiGroups"), any, errors);
    validate_list(&rule.resources, &format!("{path}.resources"), any, errors);
    let namespaces = rule.namespaces.as_deref().unwrap_or_default();
    if !namespaces.is_empty() || rule.cluster_scope != Some(true) {
        validate_list(namespaces, &format!("{path}.namespaces"), names::dns1123_label, errors);
    }
}

fn validate_url_rule(rule: &NonResourcePolicyRule, path: &str, errors: &mut Errors) {
    validate_list(&rule.verbs, &format!("{path}.verbs"), verb, errors);
    validate_list(&rule.non_resource_urls, &format!("{path}.nonResourceURLs"), url, errors);
}

/// A list is `["*"]`, or one or more values that satisfy `rule`.
fn validate_list(list: &[String], path: &str, rule: fn(&str) -> Check, errors: &mut Errors) {
    if list.is_empty() {
        errors.required(path, "must contain at least one value");
    } else if !list.iter().any(|value| value == "*") {
        for (index, value) in list.iter().enumerate() {
            errors.check(format!("{path}[{index}]"), Some(value.as_str()), rule);
        }
    } else if list.len() > 1 {
        errors.invalid(path, "*", "must be the only value if it is present");
    }
}

fn any(_: &str) -> Check {
    Ok(())
}

fn verb(text: &str) -> Check {
    if VERBS.contains(&text) { Ok(()) } else { Err(format!("must be one of {}", VERBS.join(", "))) }
}

fn url(text: &str) -> Check {
    let has_inner_wildcard = text.strip_suffix("/*").unwrap_or(text).contains('*');
    if !text.starts_with('/') || text.contains(' ') || text.contains("//") || has_inner_wildcard {
        return Err("must be a path such as /metrics, or a prefix such as /healthz/*".into());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::kinds_test::{ready, with, wrong};

    #[test]
    fn defaults_and_validation() {
        let schema = json!({
            "apiVersion": "flowcontrol.apiserver.k8s.io/v1", "kind": "FlowSchema",
            "metadata": {"name": "a"},
            "spec": {"priorityLevelConfiguration": {"name": "low"}, "rules": [{
                "subjects": [{"kind": "User", "user": {"name": "ann"}}],
                "resourceRules": [
                    {"verbs": ["get"], "apiGroups": [""], "resources": ["*"], "clusterScope": true},
                ],
                "nonResourceRules": [{"verbs": ["*"], "nonResourceURLs": ["/healthz/*"]}],
            }]},
        });
        assert_eq!(ready(schema.clone())["spec"]["matchingPrecedence"], 1000);
        assert_eq!(wrong(schema.clone()), [""; 0]);
        for (pointer, value, path) in [
            ("/metadata/name", json!("exempt"), "metadata.name"),
            ("/spec/matchingPrecedence", json!(1), "matchingPrecedence"),
            ("/spec/distinguisherMethod", json!({"type": "ByPod"}), "distinguisherMethod.type"),
            ("/spec/rules/0/subjects/0/group", json!({"name": "g"}), "subjects[0].group"),
            ("/spec/rules/0/resourceRules/0/verbs", json!(["*", "get"]), "verbs"),
            ("/spec/rules/0/resourceRules/0/clusterScope", json!(false), "namespaces"),
            ("/spec/rules/0/nonResourceRules/0/nonResourceURLs", json!(["/a*"]), "URLs[0]"),
        ] {
            let errors = wrong(with(schema.clone(), pointer, value));
            assert!(errors.len() == 1 && errors[0].contains(path), "{pointer}: {errors:?}");
        }
    }
}
