//! API discovery under `/api` and `/apis`, in the legacy and the aggregated format.

use std::cmp::Reverse;
use std::sync::Arc;

use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use axum::response::Response;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use quorate_objects::{Kind, kinds};
use quorate_serve::auth::Review;
use quorate_serve::kubernetes_status::{Result, StatusError};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use super::request::accept::{Accept, MediaType};
use super::response::render::respond;
use super::{components, metrics};
use crate::versions::Version;

/// The verbs that nearly every kind supports.
const VERBS: &[&str] =
    &["create", "delete", "deletecollection", "get", "list", "patch", "update", "watch"];
/// Namespaces have no `deletecollection`, because deleting all of them is never intended.
const NAMESPACE_VERBS: &[&str] = &["create", "delete", "get", "list", "patch", "update", "watch"];
const CREATE_VERBS: &[&str] = &["create"];
const CONNECT_VERBS: &[&str] = &["create", "get"];
const UPDATE_VERBS: &[&str] = &["get", "patch", "update"];
const PROXY_VERBS: &[&str] = &["create", "delete", "get", "patch", "update"];

pub(super) fn verbs(kind: &Kind) -> &'static [&'static str] {
    if *kind == kinds::NAMESPACE { NAMESPACE_VERBS } else { VERBS }
}

/// A group version that an available extension server serves. Unavailable ones are not listed,
/// because clients fail on a group version that they cannot discover.
pub(super) struct RemoteVersion {
    pub group: String,
    pub version: String,
    pub group_priority: i32,
    pub version_priority: i32,
    /// In the format of aggregated discovery.
    pub resources: Vec<Value>,
}

/// A resource or subresource as listed by discovery.
#[derive(Clone)]
pub(super) struct ApiResource {
    pub group: &'static str,
    pub version: &'static str,
    /// Plural name, such as `pods`.
    pub resource: &'static str,
    /// `""` for the resource itself.
    pub subresource: &'static str,
    pub singular: &'static str,
    pub namespaced: bool,
    /// Group, version and kind of the request and response bodies.
    pub kind: (&'static str, &'static str, &'static str),
    pub verbs: &'static [&'static str],
    pub short_names: &'static [&'static str],
    pub categories: &'static [&'static str],
    /// The kind in its storage version, for a resource that is stored.
    pub stored: Option<&'static Kind>,
}

impl ApiResource {
    fn of_pods(
        subresource: &'static str,
        kind: (&'static str, &'static str, &'static str),
        verbs: &'static [&'static str],
    ) -> Self {
        Self::part(("", "v1", "pods"), true, subresource, kind, verbs)
    }

