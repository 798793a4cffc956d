//! End-to-end tests of node and agent failures: pods are rescheduled, and unaffected ones stay.

use std::path::Path;

use crate::cases;
use crate::suite::Case;
use crate::support::{ClusterExt as _, manifests};
use anyhow::{Result, ensure};
use k8s_openapi::api::core::v1::Pod;
use nix::sys::signal::Signal;
use quorate_testkit::cluster::{is_serving, name, node_of};
use quorate_testkit::image::WEB_IMAGE;
use quorate_testkit::{TestCluster, docker, process};
use serde_json::{Value, json};
use tokio::net::TcpStream;

pub(super) fn cases() -> Vec<Case> {
    cases![
        a_restarted_agent_keeps_its_containers,
        a_clone_of_a_node_is_refused,
        an_agent_that_is_told_to_end_and_started_again_loses_no_pod,
        what_is_deleted_while_the_agent_is_dead_is_removed_afterwards,
        a_short_outage_deletes_no_pod,
        a_user_who_may_not_list_nodes_sees_that_one_is_down,
        a_shutdown_replaces_and_stops_pods_in_order,
        a_dead_nodes_pods_come_back_elsewhere,
    ]
}

const PORT: u16 = 30040;

/// Waits for `replicas` ready pods, and until earlier cases' pods are removed.
async fn deploy(cluster: &TestCluster, app: &str, replicas: usize, pod: Value) -> Result<()> {
    cluster.apply(&manifests::deployment(app, replicas, pod)).await?;
    cluster.wait_pods_ready(&format!("app={app}"), replicas).await?;
    cluster.wait_no_leftover_containers().await
}

/// Waits until the agent of `node` reports again: its Ready condition is refreshed by a pod
/// that it starts.
async fn agent_works(cluster: &TestCluster, node: &str) -> Result<()> {
    let pod = format!("probe-{node}");
    let spec = json!({"nodeSelector": {"kubernetes.io/hostname": node}});
    cluster.start_pod(&pod, "probe", spec).await?;
    cluster.ok(&["delete", "pod", &pod]).await?;
    cluster.wait_pods_ready(&format!("pod={pod}"), 0).await?;
    no_containers(cluster, &pod).await
}

/// Waits until Docker has no container of a pod.
async fn no_containers(cluster: &TestCluster, pod: &str) -> Result<()> {
    cluster
        .wait(&format!("no container of {pod} is left"), async || {
            let all = cluster.containers().await?;
            let of_pod = |c: &&docker::Container| c.labels.values().any(|value| value == pod);
            let left: Vec<_> = all.iter().filter(of_pod).map(|c| &c.name).collect();
            ensure!(left.is_empty(), "{left:?}");
            Ok(())
        })
        .await
}

async fn a_restarted_agent_keeps_its_containers(cluster: &TestCluster) -> Result<()> {
    // The pods must outlive the silence of the restarting agent, on a busy machine too.
    deploy(cluster, "kept", 4, json!({"tolerations": [manifests::unreachable_for(120)]})).await?;
    let before = cluster.containers().await?;
    ensure!(!cluster.containers_of("n1").await?.is_empty(), "nothing runs on n1");
    cluster.kill("n1").await?;
    cluster.heal().await?;
    agent_works(cluster, "n1").await?;
    let after = cluster.containers().await?;
    ensure!(before == after, "containers before: {before:#?}\nand after: {after:#?}");
    cluster.wait_pods_ready("app=kept", 4).await.map(drop)
}

