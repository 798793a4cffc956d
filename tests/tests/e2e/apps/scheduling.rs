//! End-to-end tests of pod placement and of `quorate why`.

use crate::cases;
use crate::suite::Case;
use crate::support::ClusterExt as _;
use crate::support::manifests::{self, shell};
use anyhow::{Context, Result, ensure};
use k8s_openapi::api::core::v1::Node;
use quorate_client::{ListOptions, PatchOptions, PatchType};
use quorate_objects::kinds;
use quorate_testkit::TestCluster;
use serde_json::{Value, json};

pub(super) fn cases() -> Vec<Case> {
    cases![
        why_a_pod_runs_where_it_runs,
        why_a_pod_runs_nowhere,
        why_a_pod_had_to_leave_for_another,
        why_a_pod_was_evicted,
        why_after_the_leader_died,
        why_for_what_does_not_exist,
    ]
}

/// The spec of a pod that requests this many millicores.
fn sized(millis: i64, class: &str) -> Value {
    let mut container = shell("main", "exec sleep 3600");
    container["resources"] = json!({"requests": {"cpu": format!("{millis}m")}});
    json!({"containers": [container], "priorityClassName": class})
}

async fn why(cluster: &TestCluster, name: &str) -> Result<Value> {
    cluster.json(&["why", &format!("pod/{name}")]).await
}

async fn why_a_pod_runs_where_it_runs(cluster: &TestCluster) -> Result<()> {
    cluster.start_pod("here", "why", json!({})).await?;
    let told = why(cluster, "here").await?;
    ensure!(told["status"] == "Running" && told["recorded"] == true, "{told:#}");
    ensure!(told["node"] == told["decision"]["node"], "{told:#}");
    ensure!(told["decision"]["scores"][0]["total"].as_i64() > Some(0), "{told:#}");
    let text = cluster.ok(&["why", "pod/here"]).await?;
    ensure!(text.contains("1 in the cluster, 1 evaluated, 1 feasible"), "{text}");
    Ok(())
}

async fn why_a_pod_runs_nowhere(cluster: &TestCluster) -> Result<()> {
    let spec = json!({"nodeSelector": {"disk": "none"}});
    cluster.apply(&manifests::pod("nowhere", "why", spec)).await?;
    let told = cluster
        .wait("it is said why", async || {
            let told = why(cluster, "nowhere").await?;
            ensure!(told["conditions"][0]["reason"] == "Unschedulable", "{told:#}");
            Ok(told)
        })
        .await?;
    let message = "0/1 nodes are available: 1 node(s) didn't match Pod's node affinity/selector.";
    ensure!(told["decision"]["message"] == message, "{told:#}");
    ensure!(told["decision"]["removed"][0]["filter"] == "NodeAffinity", "{told:#}");
    cluster.ok(&["delete", "pod/nowhere"]).await?;
    Ok(())
}

async fn why_a_pod_had_to_leave_for_another(cluster: &TestCluster) -> Result<()> {
    let nodes: Vec<Node> = cluster.client()?.list_as(&ListOptions::default()).await?;
    let status = nodes[0].status.as_ref().context("no status")?;
    let cpu = status.allocatable.as_ref().and_then(|a| a.get("cpu")).context("no processors")?;
    let most = quorate_objects::quantity::cpu_millis(cpu) * 6 / 10;
    let class = |name: &str, value: i32| {
        json!({"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass",
               "metadata": {"name": name}, "value": value})
        .to_string()
    };
    cluster.apply(&class("low", 1)).await?;
    cluster.apply(&class("high", 1_000)).await?;
    cluster.start_pod("small", "why", sized(most, "low")).await?;
    cluster.start_pod("big", "why", sized(most, "high")).await?;
    let told = why(cluster, "small").await?;
    ensure!(told["status"] == "gone", "{told:#}");
    let history = told["history"].as_array().context("no history")?;
    let last = history.last().context("nothing happened")?["what"].as_str().unwrap_or_default();
    ensure!(last.starts_with("preempted by default/big on "), "{told:#}");
    cluster
        .wait("the event is there", async || {
            let told = why(cluster, "small").await?;
            let events = told["events"].as_array().context("no events")?;
            ensure!(events.iter().any(|event| event["reason"] == "Preempted"), "{told:#}");
            Ok(())
        })
        .await?;
    cluster.ok(&["delete", "pod/big"]).await?;
    Ok(())
}

async fn why_a_pod_was_evicted(cluster: &TestCluster) -> Result<()> {
    cluster.start_pod("evicted", "why", json!({})).await?;
    let node = why(cluster, "evicted").await?["node"].as_str().context("no node")?.to_owned();
    let client = cluster.client()?;
    let taint = async |taints: Value| {
        let patch = json!({"spec": {"taints": taints}});
        let options = PatchOptions::default();
        client.patch(&kinds::NODE, "", &node, PatchType::Merge, &patch, &options).await
    };
    taint(json!([{"key": "repair", "value": "soon", "effect": "NoExecute"}])).await?;
    cluster
        .wait("it is gone, and it is said why", async || {
            let told = why(cluster, "evicted").await?;
            let events = told["events"].as_array().context("no events")?;
            ensure!(told["status"] == "gone", "{told:#}");
            ensure!(events.iter().any(|e| e["reason"] == "TaintManagerEviction"), "{told:#}");
            Ok(())
        })
        .await?;
    taint(Value::Null).await?;
    Ok(())
}

async fn why_after_the_leader_died(cluster: &TestCluster) -> Result<()> {
    cluster.start_pod("stays", "why", json!({})).await?;
    cluster.fail_over().await?;
    let told = why(cluster, "stays").await?;
    ensure!(told["recorded"] == false, "the record was the dead leader's: {told:#}");
    ensure!(told["decision"]["node"] == told["node"], "there is one node only: {told:#}");
    cluster.heal().await
}

async fn why_for_what_does_not_exist(cluster: &TestCluster) -> Result<()> {
    let output = cluster.quorate(&["why", "pod/nobody"]).await?;
    ensure!(output.code == Some(1), "{output}");
    ensure!(output.stderr.contains("pods \"nobody\" not found"), "{output}");
    let output = cluster.quorate(&["why", "node/n1"]).await?;
    ensure!(output.stderr.contains("only pods are scheduled"), "{output}");
    Ok(())
}