    pub(super) fn part(
        (group, version, resource): (&'static str, &'static str, &'static str),
        namespaced: bool,
        subresource: &'static str,
        kind: (&'static str, &'static str, &'static str),
        verbs: &'static [&'static str],
    ) -> Self {
        let (short_names, categories): (&[&str], &[&str]) = (&[], &[]);
        Self {
            group,
            version,
            resource,
            subresource,
            singular: "",
            namespaced,
            kind,
            verbs,
            short_names,
            categories,
            stored: None,
        }
    }

    fn name(&self) -> String {
        if self.subresource.is_empty() {
            self.resource.to_owned()
        } else {
            format!("{}/{}", self.resource, self.subresource)
        }
    }

    fn plain(&self) -> Value {
        let mut value = json!({
            "name": self.name(), "singularName": self.singular, "namespaced": self.namespaced,
            "kind": self.kind.2, "verbs": self.verbs,
        });
        if (self.kind.0, self.kind.1) != (self.group, self.version) {
            value["group"] = self.kind.0.into();
            value["version"] = self.kind.1.into();
        }
        if let Some(kind) = self.stored {
            let hash = Sha256::digest(format!("{}/{}/{}", kind.group, kind.version, kind.kind));
            value["storageVersionHash"] = STANDARD.encode(&hash[..8]).into();
        }
        if !self.short_names.is_empty() {
            value["shortNames"] = json!(self.short_names);
        }
        if !self.categories.is_empty() {
            value["categories"] = json!(self.categories);
        }
        value
    }

    fn response_kind(&self) -> Value {
        json!({"group": self.kind.0, "version": self.kind.1, "kind": self.kind.2})
    }
}

/// All served resources and subresources, in the order of the kind table.
pub(super) fn served() -> Vec<ApiResource> {
    let mut all = Vec::new();
    for kind in kinds().into_iter().filter(|kind| kind.is_served()) {
        let own = (kind.group, kind.version, kind.kind);
        let place = (kind.group, kind.version, kind.plural);
        all.push(ApiResource {
            singular: kind.singular,
            short_names: kind.short_names,
            categories: kind.categories,
            stored: Some(kind),
            ..ApiResource::part(place, kind.namespaced, "", own, verbs(kind))
        });
        if kind.has_status {
            all.push(ApiResource::part(place, kind.namespaced, "status", own, UPDATE_VERBS));
        }
        if *kind == kinds::CERTIFICATE_SIGNING_REQUEST {
            all.push(ApiResource::part(place, kind.namespaced, "approval", own, UPDATE_VERBS));
        }
        if kind.scale().is_some() {
            let scale = ("autoscaling", "v1", "Scale");
            all.push(ApiResource::part(place, kind.namespaced, "scale", scale, UPDATE_VERBS));
        }
    }
    all.extend(other_versions());
    all.extend(of_pods());
    let namespace = ("", "v1", "Namespace");
    all.push(ApiResource::part(
        ("", "v1", "namespaces"),
        false,
        "finalize",
        namespace,
        &["update"],
    ));
    let proxy = ("", "v1", "ServiceProxyOptions");
    all.push(ApiResource::part(("", "v1", "services"), true, "proxy", proxy, PROXY_VERBS));
    let proxy = ("", "v1", "NodeProxyOptions");
    all.push(ApiResource::part(("", "v1", "nodes"), false, "proxy", proxy, &["get"]));
    let token = ("authentication.k8s.io", "v1", "TokenRequest");
    all.push(ApiResource::part(("", "v1", "serviceaccounts"), true, "token", token, CREATE_VERBS));
    all.extend(Review::ALL.iter().map(|(review, group, resource, kind)| {
        let place = (*group, "v1", *resource);
        ApiResource {
            singular: place.2.trim_end_matches('s'),
            ..ApiResource::part(place, review.namespaced(), "", (*group, "v1", *kind), CREATE_VERBS)
        }
    }));
    let (place, kind) = (("", "v1", components::RESOURCE), ("", "v1", "ComponentStatus"));
    all.push(ApiResource {
        singular: "componentstatus",
        short_names: &["cs"],
        ..ApiResource::part(place, false, "", kind, &["get", "list"])
    });
    all.extend(metrics::served());
    all
}

fn other_versions() -> impl Iterator<Item = ApiResource> {
    Version::all().into_iter().flat_map(|one| {
        let kind = one.kind;
        let place = (one.group, one.version, kind.plural);
        let own = (one.group, one.version, kind.kind);
        let mut all = vec![ApiResource {
            singular: kind.singular,
            short_names: kind.short_names,
            categories: kind.categories,
            stored: Some(kind),
            ..ApiResource::part(place, kind.namespaced, "", own, verbs(kind))
        }];
        if kind.has_status {
            all.push(ApiResource::part(place, kind.namespaced, "status", own, UPDATE_VERBS));
        }
        all
    })
}

fn of_pods() -> Vec<ApiResource> {
    vec![
        ApiResource::of_pods("attach", ("", "v1", "PodAttachOptions"), CONNECT_VERBS),
        ApiResource::of_pods("exec", ("", "v1", "PodExecOptions"), CONNECT_VERBS),
        ApiResource::of_pods("portforward", ("", "v1", "PodPortForwardOptions"), CONNECT_VERBS),
        ApiResource::of_pods("ephemeralcontainers", ("", "v1", "Pod"), UPDATE_VERBS),
        ApiResource::of_pods("resize", ("", "v1", "Pod"), UPDATE_VERBS),
        ApiResource::of_pods("log", ("", "v1", "Pod"), &["get"]),
        ApiResource::of_pods("proxy", ("", "v1", "PodProxyOptions"), PROXY_VERBS),
        ApiResource::of_pods("binding", ("", "v1", "Binding"), CREATE_VERBS),
        ApiResource::of_pods("eviction", ("policy", "v1", "Eviction"), CREATE_VERBS),
    ]
}

/// Sort key for API versions: `v2` ranks above `v1`, and `v1` above `v1beta1`.
pub(crate) fn rank(version: &str) -> (u8, u32, u32) {
    let number = |text: &str| text.parse().unwrap_or(0);
    let rest = version.trim_start_matches('v');
    for (stability, word) in [(1, "beta"), (0, "alpha")] {
        if let Some((major, minor)) = rest.split_once(word) {
            return (stability, number(major), number(minor));
        }
    }
    (2, number(rest), 0)
}

/// Groups with their versions, preferred version first. The core group's name is empty.
pub(super) fn versions() -> Vec<(&'static str, Vec<&'static str>)> {
    let mut groups: Vec<(&str, Vec<&str>)> = Vec::new();
    for one in served() {
        match groups.iter_mut().find(|(group, _)| *group == one.group) {
            Some((_, versions)) if versions.contains(&one.version) => {}
            Some((_, versions)) => versions.push(one.version),
            None => groups.push((one.group, vec![one.version])),
        }
    }
    for (_, versions) in &mut groups {
        versions.sort_by_key(|version| Reverse(rank(version)));
    }
    groups
}

/// Whether Quorate itself serves this group version.
pub(super) fn is_local(group: &str, version: &str) -> bool {
    served().iter().any(|one| one.group == group && one.version == version)
}

/// [`versions`], followed by the group versions of extension servers.
fn all_versions(remote: &[Arc<RemoteVersion>]) -> Vec<(&str, Vec<&str>)> {
    let mut groups: Vec<(&str, Vec<&str>)> = versions();
    for one in remote {
        let (name, version) = (one.group.as_str(), one.version.as_str());
        match groups.iter_mut().find(|(group, _)| *group == name) {
            Some((_, versions)) if versions.contains(&version) => {}
            Some((_, versions)) => versions.push(version),
            None => groups.push((name, vec![version])),
        }
    }
    groups
}

pub(super) fn core(headers: &HeaderMap) -> Result<Response> {
    if let Some(version) = aggregated(headers) {
        return aggregate(version, true, &[]);
    }
    let value = json!({
        "kind": "APIVersions", "versions": ["v1"],
        "serverAddressByClientCIDRs": [],
    });
    answer(headers, &value)
}

pub(super) fn groups(headers: &HeaderMap, remote: &[Arc<RemoteVersion>]) -> Result<Response> {
    if let Some(version) = aggregated(headers) {
        return aggregate(version, false, remote);
    }
    let groups = all_versions(remote);
    let groups = groups.iter().filter(|(group, _)| !group.is_empty());
    let groups: Vec<Value> = groups.map(|(group, versions)| group_json(group, versions)).collect();
    answer(headers, &json!({"kind": "APIGroupList", "apiVersion": "v1", "groups": groups}))
}

pub(super) fn group(
    headers: &HeaderMap,
    wanted: &str,
    remote: &[Arc<RemoteVersion>],
) -> Result<Response> {
    let groups = all_versions(remote);
    let found = groups.iter().find(|(group, _)| *group == wanted && !group.is_empty());
    let (group, versions) = found.ok_or_else(StatusError::no_resource)?;
    let mut value = group_json(group, versions);
    value["kind"] = "APIGroup".into();
    value["apiVersion"] = "v1".into();
    answer(headers, &value)
}

fn group_json(group: &str, versions: &[&str]) -> Value {
    let version =
        |version: &&str| json!({"groupVersion": format!("{group}/{version}"), "version": version});
    let versions: Vec<Value> = versions.iter().map(version).collect();
    json!({"name": group, "preferredVersion": versions.first(), "versions": versions})
}

pub(super) fn resources(headers: &HeaderMap, group: &str, version: &str) -> Result<Response> {
    let all = served();
    let own: Vec<Value> = all
        .iter()
        .filter(|one| one.group == group && one.version == version)
        .map(ApiResource::plain)
        .collect();
    if own.is_empty() {
        return Err(StatusError::no_resource());
    }
    let group_version =
        if group.is_empty() { version.to_owned() } else { format!("{group}/{version}") };
    let value = json!({
        "kind": "APIResourceList", "apiVersion": "v1", "groupVersion": group_version,
        "resources": own,
    });
    answer(headers, &value)
}

/// The aggregated discovery version to respond with, if the client prefers it to the legacy format.
fn aggregated(headers: &HeaderMap) -> Option<&'static str> {
    for entry in MediaType::accepted(headers) {
        if entry.essence != "application/json" {
            continue;
        }
        match (entry.param("as"), entry.param("g"), entry.param("v")) {
            ("APIGroupDiscoveryList", "apidiscovery.k8s.io", "v2") => return Some("v2"),
            ("APIGroupDiscoveryList", "apidiscovery.k8s.io", "v2beta1") => return Some("v2beta1"),
            ("", _, _) => return None,
            _ => {}
        }
    }
    None
}

