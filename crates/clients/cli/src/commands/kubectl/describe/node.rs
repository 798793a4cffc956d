//! Node details for `describe`: conditions, capacity and non-terminated pods.

use quorate_client::Client;
use quorate_objects::kinds;
use serde_json::Value;

use super::writer::Writer;
use super::{conditions, metadata, strings};
use crate::context::Selectors;
use crate::error::Result;
use crate::json::{list, pairs, text};

pub async fn describe(client: &Client, node: &Value, w: &mut Writer) -> Result<()> {
    metadata(node, w);
    w.field("CreationTimestamp", text(node, "/metadata/creationTimestamp"));
    let taint = |t: &Value| {
        format!("{}={}:{}", text(t, "/key"), text(t, "/value"), text(t, "/effect"))
            .replace("=:", ":")
    };
    w.list("Taints", &list(node, "/spec/taints").iter().map(taint).collect::<Vec<_>>());
    w.field("Unschedulable", &(node["spec"]["unschedulable"] == true).to_string());
    conditions(node, w);
    w.section("Addresses", |w| {
        for address in list(node, "/status/addresses") {
            w.field(text(address, "/type"), text(address, "/address"));
        }
    });
    for (key, pointer) in [("Capacity", "/status/capacity"), ("Allocatable", "/status/allocatable")]
    {
        w.section(key, |w| {
            for pair in pairs(node, pointer, "\t") {
                let (name, amount) = pair.split_once('\t').unwrap_or((&pair, ""));
                w.field(name, amount);
            }
        });
    }
    w.section("System Info", |w| {
        for pair in pairs(node, "/status/nodeInfo", "\t") {
            let (name, value) = pair.split_once('\t').unwrap_or((&pair, ""));
            w.optional(name, value);
        }
    });
    w.field("PodCIDR", text(node, "/spec/podCIDR"));
    pods(client, node, w).await
}

async fn pods(client: &Client, node: &Value, w: &mut Writer) -> Result<()> {
    let fields = format!("spec.nodeName={}", text(node, "/metadata/name"));
    let all = Selectors::of_fields(fields).list(client, &kinds::POD, "").await?;
    let gone = |pod: &Value| ["Succeeded", "Failed"].contains(&text(pod, "/status/phase"));
    let pods: Vec<_> = all.iter().filter(|pod| !gone(&pod.value)).collect();
    w.line(&format!("Non-terminated Pods: ({} in total)", pods.len()));
    let mut rows = vec![strings(&["Namespace", "Name", "CPU Requests", "Memory Requests", "Age"])];
    for pod in pods {
        let requests = |name: &str| {
            let pointer = format!("/resources/requests/{name}");
            let all = list(&pod.value, "/spec/containers").iter().map(|it| text(it, &pointer));
            let given: Vec<&str> = all.filter(|amount| !amount.is_empty()).collect();
            if given.is_empty() { "0".to_owned() } else { given.join("+") }
        };
        let age = w.age(text(&pod.value, "/metadata/creationTimestamp"));
        rows.push(strings(&[
            &pod.namespace,
            &pod.name,
            &requests("cpu"),
            &requests("memory"),
            &age,
        ]));
    }
    w.table(&rows);
    Ok(())
}
