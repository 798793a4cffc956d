//! Deployment, ReplicaSet and Service details for `describe`.

use quorate_client::Client;
use quorate_objects::kinds;
use serde_json::Value;

use super::writer::Writer;
use super::{conditions, metadata};
use crate::context::Selectors;
use crate::error::Result;
use crate::json::{int, list, pairs, plain, text};

pub async fn deployment(client: &Client, value: &Value, w: &mut Writer) -> Result<()> {
    w.field("CreationTimestamp", text(value, "/metadata/creationTimestamp"));
    metadata(value, w);
    let labels = pairs(value, "/spec/selector/matchLabels", "=").join(",");
    w.field("Selector", &labels);
    let count = |name: &str| int(value, &format!("/status/{name}"));
    let (desired, total) = (int(value, "/spec/replicas"), count("replicas"));
    let [updated, up, down] =
        ["updatedReplicas", "availableReplicas", "unavailableReplicas"].map(count);
    let replicas = format!(
        "{desired} desired | {updated} updated | {total} total | {up} available | {down} unavailable"
    );
    w.field("Replicas", &replicas);
    w.field("StrategyType", text(value, "/spec/strategy/type"));
    w.field("MinReadySeconds", &int(value, "/spec/minReadySeconds").to_string());
    if let Some(rolling) = value.pointer("/spec/strategy/rollingUpdate") {
        let amount = |name| rolling.get(name).map(plain).unwrap_or_default();
        let (down, surge) = (amount("maxUnavailable"), amount("maxSurge"));
        w.field("RollingUpdateStrategy", &format!("{down} max unavailable, {surge} max surge"));
    }
    template(value, w);
    conditions(value, w);
    let (namespace, uid) = (text(value, "/metadata/namespace"), text(value, "/metadata/uid"));
    let all = Selectors::of_labels(labels).list(client, &kinds::REPLICA_SET, namespace).await?;
    let owned = |set: &&quorate_client::Object| {
        list(&set.value, "/metadata/ownerReferences").iter().any(|o| text(o, "/uid") == uid)
    };
    let sets = all.iter().filter(owned).filter(|set| int(&set.value, "/spec/replicas") > 0);
    let line = |set: &quorate_client::Object| {
        let (have, want) = (int(&set.value, "/status/replicas"), int(&set.value, "/spec/replicas"));
        format!("{} ({have}/{want} replicas created)", set.name)
    };
    w.list("ReplicaSets", &sets.map(line).collect::<Vec<_>>());
    Ok(())
}

pub fn replica_set(value: &Value, w: &mut Writer) {
    metadata(value, w);
    w.field("Selector", &pairs(value, "/spec/selector/matchLabels", "=").join(","));
    for owner in list(value, "/metadata/ownerReferences") {
        w.field("Controlled By", &format!("{}/{}", text(owner, "/kind"), text(owner, "/name")));
    }
    let [current, desired, ready] =
        ["/status/replicas", "/spec/replicas", "/status/readyReplicas"].map(|it| int(value, it));
    w.field("Replicas", &format!("{current} current / {desired} desired / {ready} ready"));
    template(value, w);
    conditions(value, w);
}

fn template(value: &Value, w: &mut Writer) {
    w.section("Pod Template", |w| {
        w.map("Labels", value.pointer("/spec/template/metadata/labels"));
        for container in list(value, "/spec/template/spec/containers") {
            w.section(text(container, "/name"), |w| {
                w.field("Image", text(container, "/image"));
                let ports = list(container, "/ports").iter();
                let ports = ports.map(|p| int(p, "/containerPort").to_string());
                w.field("Ports", &ports.collect::<Vec<_>>().join(", "));
                for name in ["command", "args", "resources", "readinessProbe", "livenessProbe"] {
                    if let Some(field) = container.get(name) {
                        w.value(name, field);
                    }
                }
            });
        }
    });
}

pub async fn service(client: &Client, value: &Value, w: &mut Writer) -> Result<()> {
    metadata(value, w);
    w.field("Selector", &pairs(value, "/spec/selector", "=").join(","));
    w.field("Type", text(value, "/spec/type"));
    w.field("IP", text(value, "/spec/clusterIP"));
    w.field("Session Affinity", text(value, "/spec/sessionAffinity"));
    let of_service = Selectors::of_labels(format!(
        "kubernetes.io/service-name={}",
        text(value, "/metadata/name")
    ));
    let slices =
        of_service.list(client, &kinds::ENDPOINT_SLICE, text(value, "/metadata/namespace")).await?;
    for port in list(value, "/spec/ports") {
        let name = text(port, "/name");
        let shown = if name.is_empty() { "<unset>" } else { name };
        let protocol = text(port, "/protocol");
        w.field("Port", &format!("{shown}  {}/{protocol}", int(port, "/port")));
        w.field("TargetPort", &port.get("targetPort").map(plain).unwrap_or_default());
        if let Some(node_port) = port.get("nodePort") {
            w.field("NodePort", &format!("{shown}  {node_port}/{protocol}"));
        }
        let addresses: Vec<String> =
            slices.iter().flat_map(|slice| endpoints(&slice.value, name)).collect();
        w.field("Endpoints", &addresses.join(","));
    }
    Ok(())
}

/// `ADDRESS:PORT` of the ready endpoints for the port of this name.
fn endpoints(slice: &Value, name: &str) -> Vec<String> {
    let port = list(slice, "/ports").iter().find(|p| text(p, "/name") == name);
    let Some(port) = port.map(|p| int(p, "/port")) else { return Vec::new() };
    list(slice, "/endpoints")
        .iter()
        .filter(|e| e.pointer("/conditions/ready").and_then(Value::as_bool) != Some(false))
        .flat_map(|e| list(e, "/addresses"))
        .map(|address| format!("{}:{port}", plain(address)))
        .collect()
}