fn aggregate(version: &str, core: bool, remote: &[Arc<RemoteVersion>]) -> Result<Response> {
    let all = served();
    let groups = all_versions(remote);
    let resources = |group: &str, version: &str| match remote
        .iter()
        .find(|one| one.group == group && one.version == version)
    {
        Some(one) => one.resources.clone(),
        None => aggregate_resources(&all, group, version),
    };
    let items: Vec<Value> = groups
        .iter()
        .filter(|(group, _)| group.is_empty() == core)
        .map(|(group, versions)| {
            let versions: Vec<Value> = versions
                .iter()
                .map(|version| {
                    json!({
                        "version": version, "freshness": "Current",
                        "resources": resources(group, version),
                    })
                })
                .collect();
            let name = if group.is_empty() { json!({}) } else { json!({"name": group}) };
            json!({"metadata": name, "versions": versions})
        })
        .collect();
    let value = json!({
        "kind": "APIGroupDiscoveryList", "apiVersion": format!("apidiscovery.k8s.io/{version}"),
        "metadata": {}, "items": items,
    });
    let mut response = respond(Accept::default(), StatusCode::OK, value.to_string().into_bytes())?;
    let media =
        format!("application/json;g=apidiscovery.k8s.io;v={version};as=APIGroupDiscoveryList");
    let media = HeaderValue::from_str(&media).map_err(StatusError::internal)?;
    response.headers_mut().insert(CONTENT_TYPE, media);
    Ok(response)
}

