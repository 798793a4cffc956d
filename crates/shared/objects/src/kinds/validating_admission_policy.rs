//! ValidatingAdmissionPolicy kind: defaults, validation and table columns.

use std::collections::HashSet;

use jiff::Timestamp;
use k8s_openapi::api::admissionregistration::v1::{
    MatchResources, NamedRuleWithOperations, RuleWithOperations, ValidatingAdmissionPolicy,
    ValidatingAdmissionPolicySpec,
};

use crate::error::Errors;
use crate::kind::{Typed, kind};
use crate::validation::{names, webhook};
use crate::{cel, selector};

kind!(ValidatingAdmissionPolicy {
    singular: "validatingadmissionpolicy",
    categories: &["api-extensions"],
    has_status: true,
    on_restore: RollBack,
    columns: ["NAME", "VALIDATIONS", "PARAMKIND", "AGE"],
});

const MAX_MATCH_CONDITIONS: usize = 64;
/// Variables, validations and audit annotations of one policy together.
const MAX_EXPRESSIONS: usize = 512;

impl Typed for ValidatingAdmissionPolicy {
    fn set_defaults(&mut self) {
        self.status.get_or_insert_default();
        let spec = self.spec.get_or_insert_default();
        spec.failure_policy.get_or_insert_with(|| "Fail".into());
        spec.match_constraints.iter_mut().for_each(default_match);
    }

    fn validate(&self, errors: &mut Errors) {
        let spec = self.spec.clone().unwrap_or_default();
        errors.one_of("spec.failurePolicy", spec.failure_policy.as_deref(), &["Fail", "Ignore"]);
        if let Some(param) = &spec.param_kind {
            for (field, value) in [("apiVersion", &param.api_version), ("kind", &param.kind)] {
                errors.not_empty(
                    format!("spec.paramKind.{field}"),
                    value.as_deref().unwrap_or_default(),
                );
            }
            let version = names::non_empty(&param.api_version);
            errors.check("spec.paramKind.apiVersion", version, group_version);
            let rule = |kind: &str| names::dns1035_label(&kind.to_ascii_lowercase());
            errors.check("spec.paramKind.kind", names::non_empty(&param.kind), rule);
        }
        match &spec.match_constraints {
            None => errors.required("spec.matchConstraints", ""),
            Some(constraints) => {
                if count(&constraints.resource_rules) == 0 {
                    errors.required("spec.matchConstraints.resourceRules", "");
                }
                validate_match(constraints, "spec.matchConstraints", errors);
            }
        }
        let checks = count(&spec.validations) + count(&spec.audit_annotations);
        if checks == 0 {
            let message = "validations or auditAnnotations must contain at least one item";
            errors.required("spec.validations", message);
        }
        if count(&spec.match_conditions) > MAX_MATCH_CONDITIONS {
            let message = format!("must have at most {MAX_MATCH_CONDITIONS} items");
            errors.forbidden("spec.matchConditions", message);
        } else if checks + count(&spec.variables) > MAX_EXPRESSIONS {
            let message = format!(
                "must have at most {MAX_EXPRESSIONS} variables, validations and auditAnnotations"
            );
            errors.forbidden("spec", message);
        } else {
            validate_expressions(&spec, errors);
        }
    }

    fn cells(&self, _now: Timestamp) -> Vec<String> {
        let spec = self.spec.clone().unwrap_or_default();
        let param = spec.param_kind.map_or_else(
            || "<unset>".into(),
            |p| format!("{}/{}", p.api_version.unwrap_or_default(), p.kind.unwrap_or_default()),
        );
        vec![count(&spec.validations).to_string(), param]
    }
}

fn group_version(text: &str) -> names::Check {
    let (group, version) = text.split_once('/').unwrap_or(("", text));
    if !group.is_empty() {
        names::dns1123_subdomain(group)?;
    }
    names::dns1035_label(version)
}

fn count<T>(list: &Option<Vec<T>>) -> usize {
    list.as_ref().map_or(0, Vec::len)
}

