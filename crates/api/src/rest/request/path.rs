//! Request parser: maps method and URL path to verb, group, resource, namespace and name.

use axum::http::{Method, Uri};
use percent_encoding::percent_decode_str;
use quorate_dashboard as ui;
use quorate_objects::{FieldSelector, kinds};
use quorate_serve::auth::{Attributes, authorization_namespace};
use quorate_serve::kubernetes_status::{Result, StatusError};

use super::query::Query;

/// Pod subresources that upgrade to a streaming connection.
const CONNECT_SUBRESOURCES: [&str; 3] = ["exec", "attach", "portforward"];
/// The subresource that proxies to a pod or Service. The rest of the path and the query belong to
/// the proxied request.
pub(in crate::rest) const PROXY: &str = "proxy";

/// A resource request, parsed into the attributes that authorization uses.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ResourceRequest {
    /// `get`, `list`, `watch`, `create`, `update`, `patch`, `delete` or `deletecollection`.
    pub verb: &'static str,
    /// `""` for the core group.
    pub group: String,
    pub version: String,
    /// Empty for all namespaces or a cluster-scoped resource.
    pub namespace: String,
    /// Plural name, such as `pods`.
    pub resource: String,
    /// Empty for a request on the collection.
    pub name: String,
    /// Such as `status` or `log`; empty for the resource itself.
    pub subresource: String,
}

impl ResourceRequest {
    /// The attributes to authorize. As in Kubernetes, a list or watch that selects one
    /// `metadata.name` counts as a request for that object, so that RBAC `resourceNames` apply.
    /// Exec, attach and port-forward always use the verb `create`.
    pub fn attributes(&self, query: &Query) -> Attributes {
        let collection = self.name.is_empty() && matches!(self.verb, "list" | "watch");
        let fields = query.get("fieldSelector").filter(|_| collection);
        let selector = fields.and_then(|fields| FieldSelector::parse(fields).ok());
        let selected = selector.as_ref().and_then(|selector| selector.required("metadata.name"));
        let name = selected.unwrap_or(&self.name);
        let verb = if self.connects() { "create" } else { self.verb };
        let place =
            authorization_namespace(&self.group, &self.resource, &self.namespace, &self.name);
        Attributes {
            verb: verb.to_owned(),
            group: self.group.clone(),
            resource: self.resource.clone(),
            subresource: self.subresource.clone(),
            namespace: place.to_owned(),
            name: name.to_owned(),
            path: String::new(),
        }
    }

    /// [`Self::attributes`] with the query of `uri`.
    pub fn attributes_in(&self, uri: &Uri) -> Attributes {
        self.attributes(&Query::of(uri))
    }

    /// Whether this is an exec, attach or port-forward request. Clients send these as GET or POST.
    ///
    /// A connection to a pod is authorised as `create` whatever the HTTP method; a WebSocket
    /// upgrade is a GET, and `get` permission must not allow exec.
    pub fn connects(&self) -> bool {
        self.group.is_empty()
            && self.resource == kinds::POD.plural
            && CONNECT_SUBRESOURCES.contains(&self.subresource.as_str())
            && matches!(self.verb, "get" | "create")
    }
}

/// A path below `/api` or `/apis`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Target {
    /// `/api`
    CoreVersions,
    /// `/apis`
    Groups,
    /// `/apis/GROUP`
    Group(String),
    /// `/api/v1`, `/apis/GROUP/VERSION`
    Resources(String, String),
    /// Any longer path: a resource or subresource.
    Resource(ResourceRequest),
}

impl Target {
    /// Parses a path below `/api` or `/apis`. Returns `None` for other paths.
    ///
    /// # Errors
    /// If the path is not UTF-8, the `watch` parameter is invalid or the method is not supported.
    pub fn parse(method: &Method, uri: &Uri, query: &Query) -> Result<Option<Self>> {
        let mut parts = Vec::new();
        for part in uri.path().trim_matches('/').split('/') {
            let text = percent_decode_str(part).decode_utf8();
            let text = text.map_err(|_| StatusError::bad_request("the path is not UTF-8"))?;
            parts.push(text.into_owned());
        }
        let texts: Vec<&str> = parts.iter().map(String::as_str).collect();
        Ok(Some(match texts.as_slice() {
            ["api"] => Self::CoreVersions,
            ["apis"] => Self::Groups,
            ["apis", "", ..] => return Err(StatusError::no_resource()),
            ["apis", group] => Self::Group((*group).to_owned()),
            ["api", version] => Self::Resources(String::new(), (*version).to_owned()),
            ["apis", group, version] => Self::Resources((*group).to_owned(), (*version).to_owned()),
            ["api", version, rest @ ..] => resource("", version, rest, method, query)?,
            ["apis", group, version, rest @ ..] => resource(group, version, rest, method, query)?,
            _ => return Ok(None),
        }))
    }
}

