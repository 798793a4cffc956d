//! RBAC defaulting, validation and table cells, shared by Roles, ClusterRoles and their bindings.

use k8s_openapi::api::rbac::v1::{ClusterRole, PolicyRule, RoleRef, Subject};

use crate::error::{Errors, FieldError};
use crate::validation::names;
use crate::validation::pod_spec::default_text;

/// The group of roles and of the names of users and groups.
pub const GROUP: &str = "rbac.authorization.k8s.io";

/// Marks a ClusterRole whose rules the aggregation controller has copied from other roles.
pub const AGGREGATED_ANNOTATION: &str = "quorate.dev/rules-aggregated";

/// A ClusterRole's rules, unless they are copies of the rules that it aggregates.
#[must_use]
pub fn own_rules(role: &ClusterRole) -> &[PolicyRule] {
    let annotations = role.metadata.annotations.as_ref();
    let copied = role.aggregation_rule.is_some()
        && annotations.is_some_and(|all| all.contains_key(AGGREGATED_ANNOTATION));
    if copied { &[] } else { role.rules.as_deref().unwrap_or_default() }
}

fn empty(list: Option<&Vec<String>>) -> bool {
    list.is_none_or(Vec::is_empty)
}

/// Checks the rules of a role.
pub(crate) fn validate_rules(rules: Option<&[PolicyRule]>, namespaced: bool, errors: &mut Errors) {
    for (index, rule) in rules.into_iter().flatten().enumerate() {
        let path = format!("rules[{index}]");
        if rule.verbs.is_empty() {
            errors.required(format!("{path}.verbs"), "verbs must contain at least one value");
        }
        if !empty(rule.non_resource_urls.as_ref()) {
            let field = format!("{path}.nonResourceURLs");
            let others = [&rule.api_groups, &rule.resources, &rule.resource_names];
            if namespaced {
                let text = "namespaced rules cannot apply to non-resource URLs";
                errors.invalid(field, &rule.non_resource_urls, text);
            } else if others.into_iter().any(|list| !empty(list.as_ref())) {
                let text = "rules cannot apply to both regular resources and non-resource URLs";
                errors.invalid(field, &rule.non_resource_urls, text);
            }
            continue;
        }
        if empty(rule.api_groups.as_ref()) {
            let text = "resource rules must supply at least one api group";
            errors.required(format!("{path}.apiGroups"), text);
        }
        if empty(rule.resources.as_ref()) {
            let text = "resource rules must supply at least one resource";
            errors.required(format!("{path}.resources"), text);
        }
    }
}

/// What Kubernetes fills in when a binding names no groups.
pub(crate) fn default_binding(role: &mut RoleRef, subjects: Option<&mut Vec<Subject>>) {
    default_text(&mut role.api_group, GROUP);
    for subject in subjects.into_iter().flatten() {
        if matches!(subject.kind.as_str(), "User" | "Group") {
            default_text(&mut subject.api_group, GROUP);
        }
    }
}

/// Checks a RoleBinding (`namespaced`) or a ClusterRoleBinding.
pub(crate) fn validate_binding(
    role: &RoleRef,
    subjects: Option<&[Subject]>,
    namespaced: bool,
    errors: &mut Errors,
) {
    let roles: &[&str] = if namespaced { &["Role", "ClusterRole"] } else { &["ClusterRole"] };
    errors.one_of("roleRef.apiGroup", role.api_group.as_deref(), &[GROUP]);
    errors.one_of("roleRef.kind", Some(&role.kind), roles);
    errors.required_name("roleRef.name", &role.name, names::path_segment);
    for (index, subject) in subjects.into_iter().flatten().enumerate() {
        validate_subject(subject, &format!("subjects[{index}]"), namespaced, errors);
    }
}

fn validate_subject(subject: &Subject, path: &str, namespaced: bool, errors: &mut Errors) {
    errors.not_empty(format!("{path}.name"), &subject.name);
    let group = subject.api_group.as_deref().unwrap_or_default();
    match subject.kind.as_str() {
        "ServiceAccount" => {
            let name = Some(subject.name.as_str()).filter(|name| !name.is_empty());
            errors.check(format!("{path}.name"), name, names::dns1123_subdomain);
            errors.one_of(format!("{path}.apiGroup"), Some(group), &[""]);
            // In a RoleBinding the authorizer uses the binding's namespace.
            if !namespaced && subject.namespace.as_deref().unwrap_or_default().is_empty() {
                errors.required(format!("{path}.namespace"), "");
            }
        }
        "User" | "Group" => errors.one_of(format!("{path}.apiGroup"), Some(group), &[GROUP]),
        other => {
            let kinds = ["Group", "ServiceAccount", "User"];
            errors.push(FieldError::not_supported(format!("{path}.kind"), other, &kinds));
        }
    }
}

/// What a binding binds is what it is: Kubernetes wants it deleted and made again.
pub(crate) fn validate_role_ref(new: &RoleRef, old: &RoleRef, errors: &mut Errors) {
    if new != old {
        errors.invalid("roleRef", new, "cannot change roleRef");
    }
}

/// The cells of a binding: ROLE, USERS, GROUPS, SERVICEACCOUNTS.
pub(crate) fn binding_cells(role: &RoleRef, subjects: Option<&[Subject]>) -> Vec<String> {
    let named = |kind: &str| {
        let of_kind = subjects.into_iter().flatten().filter(|subject| subject.kind == kind);
        let names = of_kind.map(|subject| match &subject.namespace {
            Some(namespace) if kind == "ServiceAccount" => format!("{namespace}/{}", subject.name),
            _ => subject.name.clone(),
        });
        names.collect::<Vec<_>>().join(", ")
    };
    vec![
        format!("{}/{}", role.kind, role.name),
        named("User"),
        named("Group"),
        named("ServiceAccount"),
    ]
}

#[cfg(test)]
#[path = "rbac_test.rs"]
mod tests;
