//! Scheduling benchmark with nodes that are only registered. No agent runs pods, so it measures
//! only durable pod creation and binding. Pods are first created one request each, then the same
//! number through Deployments.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use quorate_client::{Client, ListOptions, Object, WriteOptions};
use quorate_objects::kinds;
use quorate_testkit::{Options, TestCluster, wait_for};
use serde_json::{Value, json};

use super::usage::CpuUsage;
use super::{
    PODS_PER_NODE, add, create_all, create_namespace, create_namespaces, deployment, per_second,
    pod, rounded, until_none,
};

/// Replicas of each Deployment.
const REPLICAS: usize = 300;
/// The namespace of the Deployments.
const DEPLOYED: &str = "deployed";

/// Number of nodes that are registered concurrently.
const CONCURRENT_REGISTRATIONS: usize = 64;

/// Creates the pods, and waits until all are bound; the figures' names begin with `registered_`.
pub async fn measure(nodes: u32, clients: usize, limit: Duration) -> Result<Value> {
    let options = Options { nodes: 0, insecure: true, ..Options::default() };
    let cluster = TestCluster::start(options).await?;
    let client = cluster.client()?;
    let mut tasks = tokio::task::JoinSet::new();
    for number in 0..nodes {
        if tasks.len() >= CONCURRENT_REGISTRATIONS
            && let Some(ended) = tasks.join_next().await
        {
            ended??;
        }
        let client = client.clone();
        tasks.spawn(async move { register(&client, number).await });
    }
    while let Some(ended) = tasks.join_next().await {
        ended??;
    }
    // No heartbeat ever comes: the controllers say so once, and write nothing after that.
    until_quiet(&cluster, limit).await?;

    let pods = usize::try_from(nodes)? * PODS_PER_NODE;
    create_namespaces(&client, pods).await?;
    let leader = cluster.leader().await?;
    let before = CpuUsage::now(&cluster)?;
    let writes = cluster.status().await?.revision;
    let start = Instant::now();
    let created = create_all(&cluster, pods, clients, tolerant_pod).await?;
    let bound = until_none(&client, "spec.nodeName=", start, limit).await?;
    let spent = CpuUsage::now(&cluster)?.since(&before);
    let writes = cluster.status().await?.revision - writes;
    let mut figures = json!({
        "registered_created_per_second": per_second(pods, created),
        "registered_created_and_bound_per_second": per_second(pods, bound),
        "registered_store_writes_per_pod": rounded(writes as f64 / pods as f64),
    });
    add(&mut figures, spent.figures("registered_", &leader, pods));
    until_quiet(&cluster, limit).await?;
    add(&mut figures, deployed(&cluster, &leader, pods, limit).await?);
    Ok(figures)
}

async fn until_quiet(cluster: &TestCluster, limit: Duration) -> Result<()> {
    let mut before = 0;
    let quiet = async || {
        let now = cluster.status().await?.revision;
        let writes = now - std::mem::replace(&mut before, now);
        tokio::time::sleep(Duration::from_secs(1)).await;
        ensure!(writes == 0, "there were {writes} writes");
        Ok(())
    };
    wait_for("writes have stopped", limit, quiet).await?;
    Ok(())
}

/// As many pods again, of Deployments; the figures' names begin with `deployed_`.
async fn deployed(
    cluster: &TestCluster,
    leader: &str,
    pods: usize,
    limit: Duration,
) -> Result<Value> {
    let client = cluster.client()?;
    create_namespace(&client, DEPLOYED).await?;
    let spec = tolerant_pod("", "")["spec"].take();
    let before = CpuUsage::now(cluster)?;
    let writes = cluster.status().await?.revision;
    let start = Instant::now();
    let count = pods.div_ceil(REPLICAS);
    for number in 0..count {
        let replicas = REPLICAS.min(pods - number * REPLICAS);
        let value = deployment(DEPLOYED, &format!("web-{number}"), replicas, &spec);
        client.create(&value, &WriteOptions::default()).await?;
    }
    let sets = ListOptions { namespace: DEPLOYED.into(), ..ListOptions::default() };
    let created = async || {
        let sets = client.list(&kinds::REPLICA_SET, &sets).await?.items;
        let replicas = |set: &Object| set.value["status"]["replicas"].as_u64().unwrap_or_default();
        let created: u64 = sets.iter().map(replicas).sum();
        ensure!(created >= pods as u64, "there are {created} of {pods} pods");
        Ok(())
    };
    wait_for("the Deployments have their pods", limit, created).await?;
    let bound = until_none(&client, "spec.nodeName=", start, limit).await?;
    let spent = CpuUsage::now(cluster)?.since(&before);
    let writes = cluster.status().await?.revision - writes;
    let mut figures = json!({
        "deployed_deployments": count,
        "deployed_created_and_bound_per_second": per_second(pods, bound),
        "deployed_store_writes_per_pod": rounded(writes as f64 / pods as f64),
    });
    add(&mut figures, spent.figures("deployed_", leader, pods));
    Ok(figures)
}

async fn register(client: &Client, number: u32) -> Result<()> {
    let room = json!({"cpu": "64", "memory": "256Gi", "pods": "110"});
    let node = json!({
        "apiVersion": "v1", "kind": "Node",
        "metadata": {"name": format!("registered-{number}")},
    });
    let Object { mut value, .. } = client.create(&node, &WriteOptions::default()).await?;
    // Its first judgement may have been written meanwhile.
    value["metadata"]["resourceVersion"].take();
    value["status"] = json!({"capacity": room, "allocatable": room});
    client.update_status(&value, &WriteOptions::default()).await?;
    Ok(())
}

/// A pod that may go to nodes from which nothing is heard.
fn tolerant_pod(namespace: &str, name: &str) -> Value {
    let mut value = pod(namespace, name);
    value["spec"]["tolerations"] = json!([{"operator": "Exists"}]);
    value
}
