//! Request matching for webhooks and admission policies: rules, selectors, and the request as JSON.

use std::collections::BTreeMap;

use k8s_openapi::api::admissionregistration::v1::RuleWithOperations;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use quorate_objects::{Kind, Selector, custom, kinds};
use serde_json::{Value, json};

use super::request::{AdmissionRequest, Operation};
use crate::cache::Cache;
use crate::options::GroupVersion;

/// The API version in which to send objects to the plugin, or `None` if no rule matches. It is the
/// request's version or, with `matchPolicy: Equivalent`, another version that a rule names.
pub(crate) fn matched_version(
    rules: &[RuleWithOperations],
    match_policy: Option<&str>,
    request: &AdmissionRequest<'_>,
) -> Option<&'static str> {
    let AdmissionRequest { kind, version: (group, version), subresource, operation, .. } = *request;
    let applicable = || {
        rules.iter().filter(move |rule| {
            lists(rule.operations.as_deref(), operation.as_str())
                && rule_covers(rule, kind, subresource)
        })
    };
    if applicable().any(|rule| names_version(rule, group, version)) {
        Some(version)
    } else if match_policy == Some("Exact") {
        None
    } else if applicable().any(|rule| names_version(rule, kind.group, kind.version)) {
        Some(kind.version)
    } else {
        applicable().find_map(|rule| other_version(rule, kind))
    }
}

/// Whether the rule matches the resource in any version, ignoring the operation.
pub(crate) fn rule_covers(rule: &RuleWithOperations, kind: &Kind, subresource: &str) -> bool {
    let in_scope = match rule.scope.as_deref() {
        Some("Namespaced") => kind.namespaced,
        Some("Cluster") => !kind.namespaced,
        _ => true,
    };
    let names_resource = |pattern: &String| {
        let (resource, sub) = pattern.split_once('/').unwrap_or((pattern.as_str(), ""));
        (resource == "*" || resource == kind.plural) && (sub == "*" || sub == subresource)
    };
    in_scope
        && rule.resources.iter().flatten().any(names_resource)
        && (names_version(rule, kind.group, kind.version) || other_version(rule, kind).is_some())
}

/// A served version of the kind that the rule names, other than the stored one.
fn other_version(rule: &RuleWithOperations, kind: &Kind) -> Option<&'static str> {
    let served: Vec<(&'static str, &'static str)> = if *kind == kinds::EVENT {
        vec![("events.k8s.io", "v1")]
    } else if *kind == kinds::HORIZONTAL_POD_AUTOSCALER {
        vec![("autoscaling", "v1")]
    } else if kind.is_custom() {
        let own = custom::other_versions().into_iter().filter(|other| other.stored == kind);
        own.map(|other| (other.kind.group, other.kind.version)).collect()
    } else {
        Vec::new()
    };
    let named = served.into_iter().find(|(group, version)| names_version(rule, group, version));
    named.map(|(_, version)| version)
}

fn names_version(rule: &RuleWithOperations, group: &str, version: &str) -> bool {
    lists(rule.api_groups.as_deref(), group) && lists(rule.api_versions.as_deref(), version)
}

fn lists(patterns: Option<&[String]>, value: &str) -> bool {
    patterns.unwrap_or_default().iter().any(|pattern| pattern == "*" || pattern == value)
}

/// Whether both selectors match the request. The object selector may match either the old or the
/// new object.
pub(crate) fn selectors_match(
    cache: &Cache,
    namespace: Option<&LabelSelector>,
    object_selector: Option<&LabelSelector>,
    request: &AdmissionRequest<'_>,
    object: Option<&Value>,
) -> bool {
    let selects_object = |selector: Selector| {
        let labelled = object.into_iter().chain(request.old);
        labelled
            .filter(|value| value["metadata"].is_object())
            .any(|value| selector.matches(&labels(&value["metadata"])))
    };
    restriction(object_selector).is_none_or(selects_object)
        && restriction(namespace).is_none_or(|it| selects_namespace(cache, &it, request, object))
}

