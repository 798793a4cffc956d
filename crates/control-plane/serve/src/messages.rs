//! Conversions between stored types and the gRPC messages that several services use.

use k8s_openapi::api::core::v1::Node;
use quorate_objects::{Kind, node};
use quorate_proto::v1;
use quorate_registry::Object;
use quorate_registry::metrics::{NodeUsage, PodUsage, Usage};
use quorate_store::AlarmKind;
use serde_json::Value;
use tonic::Status;

use crate::error::bad_request;

pub fn kind_ref(kind: &Kind) -> v1::KindRef {
    v1::KindRef { api_version: kind.api_version(), kind: kind.kind.to_owned() }
}

pub fn object(object: &Object) -> v1::Object {
    v1::Object {
        kind: Some(kind_ref(object.kind)),
        namespace: object.namespace().to_owned(),
        name: object.name().to_owned(),
        uid: object.uid().to_owned(),
        revision: object.revision,
        json: object.json.clone(),
        content: None,
    }
}

pub fn node_usage(report: v1::UsageReport) -> NodeUsage {
    let usage = |usage: Option<v1::Usage>| {
        let v1::Usage { cpu_nanocores, memory_bytes } = usage.unwrap_or_default();
        Usage { cpu_nanocores, memory_bytes }
    };
    let pod = |pod: v1::PodUsage| PodUsage {
        namespace: pod.namespace,
        name: pod.name,
        uid: pod.uid,
        containers: pod.containers.into_iter().map(|c| (c.name, usage(c.usage))).collect(),
    };
    NodeUsage {
        time_ms: report.time_ms,
        window_ms: report.window_ms,
        node: usage(report.node),
        pods: report.pods.into_iter().map(pod).collect(),
    }
}

pub fn usage_report(measured: &NodeUsage) -> v1::UsageReport {
    let usage = |usage: Usage| {
        let Usage { cpu_nanocores, memory_bytes } = usage;
        Some(v1::Usage { cpu_nanocores, memory_bytes })
    };
    let pod = |pod: &PodUsage| v1::PodUsage {
        namespace: pod.namespace.clone(),
        name: pod.name.clone(),
        uid: pod.uid.clone(),
        containers: pod
            .containers
            .iter()
            .map(|(name, used)| v1::ContainerUsage { name: name.clone(), usage: usage(*used) })
            .collect(),
    };
    v1::UsageReport {
        time_ms: measured.time_ms,
        window_ms: measured.window_ms,
        node: usage(measured.node),
        pods: measured.pods.iter().map(pod).collect(),
    }
}

pub fn json(bytes: &[u8], what: &str) -> Result<Value, Status> {
    serde_json::from_slice(bytes).map_err(|e| bad_request(format!("{what} is not JSON: {e}")))
}

pub fn alarm_name(kind: AlarmKind) -> &'static str {
    match kind {
        AlarmKind::NoSpace => "NOSPACE",
        AlarmKind::Corrupt => "CORRUPT",
    }
}

/// Whether a Node counts as Ready in status responses.
pub fn is_ready(object: &Object) -> bool {
    object.typed::<Node>().is_ok_and(|node| node::is_ready(&node))
}