async fn a_clone_of_a_node_is_refused(cluster: &TestCluster) -> Result<()> {
    cluster.wait_no_leftover_containers().await?;
    let (file, before) = (cluster.file()?, cluster.containers().await?);
    let copy = tempfile::tempdir()?;
    for entry in std::fs::read_dir(&file.nodes[0].data_dir)? {
        let entry = entry?;
        if entry.file_type()?.is_file() {
            std::fs::copy(entry.path(), copy.path().join(entry.file_name()))?;
        }
    }
    let command = std::fs::read_to_string(format!("/proc/{}/cmdline", cluster.pids()?["n1"]))?;
    let original = file.nodes[0].data_dir.display().to_string();
    let command = command.replace(&original, &copy.path().display().to_string());
    let args: Vec<&str> = command.split_terminator('\0').skip(1).collect();
    let refused = ["refused a second agent for node \"n1\"", "quorate delete node n1"];
    process::run(cluster.binary(), &args, &[], None).await?.fails_with(&refused)?;
    ensure!(cluster.runs("n1")?, "the first agent was displaced");
    cluster.wait_prints(&["describe", "node", "n1"], &["Warning", "DuplicateNode"]).await?;
    agent_works(cluster, "n1").await?;
    let after = cluster.containers().await?;
    ensure!(before == after, "containers before: {before:#?}\nand after: {after:#?}");
    Ok(())
}

async fn an_agent_that_is_told_to_end_and_started_again_loses_no_pod(
    cluster: &TestCluster,
) -> Result<()> {
    deploy(cluster, "planned", 4, json!({})).await?;
    let ports = json!([{"port": 80, "targetPort": 8080, "nodePort": PORT}]);
    let spec = json!({"type": "NodePort", "selector": {"app": "planned"}, "ports": ports});
    cluster.apply(&manifests::service("planned", spec)).await?;
    let address = cluster.node_addresses(PORT)?[0];
    // The agent waits for it before it ends.
    let _connection = cluster
        .wait("n1 serves the node port", async || Ok(TcpStream::connect(address).await?))
        .await?;
    let (pods, before) = (cluster.pods("app=planned").await?, cluster.containers().await?);
    cluster.signal("n1", Signal::SIGTERM)?;
    cluster.wait_exited("n1").await?;
    cluster.start_again("n1")?;
    agent_works(cluster, "n1").await?;
    let after = cluster.containers().await?;
    ensure!(before == after, "containers before: {before:#?}\nand after: {after:#?}");
    let now = cluster.wait_pods_ready("app=planned", 4).await?;
    let uid = |pod: &Pod| pod.metadata.uid.clone();
    ensure!(pods.iter().map(uid).eq(now.iter().map(uid)), "a pod was replaced");
    cluster.ok(&["delete", "deployment", "planned"]).await?;
    for pod in &pods {
        no_containers(cluster, name(pod)).await?;
    }
    Ok(())
}

/// A bare pod that prefers n2, and appends to `log` what happens to it.
fn logging_pod(pod: &str, log: &Path, more: &str) -> String {
    let log = log.display();
    format!(
        r#"apiVersion: v1
kind: Pod
metadata: {{name: {pod}, labels: {{app: logging}}}}
spec:
  nodeName: n2
  {more}
  volumes: [{{name: log, hostPath: {{path: "{log}"}}}}]
  containers:
  - name: web
    image: {WEB_IMAGE}
    volumeMounts: [{{name: log, mountPath: /log}}]
    lifecycle: {{preStop: {{exec: {{command: [sh, -c, "echo {pod} hook >>/log/log"]}}}}}}
    command: [sh, -c, "trap 'echo {pod} stop $(ls /sys/class/net) >>/log/log; exit' TERM; sleep 999 & wait"]
"#
    )
}

async fn a_short_outage_deletes_no_pod(cluster: &TestCluster) -> Result<()> {
    let log = tempfile::tempdir()?;
    cluster.apply(&logging_pod("bare", log.path(), "")).await?;
    cluster.wait_pods_ready("app=logging", 1).await?;
    cluster.signal("n2", Signal::SIGSTOP)?;
    let shown = cluster
        .wait("the pod is shown as lost", async || {
            let table = cluster.ok(&["get", "pod", "bare"]).await?;
            process::has(&table, &["0/1", "NodeLost"])?;
            let why = cluster.ok(&["why", "pod/bare"]).await?;
            process::has(&why, &["Node n2 is unreachable", "evicted after 300 s"])
        })
        .await;
    cluster.signal("n2", Signal::SIGCONT)?;
    shown?;
    cluster.wait_pods_ready("app=logging", 1).await?;
    ensure!(!log.path().join("log").exists(), "the pod was stopped");
    cluster.ok(&["delete", "pod", "bare"]).await?;
    no_containers(cluster, "bare").await
}

