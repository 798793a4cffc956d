//! `ObjectMeta` validation, common to all kinds.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use crate::error::{Errors, FieldError, FieldErrorKind};
use crate::kind::Kind;
use crate::last_applied;
use crate::validation::names::{self, Check};
use crate::validation::ratchet;

/// All annotations of an object together, in bytes.
const ANNOTATIONS_MAX: usize = 256 * 1024;

pub(crate) fn validate(kind: &Kind, meta: &ObjectMeta, errors: &mut Errors) {
    validate_name(kind, meta, errors);
    let namespace = meta.namespace.as_deref().unwrap_or_default();
    if kind.namespaced && namespace.is_empty() {
        errors.required("metadata.namespace", "");
    } else if kind.namespaced {
        errors.check("metadata.namespace", Some(namespace), names::dns1123_label);
    } else if !namespace.is_empty() {
        errors.forbidden("metadata.namespace", "not allowed on this type");
    }
    validate_labels(meta.labels.as_ref(), "metadata.labels", errors);
    validate_annotations(meta.annotations.as_ref(), errors);
    for (index, owner) in meta.owner_references.iter().flatten().enumerate() {
        let path = |field: &str| format!("metadata.ownerReferences[{index}].{field}");
        for (field, value) in [
            ("apiVersion", &owner.api_version),
            ("kind", &owner.kind),
            ("name", &owner.name),
            ("uid", &owner.uid),
        ] {
            if value.is_empty() {
                errors.required(path(field), "must not be empty");
            }
        }
    }
    let controllers = meta.owner_references.iter().flatten();
    if controllers.filter(|owner| owner.controller == Some(true)).count() > 1 {
        errors.invalid(
            "metadata.ownerReferences",
            "",
            "Only one reference can have Controller set to true",
        );
    }
    for (index, finalizer) in meta.finalizers.iter().flatten().enumerate() {
        errors.check(format!("metadata.finalizers[{index}]"), Some(finalizer), names::label_key);
    }
}

fn validate_name(kind: &Kind, meta: &ObjectMeta, errors: &mut Errors) {
    let Some(name) = meta.name.as_deref().filter(|name| !name.is_empty()) else {
        errors.required("metadata.name", "name or generateName is required");
        return;
    };
    errors.check("metadata.name", Some(name), name_rule(kind));
}

fn name_rule(kind: &Kind) -> fn(&str) -> Check {
    match (kind.group, kind.kind) {
        ("", "Namespace") => names::dns1123_label,
        ("", "Service") => names::service_name,
        ("", "Event") | ("policy", "PodDisruptionBudget") | (crate::validation::rbac::GROUP, _) => {
            names::path_segment
        }
        ("certificates.k8s.io", "CertificateSigningRequest") => names::path_segment,
        ("networking.k8s.io", "IPAddress") => canonical_ip,
        _ => names::dns1123_subdomain,
    }
}

fn canonical_ip(text: &str) -> Check {
    match text.parse::<std::net::IpAddr>().map(|address| address.to_string()) {
        Ok(canonical) if canonical == text => Ok(()),
        Ok(canonical) => Err(format!("must be in canonical form ({canonical})")),
        Err(_) => Err("must be a valid IP address, such as 10.9.8.7 or 2001:db8::ffff".into()),
    }
}

/// Checks the rules that the metadata of stored objects may violate.
pub(crate) fn validate_ratcheted(
    kind: &Kind,
    new: &ObjectMeta,
    old: Option<&ObjectMeta>,
    errors: &mut Errors,
) {
    ratchet::validate(new, old, |meta, errors| check_ratcheted(kind, meta, errors), errors);
}

