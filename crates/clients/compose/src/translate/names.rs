//! Kubernetes' rules for names and labels, and the conversion of Compose's laxer names.

use sha2::{Digest as _, Sha256};

const MAX_LABEL_BYTES: usize = 63;
const MAX_SUBDOMAIN_BYTES: usize = 253;
/// Leaves room for the suffixes of a service's other objects.
const MAX_WORKLOAD_BYTES: usize = 52;
const HASH_DIGITS: usize = 10;

/// The default namespace of a project.
#[must_use]
pub fn namespace_name(project: &str) -> String {
    dns_label(project)
}

/// The value of [`PROJECT_LABEL`](super::PROJECT_LABEL). Unlike [`namespace_name`], it differs for
/// different projects.
#[must_use]
pub fn project_label(project: &str) -> String {
    label_value(project)
}

/// The value of [`SERVICE_LABEL`](super::SERVICE_LABEL), which is also the name of a service's
/// workload, container and Service.
#[must_use]
pub fn service_label(service: &str) -> String {
    let name = sanitised(service, MAX_WORKLOAD_BYTES);
    if name.starts_with(|c: char| c.is_ascii_lowercase()) {
        name
    } else {
        sanitised(&format!("s-{service}"), MAX_WORKLOAD_BYTES)
    }
}

/// The name of an object that is not scoped to the project; unchanged if it is valid.
pub(super) fn object(name: &str) -> String {
    if is_dns_subdomain(name) { name.to_owned() } else { dns_label(name) }
}

pub(super) fn dns_label(name: &str) -> String {
    sanitised(name, MAX_LABEL_BYTES)
}

/// A label value, or the name part of a label key. Different names give different results.
pub(super) fn label_value(name: &str) -> String {
    if !name.is_empty() && is_label_value(name) {
        return name.to_owned();
    }
    format!("{}-{}", sanitised(name, MAX_LABEL_BYTES - HASH_DIGITS - 1), hash(name))
}

/// A key of a ConfigMap or Secret.
pub(super) fn data_key(name: &str) -> String {
    let allowed = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    let valid = name.chars().all(allowed) && (1..=MAX_SUBDOMAIN_BYTES).contains(&name.len());
    if valid && name != "." && !name.starts_with("..") {
        name.to_owned()
    } else {
        label_value(name)
    }
}

/// Lowercase letters, digits and inner hyphens. A name that is too long ends in a hash.
fn sanitised(name: &str, limit: usize) -> String {
    let plain = |c: char| if c.is_ascii_alphanumeric() { c.to_ascii_lowercase() } else { '-' };
    let text: String = name.chars().map(plain).collect();
    match text.trim_matches('-') {
        "" => hash(name),
        text if text.len() <= limit => text.to_owned(),
        text => format!("{}-{}", &text[..limit - HASH_DIGITS - 1], hash(name)),
    }
}

pub(super) fn hash(content: &str) -> String {
    hex::encode(&Sha256::digest(content)[..HASH_DIGITS / 2])
}

/// Whether `text` begins and ends with a letter or digit, and has only those and `inner` between.
fn is_word(text: &str, inner: &str) -> bool {
    let edge = |c: char| c.is_ascii_alphanumeric();
    text.starts_with(edge)
        && text.ends_with(edge)
        && text.chars().all(|c| edge(c) || inner.contains(c))
}

pub(super) fn is_dns_label(text: &str) -> bool {
    text.len() <= MAX_LABEL_BYTES && is_word(text, "-") && text == text.to_ascii_lowercase()
}

pub(super) fn is_dns_subdomain(text: &str) -> bool {
    text.len() <= MAX_SUBDOMAIN_BYTES && text.split('.').all(is_dns_label)
}

pub(super) fn is_label_value(text: &str) -> bool {
    text.is_empty() || (text.len() <= MAX_LABEL_BYTES && is_word(text, "-_."))
}

/// Whether `text` can be the key of a label or an annotation.
pub(super) fn is_label_key(text: &str) -> bool {
    let (prefix, name) = text.split_once('/').map_or((None, text), |(p, name)| (Some(p), name));
    prefix.is_none_or(is_dns_subdomain) && !name.is_empty() && is_label_value(name)
}

#[cfg(test)]
#[path = "names_test.rs"]
mod tests;
