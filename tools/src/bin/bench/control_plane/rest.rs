//! Requests to the Kubernetes REST API, identical for Kubernetes and Quorate.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use quorate_testkit::wait_for;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::http::Client;
use super::interface::{IMAGE, PHASE_TIMEOUT, POD_MEMORY_MIB, POD_MILLICPUS, PodApi, Stage};

pub const NODES: &str = "/api/v1/nodes";
pub const PODS: &str = "/api/v1/namespaces/default/pods";
/// Pause between lists of all nodes, which are expensive.
const NODE_LIST_PAUSE: Duration = Duration::from_millis(500);

/// Pods in the namespace `default`.
pub struct Pods;

impl PodApi for Pods {
    async fn create(api: &Client, name: &str) -> Result<()> {
        let requests =
            json!({"cpu": format!("{POD_MILLICPUS}m"), "memory": format!("{POD_MEMORY_MIB}Mi")});
        let container =
            json!({"name": "main", "image": IMAGE, "resources": {"requests": requests}});
        let pod = json!({
            "apiVersion": "v1", "kind": "Pod",
            "metadata": {"name": name, "labels": {"app": "bench"}},
            "spec": {"containers": [container]},
        });
        api.create(PODS, &pod).await
    }

    async fn is_bound(api: &Client, name: &str) -> Result<bool> {
        Ok(has_node(&api.get(&format!("{PODS}/{name}")).await?))
    }

    async fn all_reached(api: &Client, stage: Stage) -> Result<bool> {
        let behind = match stage {
            Stage::Bound => "spec.nodeName%3D",
            Stage::Running => "status.phase!%3DRunning",
        };
        Ok(list(api, &format!("{PODS}?fieldSelector={behind}&limit=1")).await?.is_empty())
    }

    async fn count_bound(api: &Client) -> Result<usize> {
        Ok(list(api, PODS).await?.iter().filter(|pod| has_node(pod)).count())
    }
}

/// Waits until `count` nodes are ready and have no taints.
pub async fn wait_for_nodes(api: &Client, count: usize) -> Result<()> {
    wait_for("all nodes are schedulable", PHASE_TIMEOUT, async || {
        sleep(NODE_LIST_PAUSE).await;
        let ready = list(api, NODES).await?.iter().filter(|node| is_schedulable(node)).count();
        ensure!(ready == count, "{ready} of {count} are");
        Ok(())
    })
    .await
    .map(drop)
}

pub async fn list(api: &Client, path: &str) -> Result<Vec<Value>> {
    let mut list = api.get(path).await?;
    let items = list.get_mut("items").and_then(Value::as_array_mut);
    items.map(std::mem::take).with_context(|| format!("GET {path} did not return a list"))
}

fn has_node(pod: &Value) -> bool {
    pod["spec"]["nodeName"].as_str().is_some_and(|name| !name.is_empty())
}

fn is_schedulable(node: &Value) -> bool {
    let mut conditions = node["status"]["conditions"].as_array().into_iter().flatten();
    conditions.any(|condition| condition["type"] == "Ready" && condition["status"] == "True")
        && node["spec"]["taints"].as_array().is_none_or(Vec::is_empty)
}
