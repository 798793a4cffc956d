//! Image pull credentials: selects the entries of a pod's `imagePullSecrets` that match an image's
//! registry. No I/O.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::{Pod, Secret};
use serde::Deserialize;
use serde_json::Value;

use crate::assignments::lookup::Lookup;
use crate::runtime::Credentials;
use crate::runtime::docker::spec::{HUB, registry_host, split_reference};

/// Content of a Secret of type `kubernetes.io/dockerconfigjson`. The older `kubernetes.io/dockercfg`
/// has the map alone.
#[derive(Deserialize)]
struct Config {
    auths: BTreeMap<String, Value>,
}

/// What is said of a registry.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Entry {
    username: String,
    password: String,
    /// "username:password", which counts more than the two.
    auth: ByteString,
}

/// The credentials that may be good for an image, those for the longest path first. A Secret that is
/// missing holds no pull up: the image may be anybody's to have.
#[must_use]
pub fn find(pod: &Pod, image: &str, lookup: &dyn Lookup) -> Vec<Credentials> {
    let (registry, path) = registry_of(image);
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    let secrets = pod.spec.iter().flat_map(|spec| spec.image_pull_secrets.iter().flatten());
    let mut seen = std::collections::HashSet::new();
    let secrets = secrets.filter(|secret| seen.insert(&secret.name));
    let secrets = secrets.filter_map(|secret| lookup.secret(namespace, &secret.name));
    let mut found = Vec::new();
    for (place, entry) in secrets.flat_map(|secret| entries(&secret)) {
        let (host, folder) = place_of(&place);
        if !same_host(host, registry) || !path.starts_with(&folder) {
            continue;
        }
        let Some((username, password)) = user(entry) else { continue };
        found.push((
            folder.len(),
            Credentials { registry: registry.to_owned(), username, password },
        ));
    }
    found.sort_by_key(|(length, _)| Reverse(*length));
    found.into_iter().map(|(_, credentials)| credentials).collect()
}

fn entries(secret: &Secret) -> BTreeMap<String, Value> {
    let Some(data) = &secret.data else { return BTreeMap::new() };
    if let Some(text) = data.get(".dockerconfigjson") {
        let config = serde_json::from_slice(&text.0);
        return config.map(|config: Config| config.auths).unwrap_or_default();
    }
    let older = data.get(".dockercfg").and_then(|text| serde_json::from_slice(&text.0).ok());
    older.unwrap_or_default()
}

/// Username and password.
fn user(entry: Value) -> Option<(String, String)> {
    let entry: Entry = serde_json::from_value(entry).ok()?;
    let both = String::from_utf8(entry.auth.0).ok()?;
    let user = match both.split_once(':') {
        Some((username, password)) => (username.to_owned(), password.to_owned()),
        None => (entry.username, entry.password),
    };
    Some(user).filter(|(username, _)| !username.is_empty())
}

/// An image's registry, and its path there with a slash at its end.
fn registry_of(image: &str) -> (&str, String) {
    // One with a digest may have a tag, too.
    let (name, _) = split_reference(split_reference(image).0);
    let (host, path) = match name.split_once('/') {
        Some((host, path)) if host.contains(['.', ':']) || host == "localhost" => (host, path),
        _ => (HUB, name),
    };
    let host = registry_host(host);
    let official = host == HUB && !path.contains('/');
    (host, if official { format!("library/{path}/") } else { format!("{path}/") })
}

/// The same of what an entry is for: "https://index.docker.io/v1/", "host:5000", "host/team". It
/// may name the version of the protocol, which is no part of a path.
fn place_of(entry: &str) -> (&str, String) {
    let place = entry.split_once("://").map_or(entry, |(_, place)| place);
    let (host, path) = place.split_once('/').unwrap_or((place, ""));
    let path = path.trim_end_matches('/');
    let path = if path.is_empty() { String::new() } else { format!("{path}/") };
    let mut versions = ["v1/", "v2/"].into_iter();
    let unversioned = versions.find_map(|version| path.strip_prefix(version));
    (registry_host(host), unversioned.unwrap_or(&path).to_owned())
}

/// A part of the wanted name may be "*".
fn same_host(wanted: &str, host: &str) -> bool {
    let (wanted, host) = (wanted.split('.'), host.split('.'));
    wanted.clone().count() == host.clone().count()
        && wanted.zip(host).all(|(wanted, part)| wanted == "*" || wanted == part)
}

#[cfg(test)]
#[path = "pull_secrets_test.rs"]
mod tests;
