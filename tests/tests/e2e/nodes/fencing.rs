//! End-to-end tests of fencing: a stateful pod stops with its lease, and never runs twice.

use crate::cases;
use crate::suite::Case;
use crate::support::ClusterExt as _;
use anyhow::{Context as _, Result, ensure};
use nix::sys::signal::Signal;
use quorate_testkit::cluster::{is_serving, node_of};
use quorate_testkit::image::WEB_IMAGE;
use quorate_testkit::{TestCluster, process};
use tempfile::TempDir;

pub(super) fn cases() -> Vec<Case> {
    cases![
        a_fenced_pod_fails_over_and_never_runs_twice,
        a_lost_quorum_stops_a_fenced_pod,
        status_names_a_fenced_pod_that_cannot_move
    ]
}

const LINES_PER_SECOND: usize = 5;

/// A StatefulSet whose container appends an ID of its own to a file that all nodes share.
struct Writer {
    dir: TempDir,
    /// Where it first ran.
    node: String,
}

impl Writer {
    async fn start(cluster: &TestCluster, lease_seconds: usize) -> Result<Self> {
        let dir = tempfile::tempdir()?;
        cluster.apply(&manifest(&dir.path().display().to_string(), lease_seconds)).await?;
        let pods = cluster.wait_pods_ready("app=fenced", 1).await?;
        let this = Self { dir, node: node_of(pods.first().context("no pod")?).to_owned() };
        this.wait_lines(cluster, 1).await?;
        Ok(this)
    }

    fn lines(&self) -> Vec<String> {
        let log = std::fs::read_to_string(self.dir.path().join("log")).unwrap_or_default();
        log.lines().map(str::to_owned).collect()
    }

    /// One for the first container, and one for each change of the writing container.
    fn turns(&self) -> usize {
        let mut writers = self.lines();
        writers.dedup();
        writers.len()
    }

    async fn wait_lines(&self, cluster: &TestCluster, more: usize) -> Result<()> {
        let enough = self.lines().len() + more;
        let written = async || {
            ensure!(self.lines().len() >= enough, "too few lines");
            Ok(())
        };
        cluster.wait("the pod writes", written).await
    }

    async fn is_stopped(&self, cluster: &TestCluster) -> Result<()> {
        let left = cluster.containers_of(&self.node).await?;
        ensure!(left.iter().all(|container| !container.running), "still running: {left:#?}");
        Ok(())
    }
}

fn manifest(dir: &str, lease_seconds: usize) -> String {
    format!(
        r#"apiVersion: apps/v1
kind: StatefulSet
metadata: {{name: fenced}}
spec:
  serviceName: fenced
  selector: {{matchLabels: {{app: fenced}}}}
  template:
    metadata:
      labels: {{app: fenced}}
      annotations: {{quorate.dev/fencing: {lease_seconds}s}}
    spec:
      terminationGracePeriodSeconds: 1
      volumes: [{{name: data, hostPath: {{path: "{dir}"}}}}]
      containers:
      - name: writer
        image: {WEB_IMAGE}
        volumeMounts: [{{name: data, mountPath: /data}}]
        command:
        - sh
        - -c
        - read id </proc/sys/kernel/random/uuid; while echo $id >>/data/log; do sleep 0.2; done
"#
    )
}

async fn delete(cluster: &TestCluster, object: &str) -> Result<()> {
    cluster.ok(&["delete", object]).await?;
    let gone = async || {
        let left = cluster.containers().await?;
        ensure!(left.is_empty(), "{left:#?}");
        ensure!(cluster.pods("app=fenced").await?.is_empty(), "the pod is left");
        Ok(())
    };
    cluster.wait("no container is left", gone).await
}

async fn a_fenced_pod_fails_over_and_never_runs_twice(cluster: &TestCluster) -> Result<()> {
    const LEASE_SECONDS: usize = 10;
    let writer = Writer::start(cluster, LEASE_SECONDS).await?;
    let node = writer.node.as_str();

    // One after the other, so that neither eats into the other's lease on a busy machine.
    cluster.kill(node).await?;
    cluster.start_again(node)?;
    cluster.wait("the agent is back", async || cluster.sh("fenced-0", ":").await).await?;
    cluster.kill(&cluster.leader().await?).await?;
    writer.wait_lines(cluster, LEASE_SECONDS * LINES_PER_SECOND).await?;
    ensure!(writer.turns() == 1, "an agent restart or a failover has stopped the pod");
    cluster.heal().await?;

    // What stops the pod now is a process that has outlived the killed agent.
    cluster.signal(node, Signal::SIGSTOP)?;
    cluster.wait_prints(&["why", "pod/fenced-0"], &["is unreachable", "The pod is fenced"]).await?;
    let replaced = async || {
        let pods = cluster.pods("app=fenced").await?;
        ensure!(pods.iter().any(|pod| is_serving(pod) && node_of(pod) != node), "not moved");
        Ok(())
    };
    cluster.wait("the pod runs on the other node", replaced).await?;
    writer.wait_lines(cluster, 1).await?;
    writer.is_stopped(cluster).await?;

    cluster.heal().await?;
    cluster.wait_prints(&["get", "events"], &["Fenced"]).await?;
    delete(cluster, "statefulset/fenced").await?;
    ensure!(writer.turns() == 2, "two pods have written at once: {:?}", writer.lines());
    Ok(())
}

/// The agent still reaches the leader, which must grant nothing without its followers.
async fn a_lost_quorum_stops_a_fenced_pod(cluster: &TestCluster) -> Result<()> {
    let writer = Writer::start(cluster, 5).await?;
    let leader = cluster.leader().await?;
    for follower in cluster.file()?.masters.iter().filter(|master| master.name != leader) {
        cluster.signal(&follower.name, Signal::SIGSTOP)?;
    }
    cluster.wait("the pod is killed", async || writer.is_stopped(cluster).await).await?;
    cluster.heal().await?;
    cluster.wait_prints(&["get", "events"], &["LeaseExpired"]).await?;
    writer.wait_lines(cluster, 1).await?;
    delete(cluster, "statefulset/fenced").await
}

async fn status_names_a_fenced_pod_that_cannot_move(cluster: &TestCluster) -> Result<()> {
    let manifest = format!(
        "apiVersion: v1\nkind: Pod\nmetadata: {{name: bare, annotations: {{quorate.dev/fencing: 1m}}}}\n\
         spec: {{terminationGracePeriodSeconds: 1, containers: [{{name: web, image: '{WEB_IMAGE}'}}]}}\n"
    );
    cluster.apply(&manifest).await?;
    let warned = async || {
        let status = cluster.quorate(&["status"]).await?.stdout;
        process::has(&status, &["pod default/bare: Fencing cannot move", "no controller"])
    };
    cluster.wait("`status` warns", warned).await?;
    delete(cluster, "pod/bare").await
}
