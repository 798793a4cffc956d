//! Image pull credentials: selects the entries of a pod's `imagePullSecrets` that match an image's
//! registry. No I/O.

use std::cmp::Reverse;
use std::collections::HashSet;

use k8s_openapi::api::core::v1::{Pod, Secret};
use quorate_assignments::SharedLookup;
use quorate_runtime::Credentials;
use quorate_runtime::docker::auth_config::{field, user};
use quorate_runtime::docker::spec::{HUB, registry_host, split_reference};
use serde_json::{Map, Value};

/// The result of searching a pod's `imagePullSecrets` for an image.
#[derive(Default)]
pub struct PullSecrets {
    /// The matching credentials, longest path prefix first.
    pub credentials: Vec<Credentials>,
    /// Why Secrets or entries were skipped. They do not block the pull: the image may be public.
    pub problems: Vec<String>,
}

#[must_use]
pub fn find(pod: &Pod, image: &str, lookup: &SharedLookup) -> PullSecrets {
    let (registry, path) = registry_of(image);
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    let secrets = pod.spec.iter().flat_map(|spec| spec.image_pull_secrets.iter().flatten());
    let mut seen = HashSet::new();
    let (mut found, mut problems) = (Vec::new(), Vec::new());
    for name in secrets.map(|secret| &secret.name).filter(|name| seen.insert(*name)) {
        let Some(secret) = lookup.secret(namespace, name) else {
            problems.push(format!("Secret \"{name}\" does not exist"));
            continue;
        };
        if let Some(reason) = quorate_objects::withheld::reason(&secret.metadata) {
            problems.push(format!("Secret \"{name}\" is not available: {reason}"));
            continue;
        }
        let Some(entries) = entries(&secret) else {
            problems.push(format!("Secret \"{name}\" has no valid .dockerconfigjson"));
            continue;
        };
        for (place, entry) in entries {
            let (host, folder) = place_of(&place);
            if !same_host(host, registry) || !path.starts_with(&folder) {
                continue;
            }
            match user(&entry) {
                Ok((username, password)) => {
                    let registry = registry.to_owned();
                    found.push((folder.len(), Credentials { registry, username, password }));
                }
                Err(problem) => problems.push(format!(
                    "Secret \"{name}\" has an invalid entry for {registry}: {problem}"
                )),
            }
        }
    }
    found.sort_by_key(|(length, _)| Reverse(*length));
    let credentials = found.into_iter().map(|(_, credentials)| credentials).collect();
    PullSecrets { credentials, problems }
}

/// The Secret's entries, by registry. The legacy `.dockercfg` format has the same map without the
/// `auths` wrapper.
fn entries(secret: &Secret) -> Option<Map<String, Value>> {
    let data = secret.data.as_ref()?;
    if let Some(text) = data.get(".dockerconfigjson") {
        let config: Value = serde_json::from_slice(&text.0).ok()?;
        return field(&config, "auths")?.as_object().cloned();
    }
    serde_json::from_slice(&data.get(".dockercfg")?.0).ok()
}

/// Splits an image reference into its registry host and its repository path, with a trailing slash.
fn registry_of(image: &str) -> (&str, String) {
    // Split twice, because a reference may have both a tag and a digest.
    let (name, _) = split_reference(split_reference(image).0);
    let (host, path) = match name.split_once('/') {
        Some((host, path)) if host.contains(['.', ':']) || host == "localhost" => (host, path),
        _ => (HUB, name),
    };
    let host = registry_host(host);
    let official = host == HUB && !path.contains('/');
    (host, if official { format!("library/{path}/") } else { format!("{path}/") })
}

/// Splits an entry's key, such as "https://index.docker.io/v1/", "host:5000" or "host/team", into
/// registry host and path prefix. A leading API version (`v1/`, `v2/`) is not part of the path.
fn place_of(entry: &str) -> (&str, String) {
    let place = entry.split_once("://").map_or(entry, |(_, place)| place);
    let (host, path) = place.split_once('/').unwrap_or((place, ""));
    let path = path.trim_end_matches('/');
    let path = if path.is_empty() { String::new() } else { format!("{path}/") };
    let mut versions = ["v1/", "v2/"].into_iter();
    let unversioned = versions.find_map(|version| path.strip_prefix(version));
    (registry_host(host), unversioned.unwrap_or(&path).to_owned())
}

/// Whether `host` matches `wanted`, in which any DNS label may be "*".
fn same_host(wanted: &str, host: &str) -> bool {
    let (wanted, host) = (wanted.split('.'), host.split('.'));
    wanted.clone().count() == host.clone().count()
        && wanted.zip(host).all(|(wanted, part)| wanted == "*" || wanted.eq_ignore_ascii_case(part))
}

#[cfg(test)]
#[path = "pull_secrets_test.rs"]
mod tests;