/// `None` if the selector matches everything. An invalid selector also matches everything, so that
/// it cannot disable a check.
fn restriction(selector: Option<&LabelSelector>) -> Option<Selector> {
    Selector::from_label_selector(selector?).ok().filter(|selector| !selector.is_everything())
}

fn selects_namespace(
    cache: &Cache,
    selector: &Selector,
    request: &AdmissionRequest<'_>,
    object: Option<&Value>,
) -> bool {
    if *request.kind == kinds::NAMESPACE {
        let namespace = object.or(request.old);
        return namespace.is_none_or(|value| selector.matches(&labels(&value["metadata"])));
    }
    if !request.kind.namespaced {
        return true;
    }
    // A namespace missing from the cache matches, so that a lagging master skips no check.
    let namespace = cache.get(&kinds::NAMESPACE, "", request.namespace);
    namespace.is_none_or(|namespace| selector.matches(namespace.labels()))
}

/// The labels in an object's or a template's metadata.
pub(crate) fn labels(metadata: &Value) -> BTreeMap<String, String> {
    let all = metadata["labels"].as_object().into_iter().flatten();
    all.filter_map(|(key, value)| Some((key.clone(), value.as_str()?.to_owned()))).collect()
}

/// An `AdmissionRequest` of `admission.k8s.io` without `uid`, `object` and `oldObject`. `sent` is
/// the version of those objects.
pub(crate) fn request_json(request: &AdmissionRequest<'_>, sent: &'static str) -> Value {
    let own = request.kind;
    let kind = |(group, version): GroupVersion| {
        let (group, version, kind) = match request.subresource {
            "scale" => ("autoscaling", "v1", "Scale"),
            "eviction" => ("policy", "v1", "Eviction"),
            "token" => ("authentication.k8s.io", "v1", "TokenRequest"),
            "binding" => ("", "v1", "Binding"),
            "exec" => ("", "v1", "PodExecOptions"),
            "attach" => ("", "v1", "PodAttachOptions"),
            "portforward" => ("", "v1", "PodPortForwardOptions"),
            "proxy" if *own == kinds::POD => ("", "v1", "PodProxyOptions"),
            "proxy" if *own == kinds::NODE => ("", "v1", "NodeProxyOptions"),
            "proxy" => ("", "v1", "ServiceProxyOptions"),
            _ => (group, version, own.kind),
        };
        json!({"group": group, "version": version, "kind": kind})
    };
    let resource = |(group, version): GroupVersion| json!({"group": group, "version": version, "resource": own.plural});
    let sent: GroupVersion = (own.group, sent);
    // Kubernetes treats a Namespace as being in itself.
    let namespace = if *own == kinds::NAMESPACE { request.name } else { request.namespace };
    let mut attributes = json!({
        "kind": kind(sent),
        "requestKind": kind(request.version),
        "resource": resource(sent),
        "requestResource": resource(request.version),
        "operation": request.operation.as_str(),
        "userInfo": request.user,
        "dryRun": request.dry_run,
        "options": options_json(request),
    });
    let optional = [
        ("subResource", request.subresource),
        ("requestSubResource", request.subresource),
        ("name", request.name),
        ("namespace", namespace),
    ];
    // Kubernetes omits these when empty. Servers such as kopf, and `has()` in CEL, rely on that.
    for (field, value) in optional.into_iter().filter(|(_, value)| !value.is_empty()) {
        attributes[field] = value.into();
    }
    attributes
}

fn options_json(request: &AdmissionRequest<'_>) -> Value {
    let kind = match request.operation {
        Operation::Create => "CreateOptions",
        Operation::Update => "UpdateOptions",
        Operation::Delete => "DeleteOptions",
        Operation::Connect => return Value::Null,
    };
    let mut options = json!({"apiVersion": "meta.k8s.io/v1", "kind": kind});
    if request.dry_run {
        options["dryRun"] = json!(["All"]);
    }
    options
}
