//! Reads the fields of manifests and stored objects.

use quorate_objects::Kind;
use quorate_objects::compose::{SERVICE_LABEL, SERVICE_NAME_ANNOTATION};
use quorate_objects::own::release::WORKLOAD_KINDS;
use serde_json::Value;

pub(crate) const VOLUME: &str = "PersistentVolumeClaim";
pub(crate) const FILE_KINDS: [&str; 2] = ["ConfigMap", "Secret"];

pub(crate) fn text<'a>(value: &'a Value, pointer: &str) -> &'a str {
    value.pointer(pointer).and_then(Value::as_str).unwrap_or_default()
}

pub(crate) fn int(value: &Value, pointer: &str) -> i64 {
    value.pointer(pointer).and_then(Value::as_i64).unwrap_or_default()
}

pub(crate) fn list<'a>(value: &'a Value, pointer: &str) -> &'a [Value] {
    value.pointer(pointer).and_then(Value::as_array).map_or(&[], Vec::as_slice)
}

pub(crate) fn condition(value: &Value, name: &str) -> bool {
    list(value, "/status/conditions").iter().any(|c| c["type"] == name && c["status"] == "True")
}

pub(crate) fn kind(value: &Value) -> &str {
    value["kind"].as_str().unwrap_or_default()
}

pub(crate) fn name(value: &Value) -> &str {
    value["metadata"]["name"].as_str().unwrap_or_default()
}

pub(crate) fn uid(value: &Value) -> &str {
    value["metadata"]["uid"].as_str().unwrap_or_default()
}

/// Identifies an object in its namespace.
pub(crate) fn key(value: &Value) -> (&str, &str) {
    (kind(value), name(value))
}

/// Equal for objects that an apply can turn into each other. A Service cannot gain or lose its
/// ClusterIP; it has to be created again.
pub(crate) fn form(value: &Value) -> (&str, &str, bool) {
    (kind(value), name(value), value["spec"]["clusterIP"] == "None")
}

#[must_use]
pub fn label<'a>(value: &'a Value, key: &str) -> Option<&'a str> {
    value["metadata"]["labels"][key].as_str()
}

#[must_use]
pub fn annotation<'a>(value: &'a Value, key: &str) -> Option<&'a str> {
    value["metadata"]["annotations"][key].as_str()
}

/// The value of the service label; empty for what the services share.
#[must_use]
pub fn owner(value: &Value) -> &str {
    label(value, SERVICE_LABEL).unwrap_or_default()
}

/// A workload's service, as the Compose file spells it.
pub(crate) fn service_name(workload: &Value) -> &str {
    annotation(&workload["spec"]["template"], SERVICE_NAME_ANNOTATION).unwrap_or(name(workload))
}

/// Whether a controller made it, and so deletes it too.
pub(crate) fn is_generated(value: &Value) -> bool {
    !list(value, "/metadata/ownerReferences").is_empty()
}

pub(crate) fn is_workload(value: &Value) -> bool {
    WORKLOAD_KINDS.contains(&kind(value)) && !is_generated(value)
}

pub(crate) fn is_job(value: &Value) -> bool {
    kind(value) == "Job"
}

pub(crate) fn is_terminating(value: &Value) -> bool {
    !value["metadata"]["deletionTimestamp"].is_null()
}

#[must_use]
pub fn is_live_pod(object: &Value) -> bool {
    let has_ended = matches!(object["status"]["phase"].as_str(), Some("Succeeded" | "Failed"));
    kind(object) == "Pod" && !is_terminating(object) && !has_ended
}

pub(crate) fn has_healthcheck(workload: &Value) -> bool {
    workload.pointer("/spec/template/spec/containers/0/readinessProbe").is_some()
}

pub(crate) fn kind_of(value: &Value) -> Option<&'static Kind> {
    Kind::by_gvk(text(value, "/apiVersion"), kind(value))
}

/// `deployment.apps/web`
#[must_use]
pub fn reference(value: &Value) -> String {
    let (kind, name) = (kind(value).to_lowercase(), name(value));
    match text(value, "/apiVersion").split_once('/') {
        Some((group, _)) => format!("{kind}.{group}/{name}"),
        None => format!("{kind}/{name}"),
    }
}

/// Text from a container or the cluster, without the characters that control a terminal.
#[must_use]
pub fn printable(text: &str) -> String {
    text.trim_end().replace(char::is_control, " ")
}
