//! Rules for `env`, `envFrom` and downward API selectors.

use k8s_openapi::api::core::v1::{
    Container, EnvVarSource, ObjectFieldSelector, ResourceFieldSelector,
};

use super::path::{Path, given, indexed};
use crate::error::Errors;
use crate::validation::names;
use crate::values::quantity::canonical;

const ENV_FIELDS: [&str; 9] = [
    "metadata.name",
    "metadata.namespace",
    "metadata.uid",
    "spec.nodeName",
    "spec.serviceAccountName",
    "status.hostIP",
    "status.hostIPs",
    "status.podIP",
    "status.podIPs",
];
const RESOURCES: [&str; 6] = [
    "limits.cpu",
    "limits.ephemeral-storage",
    "limits.memory",
    "requests.cpu",
    "requests.ephemeral-storage",
    "requests.memory",
];
const BYTE_DIVISORS: [&str; 13] =
    ["1", "1k", "1M", "1G", "1T", "1P", "1E", "1Ki", "1Mi", "1Gi", "1Ti", "1Pi", "1Ei"];
const SEVERAL_SOURCES: &str = "may not have more than one field specified at a time";

pub(super) fn check(container: &Container, path: Path<'_>, errors: &mut Errors) {
    for (index, variable) in indexed(&container.env) {
        if let Some(source) = &variable.value_from {
            check_source(source, path.item("env", index).field("valueFrom"), errors);
        }
    }
    for (index, source) in indexed(&container.env_from) {
        let item = path.item("envFrom", index);
        item.field("prefix").optional(&source.prefix, names::env_name, errors);
        let references = [
            ("configMapRef.name", source.config_map_ref.as_ref().map(|one| &one.name)),
            ("secretRef.name", source.secret_ref.as_ref().map(|one| &one.name)),
        ];
        for (field, name) in references {
            if let Some(name) = name {
                // Kubernetes checks these names as prefixes, which may end in a hyphen.
                let rule = |name: &str| names::dns1123_subdomain(name.trim_end_matches('-'));
                item.field(field).require(name, rule, errors);
            }
        }
        let text = match (&source.config_map_ref, &source.secret_ref) {
            (None, None) => "must specify one of: `configMapRef` or `secretRef`",
            (Some(_), Some(_)) => SEVERAL_SOURCES,
            _ => continue,
        };
        errors.invalid(path.field("envFrom"), "", text);
    }
}

fn check_source(source: &EnvVarSource, path: Path<'_>, errors: &mut Errors) {
    let mut sources = 0;
    if let Some(selector) = &source.field_ref {
        sources += 1;
        check_field_ref(selector, &ENV_FIELDS, path.field("fieldRef"), errors);
    }
    if let Some(selector) = &source.resource_field_ref {
        sources += 1;
        check_resource_ref(selector, path.field("resourceFieldRef"), errors);
    }
    for (field, selector) in [
        ("configMapKeyRef", source.config_map_key_ref.as_ref().map(|one| (&one.name, &one.key))),
        ("secretKeyRef", source.secret_key_ref.as_ref().map(|one| (&one.name, &one.key))),
    ] {
        let Some((name, key)) = selector else { continue };
        sources += 1;
        let path = path.field(field);
        path.field("name").check(name, names::dns1123_subdomain, errors);
        path.field("key").require(key, names::config_key, errors);
    }
    if sources == 0 {
        let text = "must specify one of: `fieldRef`, `resourceFieldRef`, `configMapKeyRef` or \
                    `secretKeyRef`";
        errors.invalid(path, "", text);
    } else if sources > 1 {
        errors.invalid(path, "", SEVERAL_SOURCES);
    }
}

/// The selector must name one of `supported`, a label or an annotation.
pub(super) fn check_field_ref(
    selector: &ObjectFieldSelector,
    supported: &[&str],
    path: Path<'_>,
    errors: &mut Errors,
) {
    let field = selector.field_path.as_str();
    let field_path = path.field("fieldPath");
    if field.is_empty() {
        return errors.required(field_path, "");
    }
    if let Some(version) = given(&selector.api_version).filter(|version| *version != "v1") {
        let text = format!("error converting fieldPath: unsupported pod version: {version}");
        return errors.invalid(field_path, field, text);
    }
    match field.strip_suffix("']").and_then(|rest| rest.split_once("['")) {
        Some(("metadata.labels", key)) => path.check(key, names::label_key, errors),
        Some(("metadata.annotations", key)) => {
            path.check(key, |key| names::label_key(&key.to_ascii_lowercase()), errors);
        }
        Some(_) => errors.invalid(path, field, "does not support subscript"),
        None => errors.one_of(field_path, Some(field), supported),
    }
}

pub(super) fn check_resource_ref(
    selector: &ResourceFieldSelector,
    path: Path<'_>,
    errors: &mut Errors,
) {
    let resource = selector.resource.as_str();
    if resource.is_empty() {
        return errors.required(path.field("resource"), "");
    }
    let huge =
        resource.starts_with("limits.hugepages-") || resource.starts_with("requests.hugepages-");
    if !huge && !RESOURCES.contains(&resource) {
        return errors.one_of(path.field("resource"), Some(resource), &RESOURCES);
    }
    let Some(divisor) = &selector.divisor else { return };
    let divisor = canonical(&divisor.0).unwrap_or_else(|| divisor.0.clone());
    let name = resource.split_once('.').map_or(resource, |(_, name)| name);
    let allowed: &[&str] = if name == "cpu" { &["1m", "1"] } else { &BYTE_DIVISORS };
    if divisor != "0" && !allowed.contains(&divisor.as_str()) {
        let list = allowed.join(", ");
        let text = format!("only divisor's values {list} are supported with the {name} resource");
        errors.invalid(path.field("divisor"), resource, text);
    }
}