async fn a_user_who_may_not_list_nodes_sees_that_one_is_down(cluster: &TestCluster) -> Result<()> {
    let home = tempfile::tempdir()?;
    let dir = home.path().join("dev").display().to_string();
    let add = ["user", "add", "dev", "--role", "edit", "-n", "default", "--output-dir", &dir];
    cluster.ok(&add).await?;
    let plan = cluster.quorate(&["--cluster", &dir, "upgrade", "plan"]).await?;
    plan.fails_with(&["the nodes could not be listed"])?;
    let is_reported = async || {
        let full = cluster.ok(&["status", "--since", "1h"]).await?;
        let (present, past) = full.split_once("\nHistory").unwrap_or_default();
        process::has(present, &[": degraded\n", "[NodeNotReady] node n2"])?;
        process::has(past, &["NodeNotReady", "ongoing"])?;
        let limited = cluster.ok(&["--cluster", &dir, "status", "--since", "1h"]).await?;
        ensure!(!limited.contains("node n2"), "{limited}");
        process::has(&limited, &[": degraded\n", "[NodeNotReady]"])
    };
    cluster.signal("n2", Signal::SIGSTOP)?;
    let reported = cluster.wait("both users see the failure", is_reported).await;
    cluster.signal("n2", Signal::SIGCONT)?;
    reported?;
    cluster.ok(&["user", "revoke", "dev"]).await?;
    cluster.wait_ready().await
}

async fn a_shutdown_replaces_and_stops_pods_in_order(cluster: &TestCluster) -> Result<()> {
    let log = tempfile::tempdir()?;
    let class =
        "apiVersion: scheduling.k8s.io/v1\nkind: PriorityClass\nmetadata: {name: high}\nvalue: 9\n";
    cluster.apply(class).await?;
    cluster.apply(&logging_pod("high", log.path(), "priorityClassName: high")).await?;
    cluster.apply(&logging_pod("low", log.path(), "")).await?;
    deploy(cluster, "replaced", 2, json!({})).await?;
    cluster.wait_pods_ready("app=logging", 2).await?;
    let data_dir = cluster.file()?.nodes[1].data_dir.display().to_string();
    let shutdown = async |more: &[&str]| {
        let args = [&["shutdown", "--data-dir", &data_dir], more].concat();
        process::run(cluster.binary(), &args, &[], None).await?.ok()
    };

    shutdown(&[]).await?;
    let pods = cluster.pods("app=replaced").await?;
    let moved = pods.iter().filter(|pod| is_serving(pod) && node_of(pod) == "n1").count();
    let events = std::fs::read_to_string(log.path().join("log"));
    shutdown(&["--cancel"]).await?;
    ensure!(moved == 2, "{moved} replicas were ready on n1 when n2 had stopped");
    let events = events?;
    ensure!(events == "low hook\nlow stop eth0 lo\nhigh hook\nhigh stop eth0 lo\n", "{events}");
    cluster.wait_pods_ready("app=logging", 2).await?;
    cluster.ok(&["delete", "deployment", "replaced"]).await?;
    cluster.ok(&["delete", "pod", "low", "high"]).await?;
    for pod in pods.iter().map(name).chain(["low", "high"]) {
        no_containers(cluster, pod).await?;
    }
    agent_works(cluster, "n2").await
}