fn check_ratcheted(kind: &Kind, meta: &ObjectMeta, errors: &mut Errors) {
    if let Some(prefix) = names::non_empty(&meta.generate_name) {
        // The generated suffix follows a trailing dash.
        let masked = prefix.strip_suffix('-').map(|start| format!("{start}a"));
        if let Err(message) = name_rule(kind)(masked.as_deref().unwrap_or(prefix)) {
            errors.invalid("metadata.generateName", prefix, message);
        }
    }
    for owner in meta.owner_references.iter().flatten() {
        let version = &owner.api_version;
        if version.ends_with('/') || version.matches('/').count() > 1 {
            let text = "must be VERSION or GROUP/VERSION";
            errors.invalid("metadata.ownerReferences.apiVersion", version, text);
        } else if version == "v1" && owner.kind == "Event" {
            errors.invalid("metadata.ownerReferences", &owner.name, "an Event cannot be an owner");
        }
    }
    let finalizers = meta.finalizers.as_deref().unwrap_or_default();
    if ["orphan", "foregroundDeletion"].iter().all(|one| finalizers.iter().any(|f| f == one)) {
        errors.forbidden("metadata.finalizers", "orphan and foregroundDeletion cannot both be set");
    }
    if !allows_plain_finalizers(kind) {
        for (index, name) in finalizers.iter().enumerate() {
            errors.check(format!("metadata.finalizers[{index}]"), Some(name), finalizer_domain);
        }
    }
}

/// Kubernetes requires a domain in the finalizers of most built-in kinds, but not of these.
fn allows_plain_finalizers(kind: &Kind) -> bool {
    const GROUPS: [&str; 6] = [
        "admissionregistration.k8s.io",
        "apiextensions.k8s.io",
        "apiregistration.k8s.io",
        "coordination.k8s.io",
        "node.k8s.io",
        "policy",
    ];
    kind.is_custom() || kind.kind == "Event" || GROUPS.contains(&kind.group)
}

/// A finalizer is one of the standard ones, or has a domain.
pub(crate) fn finalizer_domain(name: &str) -> Check {
    if name.contains('/') || matches!(name, "foregroundDeletion" | "kubernetes" | "orphan") {
        return Ok(());
    }
    Err("must be a standard finalizer or have a domain, such as example.com/name".into())
}

/// Checks label keys and values.
pub(crate) fn validate_labels(
    labels: Option<&BTreeMap<String, String>>,
    path: &str,
    errors: &mut Errors,
) {
    for (key, value) in labels.into_iter().flatten() {
        errors.check(path, Some(key), names::label_key);
        errors.check(path, Some(value), names::label_value);
    }
}

fn validate_annotations(annotations: Option<&BTreeMap<String, String>>, errors: &mut Errors) {
    let mut size = 0;
    for (key, value) in annotations.into_iter().flatten() {
        size += key.len() + value.len();
        // Keys of annotations may have capitals in the prefix.
        if let Err(message) = names::label_key(&key.to_ascii_lowercase()) {
            errors.invalid("metadata.annotations", key, message);
        }
    }
    if size > ANNOTATIONS_MAX
        && annotations.is_some_and(|all| all.contains_key(last_applied::ANNOTATION))
    {
        let message = format!(
            "must have at most {ANNOTATIONS_MAX} bytes; `apply` copies the manifest into an \
             annotation, so use `kubectl apply --server-side` or `kubectl create`"
        );
        errors.push(FieldError::new(
            FieldErrorKind::TooLong,
            "metadata.annotations",
            None,
            message,
        ));
    } else {
        errors.max_bytes("metadata.annotations", size, ANNOTATIONS_MAX);
    }
}

pub(crate) fn validate_update(new: &ObjectMeta, old: &ObjectMeta, errors: &mut Errors) {
    errors.immutable("metadata.name", &new.name, &old.name);
    errors.immutable("metadata.namespace", &new.namespace, &old.namespace);
    errors.immutable("metadata.uid", &new.uid, &old.uid);
    if old.deletion_timestamp.is_some() {
        let known = old.finalizers.as_deref().unwrap_or_default();
        let added = new.finalizers.iter().flatten().any(|f| !known.contains(f));
        if added {
            errors.forbidden(
                "metadata.finalizers",
                "no new finalizers can be added if the object is being deleted",
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_manifest_too_large_for_apply_gets_a_remedy() {
        for (key, has_remedy) in [(last_applied::ANNOTATION, true), ("other", false)] {
            let mut errors = Errors::default();
            let annotations = BTreeMap::from([(key.to_owned(), "x".repeat(ANNOTATIONS_MAX))]);
            validate_annotations(Some(&annotations), &mut errors);
            let text = errors.0[0].to_string();
            assert!(
                text.starts_with("metadata.annotations: Too long: must have at most 262144 bytes")
            );
            assert_eq!(text.contains("--server-side"), has_remedy);
        }
    }
}
