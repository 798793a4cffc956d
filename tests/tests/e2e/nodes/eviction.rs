//! End-to-end tests of eviction, on a host with a small disk and a memory limit.

use crate::cases;
use crate::suite::Case;
use crate::support::ClusterExt as _;
use crate::support::manifests::{self, shell};
use anyhow::{Context as _, Result, ensure};
use k8s_openapi::api::core::v1::{Node, Pod};
use quorate_client::ListOptions;
use quorate_objects::{node, pod};
use quorate_testkit::TestCluster;
use serde_json::{Value, json};

pub(super) fn cases() -> Vec<Case> {
    cases![pods_that_exhaust_the_node_are_evicted_and_their_neighbour_lives]
}

const IDLE: &str = "exec sleep 1000000";
/// Uses a little disk, so that it is spared for its request and not for using nothing.
const NEIGHBOUR: &str = "busybox dd if=/dev/zero of=/data bs=1M count=2; exec sleep 1000000";
/// Each `dd` holds a buffer of 16 MiB while it blocks on its pipe. Growth is gradual, as with a
/// leak: a sudden spike would be handled by the kernel's OOM killer instead.
const FILL_MEMORY: &str = "while true; do busybox dd if=/dev/zero bs=16M count=1 | sleep 1000 & busybox usleep 300000; done";
/// Writes to the container's own file system until the disk is full.
const FILL_DISK: &str = "cat /dev/zero > /fill; exec sleep 1000000";

async fn create(cluster: &TestCluster, name: &str, script: &str, resources: Value) -> Result<()> {
    let mut container = shell("main", script);
    container["resources"] = resources;
    // Bound already, so that the agent decides on its admission and not the scheduler.
    let spec = json!({"nodeName": "n1", "containers": [container]});
    cluster.apply(&manifests::pod(name, name, spec)).await.map(drop)
}

async fn wait_evicted(cluster: &TestCluster, name: &str, why: &str) -> Result<Pod> {
    cluster
        .wait(&format!("{name} is evicted"), async || {
            let found = cluster.pods(&format!("app={name}")).await?.pop().context("no pod")?;
            let status = found.status.clone().unwrap_or_default();
            ensure!(pod::phase(&found) == "Failed", "{status:?}");
            ensure!(status.reason.as_deref() == Some("Evicted"), "{status:?}");
            ensure!(status.message.as_ref().is_some_and(|text| text.contains(why)), "{status:?}");
            Ok(found)
        })
        .await
}

async fn wait_pressure(cluster: &TestCluster, condition: &str, taint: &str) -> Result<()> {
    cluster
        .wait(&format!("the node has {condition} and its taint"), async || {
            let nodes: Vec<Node> = cluster.client()?.list_as(&ListOptions::default()).await?;
            let found = nodes.first().context("no node")?;
            let reported = node::condition(found, condition);
            ensure!(reported.is_some_and(|c| c.status == "True"), "{reported:?}");
            let taints = found.spec.clone().and_then(|spec| spec.taints).unwrap_or_default();
            ensure!(
                taints.iter().any(|t| t.key == taint && t.effect == "NoSchedule"),
                "{taints:?}"
            );
            Ok(())
        })
        .await
}

/// One case, because a pressure condition lasts for minutes and decides what is admitted next.
async fn pods_that_exhaust_the_node_are_evicted_and_their_neighbour_lives(
    cluster: &TestCluster,
) -> Result<()> {
    let limits = json!({"cpu": "100m", "memory": "32Mi", "ephemeral-storage": "16Mi"});
    create(cluster, "neighbour", NEIGHBOUR, json!({"limits": limits})).await?;
    let limits = json!({"memory": "32Mi", "ephemeral-storage": "1Mi"});
    create(cluster, "over-limit", NEIGHBOUR, json!({"limits": limits})).await?;
    let before = cluster.wait_pods_ready("app=neighbour", 1).await?.remove(0);
    ensure!(before.spec.as_ref().map(pod::qos_class) == Some("Guaranteed"));

    create(cluster, "memory", FILL_MEMORY, json!({})).await?;
    let evicted = wait_evicted(cluster, "memory", "low on resource: memory").await?;
    ensure!(pod::condition(&evicted, pod::DISRUPTION_TARGET).is_some(), "{:?}", evicted.status);
    wait_pressure(cluster, "MemoryPressure", "node.kubernetes.io/memory-pressure").await?;
    create(cluster, "best-effort", IDLE, json!({})).await?;
    wait_evicted(cluster, "best-effort", "MemoryPressure").await?;
    wait_evicted(cluster, "over-limit", "ephemeral storage limit").await?;

    // Burstable, so it is admitted under memory pressure.
    create(cluster, "disk", FILL_DISK, json!({"requests": {"memory": "16Mi"}})).await?;
    wait_evicted(cluster, "disk", "low on resource: ephemeral-storage").await?;
    wait_pressure(cluster, "DiskPressure", "node.kubernetes.io/disk-pressure").await?;

    // Proves that the space is free again, and that the agent still serves.
    let write = "busybox dd if=/dev/zero of=/more bs=1M count=8 conv=fsync";
    cluster.wait("the neighbour can write", async || cluster.sh("neighbour", write).await).await?;
    let after = cluster.wait_pods_ready("app=neighbour", 1).await?.remove(0);
    let instances = |found: &Pod| -> Vec<(Option<String>, i32)> {
        pod::container_statuses(found).map(|c| (c.container_id.clone(), c.restart_count)).collect()
    };
    ensure!(instances(&after) == instances(&before), "{:?}", after.status);
    ensure!(cluster.runs("n1")?, "the agent has exited");
    Ok(())
}