fn validate_expressions(spec: &ValidatingAdmissionPolicySpec, errors: &mut Errors) {
    let variables = spec.variables.iter().flatten();
    let qualified: Vec<_> = variables.clone().map(|v| format!("variables.{}", v.name)).collect();
    let mut declared = vec!["object", "oldObject", "request", "namespaceObject"];
    declared.extend(spec.param_kind.as_ref().map(|_| "params"));
    let mut seen = HashSet::new();
    for (index, condition) in spec.match_conditions.iter().flatten().enumerate() {
        let path = format!("spec.matchConditions[{index}]");
        validate_key(&condition.name, format!("{path}.name"), &mut seen, errors);
        compile(&condition.expression, format!("{path}.expression"), &declared, errors);
    }
    for (index, (variable, qualified)) in variables.zip(&qualified).enumerate() {
        let (path, name) = (format!("spec.variables[{index}]"), &variable.name);
        if !name.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_')
            || !name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
        {
            errors.invalid(format!("{path}.name"), name, "name is not a valid CEL identifier");
        } else if declared.contains(&qualified.as_str()) {
            errors.duplicate(format!("{path}.name"), name);
        }
        compile(&variable.expression, format!("{path}.expression"), &declared, errors);
        declared.push(qualified.as_str());
    }
    for (index, validation) in spec.validations.iter().flatten().enumerate() {
        let at = |field: &str| format!("spec.validations[{index}].{field}");
        compile(&validation.expression, at("expression"), &declared, errors);
        if let Some(text) = validation.message_expression.as_deref().filter(|t| !t.is_empty()) {
            compile(text, at("messageExpression"), &declared, errors);
        }
        if let Some(text) = validation.message.as_deref().filter(|t| t.trim().contains('\n')) {
            errors.invalid(at("message"), text, "message must not contain line breaks");
        } else if names::non_empty(&validation.message).is_some_and(|t| t.trim().is_empty()) {
            errors.invalid(at("message"), &validation.message, "must not be blank");
        }
        let reasons = ["Forbidden", "Invalid", "RequestEntityTooLarge", "Unauthorized"];
        errors.one_of(at("reason"), validation.reason.as_deref(), &reasons);
    }
    seen.clear();
    for (index, annotation) in spec.audit_annotations.iter().flatten().enumerate() {
        let path = format!("spec.auditAnnotations[{index}]");
        validate_key(&annotation.key, format!("{path}.key"), &mut seen, errors);
        if annotation.key.contains('/') {
            errors.invalid(format!("{path}.key"), &annotation.key, "must not contain '/'");
        }
        let size = annotation.value_expression.trim().len();
        errors.max_bytes(format!("{path}.valueExpression"), size, 5 * 1024);
        compile(&annotation.value_expression, format!("{path}.valueExpression"), &declared, errors);
    }
}

fn validate_key(key: &str, path: String, seen: &mut HashSet<String>, errors: &mut Errors) {
    if let Err(message) = names::label_key(key) {
        errors.invalid(path, key, message);
    } else if !seen.insert(key.to_owned()) {
        errors.duplicate(path, key);
    }
}

fn compile(expression: &str, path: String, declared: &[&str], errors: &mut Errors) {
    if expression.trim().is_empty() {
        errors.required(path, "expression is not specified");
    } else if let Err(why) = cel::compile_with(expression, declared) {
        errors.invalid(path, expression, format!("compilation failed: {why}"));
    }
}

pub(super) fn default_match(resources: &mut MatchResources) {
    resources.match_policy.get_or_insert_with(|| "Equivalent".into());
    resources.namespace_selector.get_or_insert_default();
    resources.object_selector.get_or_insert_default();
    let lists = [&mut resources.resource_rules, &mut resources.exclude_resource_rules];
    for rule in lists.into_iter().flatten().flatten() {
        rule.scope.get_or_insert_with(|| "*".into());
    }
}

pub(super) fn validate_match(resources: &MatchResources, path: &str, errors: &mut Errors) {
    let policy = resources.match_policy.as_deref();
    errors.one_of(format!("{path}.matchPolicy"), policy, &["Equivalent", "Exact"]);
    for (field, labels) in [
        ("namespaceSelector", &resources.namespace_selector),
        ("objectSelector", &resources.object_selector),
    ] {
        if let Some(labels) = labels {
            selector::validate(labels, &format!("{path}.{field}"), errors);
        }
    }
    for (field, rules) in [
        ("resourceRules", &resources.resource_rules),
        ("excludeResourceRules", &resources.exclude_resource_rules),
    ] {
        for (index, rule) in rules.iter().flatten().enumerate() {
            let mut seen = HashSet::new();
            for (name_index, name) in rule.resource_names.iter().flatten().enumerate() {
                let path = format!("{path}.{field}[{index}].resourceNames[{name_index}]");
                errors.check(&path, Some(name), names::path_segment);
                if !seen.insert(name) {
                    errors.duplicate(path, name);
                }
            }
            let NamedRuleWithOperations {
                api_groups,
                api_versions,
                operations,
                resources,
                scope,
                ..
            } = rule.clone();
            let rule =
                RuleWithOperations { api_groups, api_versions, operations, resources, scope };
            webhook::validate_rule(&rule, &format!("{path}.{field}[{index}]"), errors);
        }
    }
}
