//! Conversion of Compose's names to valid Kubernetes names and labels.

use quorate_objects::names as rules;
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

/// The value of the project label. Unlike [`namespace_name`], it differs for
/// different projects.
#[must_use]
pub fn project_label(project: &str) -> String {
    label_value(project)
}

/// The value of the service label, which is also the name of a service's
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
    if rules::config_key(name).is_ok() { name.to_owned() } else { label_value(name) }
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

pub(super) fn is_dns_label(text: &str) -> bool {
    rules::dns1123_label(text).is_ok()
}

/// Unlike the API, it also limits the length of each label, as DNS does.
pub(super) fn is_dns_subdomain(text: &str) -> bool {
    text.len() <= MAX_SUBDOMAIN_BYTES && text.split('.').all(is_dns_label)
}

pub(super) fn is_label_value(text: &str) -> bool {
    rules::label_value(text).is_ok()
}

/// Whether `text` can be the key of a label or an annotation.
pub(super) fn is_label_key(text: &str) -> bool {
    let (prefix, name) = text.split_once('/').map_or((None, text), |(p, name)| (Some(p), name));
    prefix.is_none_or(is_dns_subdomain) && !name.is_empty() && is_label_value(name)
}

#[cfg(test)]
#[path = "names_test.rs"]
mod tests;