async fn what_is_deleted_while_the_agent_is_dead_is_removed_afterwards(
    cluster: &TestCluster,
) -> Result<()> {
    deploy(cluster, "orphan", 2, json!({})).await?;
    let pods = cluster.pods("app=orphan").await?;
    let on_n2: Vec<String> =
        pods.iter().filter(|pod| node_of(pod) == "n2").map(|pod| name(pod).to_owned()).collect();
    ensure!(!on_n2.is_empty(), "nothing runs on n2");
    cluster.kill("n2").await?;
    cluster.ok(&["delete", "deployment", "orphan"]).await?;
    cluster.heal().await?;
    for pod in on_n2 {
        no_containers(cluster, &pod).await?;
    }
    Ok(())
}

async fn a_dead_nodes_pods_come_back_elsewhere(cluster: &TestCluster) -> Result<()> {
    deploy(cluster, "moved", 4, json!({})).await?;
    let pods = cluster.pods("app=moved").await?;
    let survivors: Vec<String> =
        pods.iter().filter(|pod| node_of(pod) == "n1").map(|pod| name(pod).to_owned()).collect();
    ensure!(survivors.len() < 4, "nothing runs on n2");
    let on_n1 = cluster.containers_of("n1").await?;
    forecasts_the_loss(cluster, survivors.is_empty()).await?;
    cluster.kill_node("n2").await?;
    let pods = cluster
        .wait("four ready pods on n1", async || {
            let pods = cluster.pods("app=moved").await?;
            let count = pods.iter().filter(|p| is_serving(p) && node_of(p) == "n1").count();
            ensure!(count == 4, "{count}");
            Ok(pods)
        })
        .await?;
    for survivor in &survivors {
        ensure!(pods.iter().any(|pod| name(pod) == survivor), "{survivor} was replaced, too");
    }
    let now = cluster.containers_of("n1").await?;
    ensure!(on_n1.iter().all(|c| now.contains(c)), "a container of n1 was touched");
    let nodes = cluster.ok(&["get", "nodes"]).await?;
    ensure!(nodes.contains("NotReady"), "{nodes}");

    // The node comes back, and removes what is no longer its own.
    cluster.heal().await?;
    cluster
        .wait("n2 removed its old containers", async || {
            let pods = cluster.pods("").await?;
            let keep: Vec<String> = pods.iter().map(|pod| name(pod).to_owned()).collect();
            let left = cluster.containers_of("n2").await?;
            let stale =
                left.iter().filter(|c| !c.labels.values().any(|value| keep.contains(value)));
            let stale: Vec<_> = stale.map(|c| &c.name).collect();
            ensure!(stale.is_empty(), "{stale:?}");
            Ok(())
        })
        .await
}

/// `whatif` says that all pods of `moved` come back without n2, and that the quorum needs masters.
async fn forecasts_the_loss(cluster: &TestCluster, has_outage: bool) -> Result<()> {
    let output = cluster.quorate(&["whatif", "n2", "-o", "json"]).await?;
    let forecast: Value = serde_json::from_str(&output.stdout)?;
    ensure!(output.code == Some(i32::from(forecast["critical"] == true)), "{output}");
    let findings = forecast["losses"][0]["findings"].as_array().into_iter().flatten();
    let own: Vec<_> = findings.filter(|it| it["object"] == "default/deployment/moved").collect();
    ensure!(own.iter().all(|it| it["replicasLost"] == 0), "{output}");
    ensure!(own.iter().any(|it| it["kind"] == "Outage") == has_outage, "{output}");

    let masters: Vec<String> = cluster.file()?.masters.into_iter().map(|it| it.name).collect();
    let all: Vec<&str> = ["whatif"].into_iter().chain(masters.iter().map(String::as_str)).collect();
    let output = cluster.quorate(&all).await?;
    ensure!(output.code == Some(1) && output.stdout.contains("Quorum: 0 of"), "{output}");
    let output = cluster.quorate(&["whatif", "n9"]).await?;
    ensure!(output.stderr.contains("no node or voting master is named \"n9\""), "{output}");
    cluster.wait_prints(&["status"], &["What if:   "]).await
}