fn resource(
    group: &str,
    version: &str,
    rest: &[&str],
    method: &Method,
    query: &Query,
) -> Result<Target> {
    // `/watch/RESOURCE` is the older form of `/RESOURCE?watch=true`.
    let (has_watch_prefix, rest) = match rest {
        ["watch", rest @ ..] if !rest.is_empty() => (true, rest),
        _ => (false, rest),
    };
    let (namespace, rest) = match rest {
        // The Namespace object itself, or one of its subresources.
        ["namespaces", _] | ["namespaces", _, "status" | "finalize"] => ("", rest),
        ["namespaces", namespace, rest @ ..] => (*namespace, rest),
        _ => ("", rest),
    };
    let (resource, name, subresource) = match rest {
        [resource] => (*resource, "", String::new()),
        [resource, name] => (*resource, *name, String::new()),
        [resource, name, PROXY, ..] => (*resource, *name, PROXY.to_owned()),
        [resource, name, subresource @ ..] => (*resource, *name, subresource.join("/")),
        [] => return Err(StatusError::no_resource()),
    };
    if has_watch_prefix && !subresource.is_empty() {
        return Err(StatusError::no_resource());
    }
    let proxied = subresource == PROXY;
    let watch = has_watch_prefix || (!proxied && query.flag("watch")?);
    let verb = match (method.as_str(), name.is_empty()) {
        ("GET" | "HEAD", _) if watch => "watch",
        _ if has_watch_prefix => return Err(StatusError::method_not_allowed()),
        ("GET" | "HEAD", true) => "list",
        ("GET" | "HEAD", false) => "get",
        ("POST", _) => "create",
        ("PUT", _) => "update",
        ("PATCH", _) => "patch",
        ("DELETE", true) => "deletecollection",
        ("DELETE", false) => "delete",
        // Kubernetes has no verb for OPTIONS, so only a rule that grants all verbs allows it.
        ("OPTIONS", false) if proxied => "",
        _ => return Err(StatusError::method_not_allowed()),
    };
    Ok(Target::Resource(ResourceRequest {
        verb,
        group: group.to_owned(),
        version: version.to_owned(),
        namespace: namespace.to_owned(),
        resource: resource.to_owned(),
        name: name.to_owned(),
        subresource,
    }))
}

/// Whether the request is long-running: a watch, followed log, pod connection or proxy request.
pub(crate) fn is_stream(method: &Method, uri: &Uri) -> bool {
    let path = uri.path();
    if !path.starts_with("/api") {
        return false;
    }
    let on = |name: &str| Query::of(uri).flag(name).unwrap_or(false);
    let last = path.rsplit('/').next().unwrap_or_default();
    // The last segment may also be the name of an object.
    let is_subresource = || {
        resource_request(&Method::GET, uri).is_some_and(|request| !request.subresource.is_empty())
    };
    let is_watch = || resource_request(method, uri).is_some_and(|request| request.verb == "watch");
    ((CONNECT_SUBRESOURCES.contains(&last) || (last == "log" && on("follow"))) && is_subresource())
        // Matches `/api/v1/namespaces/NAMESPACE/RESOURCE/NAME/proxy`.
        || (path.starts_with("/api/") && path.split('/').nth(7) == Some(PROXY))
        || (method == Method::GET && is_watch())
}

/// Whether this is an exec, attach or port-forward request. The last path segment rules out most
/// requests without parsing.
pub(crate) fn connects(method: &Method, uri: &Uri) -> bool {
    let path = uri.path().trim_end_matches('/');
    // A percent-encoded path could hide the subresource name, so it is always parsed.
    if !path.contains('%') && !CONNECT_SUBRESOURCES.iter().any(|last| path.ends_with(last)) {
        return false;
    }
    resource_request(method, uri).is_some_and(|request| request.connects())
}

/// Parses a resource request. Returns `None` for invalid and non-resource requests.
pub(crate) fn resource_request(method: &Method, uri: &Uri) -> Option<ResourceRequest> {
    match Target::parse(method, uri, &Query::of(uri)) {
        Ok(Some(Target::Resource(request))) => Some(request),
        _ => None,
    }
}

/// Whether the path is served without authentication.
pub(crate) fn is_public(path: &str) -> bool {
    let first = path.split('/').nth(1).unwrap_or_default();
    matches!(first, "health" | "healthz" | "livez" | "readyz" | "version") || ui::is_public(path)
}

#[cfg(test)]
#[path = "path_test.rs"]
mod tests;
