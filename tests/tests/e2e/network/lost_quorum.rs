//! End-to-end tests of Services and DNS without a quorum or a link to the masters, on three machines
//! with their own network namespace and Docker daemon.

use std::collections::BTreeSet;

use crate::cases;
use crate::suite::Case;
use crate::support::manifests::{self, shell};
use anyhow::{Context as _, Result, ensure};
use k8s_openapi::api::core::v1::Node;
use nix::sys::signal::Signal;
use quorate_objects::node::is_ready;
use quorate_testkit::TestCluster;
use quorate_testkit::links::Rule;
use serde_json::json;

pub(super) fn cases() -> Vec<Case> {
    cases![
        traffic_leaves_a_dead_machine_but_not_a_stopped_agent,
        cut_off_nodes_keep_traffic_until_they_die
    ]
}

const NODES: [&str; 3] = ["n1", "n2", "n3"];

/// Starts a server on each node that answers with the node's name, and is never evicted.
async fn deploy(cluster: &TestCluster) -> Result<()> {
    if cluster.pods("app=web").await?.len() == NODES.len() {
        return Ok(());
    }
    let prefer_ready = json!({"quorate.dev/dns-prefer-ready": "true"});
    let web = json!({"app": "web"});
    for (metadata, mut spec) in [
        (json!({"name": "web"}), json!({"selector": web})),
        (json!({"name": "headless"}), json!({"selector": web, "clusterIP": "None"})),
        (json!({"name": "single"}), json!({"selector": {"pod": "web-n3"}, "clusterIP": "None"})),
        (
            json!({"name": "compose", "annotations": prefer_ready}),
            json!({"selector": web, "clusterIP": "None", "publishNotReadyAddresses": true}),
        ),
    ] {
        spec["ports"] = json!([{"port": 8080}]);
        let service =
            json!({"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec});
        cluster.apply(&service.to_string()).await?;
    }
    for node in NODES {
        let script = format!("echo {node} >/node && exec busybox httpd -f -p 8080 -h /");
        let spec = json!({"nodeName": node, "tolerations": [{"operator": "Exists"}],
            "containers": [shell("httpd", &script)]});
        cluster.apply(&manifests::pod(&format!("web-{node}"), "web", spec)).await?;
    }
    cluster.wait_pods_ready("app=web", NODES.len()).await.map(drop)
}

/// Runs a script in the pod on n1, through Docker, which needs no quorum.
async fn in_pod(cluster: &TestCluster, script: &str) -> Result<String> {
    let containers = cluster.containers_of("n1").await?;
    let server = containers.iter().find(|one| one.name.contains("httpd")).context("no server")?;
    let args = ["exec", server.id.as_str(), "/bin/sh", "-c", script];
    cluster.host("n1")?.daemon().run(&args).await
}

/// Checks that requests from n1 all succeed and reach exactly `nodes`, and that DNS agrees.
async fn served_by(cluster: &TestCluster, nodes: &[&str]) -> Result<()> {
    for (name, count) in [("headless", nodes.len()), ("compose", nodes.len()), ("single", 1)] {
        let query = format!("busybox nslookup -type=a {name}.default.svc.cluster.local.");
        let answer = in_pod(cluster, &query).await?;
        ensure!(answer.matches("Name:").count() == count, "expected {count} records: {answer}");
    }
    let requests = "for i in $(busybox seq 40); do \
                    busybox timeout 3 busybox wget -q -O - http://web:8080/node || exit 1; done";
    let answers = in_pod(cluster, requests).await?;
    let seen: BTreeSet<&str> = answers.split_whitespace().collect();
    ensure!(seen.iter().eq(nodes), "answers from {seen:?}");
    Ok(())
}

async fn traffic_leaves_a_dead_machine_but_not_a_stopped_agent(
    cluster: &TestCluster,
) -> Result<()> {
    Box::pin(deploy(cluster)).await?;
    let all = async || Box::pin(served_by(cluster, &NODES)).await;
    let survivors = async || Box::pin(served_by(cluster, &NODES[..2])).await;
    cluster.wait("all nodes serve", all).await?;

    // The agents keep their session with the leader, which can commit nothing.
    let leader = cluster.leader().await?;
    let followers = Vec::from_iter(["m1", "m2", "m3"].into_iter().filter(|name| *name != leader));
    followers.iter().try_for_each(|name| cluster.signal(name, Signal::SIGSTOP))?;
    // The agent stops first, so a wrong verdict on n2 would precede the right one on n3.
    cluster.signal("n2", Signal::SIGSTOP)?;
    cluster.host("n3")?.unplug().await?;
    cluster.wait("traffic leaves n3 only", survivors).await?;
    cluster.signal("n2", Signal::SIGCONT)?;

    cluster.host("n3")?.plug().await?;
    let all = async || Box::pin(served_by(cluster, &NODES)).await;
    cluster.wait("traffic returns to n3 without a leader", all).await?;
    cluster.heal().await
}

async fn cut_off_nodes_keep_traffic_until_they_die(cluster: &TestCluster) -> Result<()> {
    Box::pin(deploy(cluster)).await?;
    let (client, links) = (cluster.client()?, cluster.links().context("no links")?);
    let all = async || Box::pin(served_by(cluster, &NODES)).await;
    cluster.wait("all nodes serve", all).await?;

    for master in ["m1", "m2", "m3"] {
        for node in ["n2", "n3"] {
            links.set_both(node, master, Rule { cut: true, ..Rule::default() });
        }
    }
    for node in ["n2", "n3"] {
        let is_silent = async || {
            let object: Node = Box::pin(client.get_as("", node)).await?;
            ensure!(!is_ready(&object), "{node} is Ready");
            Ok(())
        };
        cluster.wait("the masters miss the node", is_silent).await?;
    }
    let all = async || Box::pin(served_by(cluster, &NODES)).await;
    cluster.wait("all nodes still serve", all).await?;

    // Once n3 has left, the leader no longer waits for probes, so only n1's reports keep n2 in.
    cluster.host("n3")?.unplug().await?;
    let survivors = async || Box::pin(served_by(cluster, &NODES[..2])).await;
    cluster.wait("traffic leaves n3 only", survivors).await?;

    // Nothing else can bring n3 back either.
    cluster.host("n3")?.plug().await?;
    cluster.host("n2")?.unplug().await?;
    let survivors = async || Box::pin(served_by(cluster, &["n1", "n3"])).await;
    cluster.wait("traffic moves from n2 to n3", survivors).await?;

    cluster.host("n2")?.plug().await?;
    links.heal();
    cluster.heal().await
}