fn aggregate_resources(all: &[ApiResource], group: &str, version: &str) -> Vec<Value> {
    let own: Vec<&ApiResource> =
        all.iter().filter(|one| one.group == group && one.version == version).collect();
    own.iter()
        .filter(|one| one.subresource.is_empty())
        .map(|one| {
            let parts: Vec<Value> = own
                .iter()
                .filter(|part| part.resource == one.resource && !part.subresource.is_empty())
                .map(|part| {
                    json!({
                        "subresource": part.subresource, "verbs": part.verbs,
                        "responseKind": part.response_kind(),
                    })
                })
                .collect();
            let scope = if one.namespaced { "Namespaced" } else { "Cluster" };
            let mut value = json!({
                "resource": one.resource, "responseKind": one.response_kind(), "scope": scope,
                "singularResource": one.singular, "verbs": one.verbs,
            });
            for (field, list) in [("shortNames", one.short_names), ("categories", one.categories)] {
                if !list.is_empty() {
                    value[field] = json!(list);
                }
            }
            if !parts.is_empty() {
                value["subresources"] = parts.into();
            }
            value
        })
        .collect()
}

fn answer(headers: &HeaderMap, value: &Value) -> Result<Response> {
    // Clients that accept only unsupported versions of aggregated discovery get the legacy format.
    let accept = Accept::of(headers).unwrap_or_default();
    respond(accept, StatusCode::OK, value.to_string().into_bytes())
}

#[cfg(test)]
#[path = "discovery_test.rs"]
mod tests;
