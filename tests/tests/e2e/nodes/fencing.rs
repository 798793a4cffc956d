//! End-to-end test of fencing: a stateful pod leaves a node whose agent hangs, and never runs twice.

use std::sync::Arc;

use anyhow::{Context as _, Result, ensure};
use nix::sys::signal::Signal;
use quorate_testkit::cluster::{is_serving, node_of};
use quorate_testkit::image::{WEB_IMAGE, build_web_image};
use quorate_testkit::{TestCluster, process};
use quorate_tests::cases;
use quorate_tests::suite::Case;

pub(super) fn cases() -> Vec<Case> {
    cases![a_fenced_pod_fails_over_and_never_runs_twice]
}

const LEASE_SECONDS: usize = 8;
const LINES_PER_SECOND: usize = 5;

/// A StatefulSet whose container appends an ID of its own to a file that all nodes share.
fn manifest(dir: &str) -> String {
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
      annotations: {{quorate.dev/fencing: {LEASE_SECONDS}s}}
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

async fn a_fenced_pod_fails_over_and_never_runs_twice(cluster: Arc<TestCluster>) -> Result<()> {
    build_web_image(WEB_IMAGE).await?;
    let dir = tempfile::tempdir()?;
    let log = || std::fs::read_to_string(dir.path().join("log")).unwrap_or_default();
    // One for the first writer, and one for each change of writer.
    let turns = || {
        let mut writers: Vec<String> = log().lines().map(str::to_owned).collect();
        writers.dedup();
        writers.len()
    };
    cluster.apply(&manifest(&dir.path().display().to_string())).await?;
    let pods = cluster.wait_pods_ready("app=fenced", 1).await?;
    let node = node_of(pods.first().context("no pod")?);

    cluster.kill(&cluster.leader().await?).await?;
    cluster.kill(node).await?;
    let enough = log().lines().count() + LEASE_SECONDS * LINES_PER_SECOND;
    cluster.heal().await?;
    cluster
        .wait("the pod outlives the lease that it had", async || {
            ensure!(log().lines().count() > enough, "too few lines");
            Ok(())
        })
        .await?;
    ensure!(turns() == 1, "a failover or an agent restart has stopped the pod");

    cluster.signal(node, Signal::SIGSTOP)?;
    let moved = async {
        let explained = async || {
            let why = cluster.quorate(&["why", "pod/fenced-0"]).await?.ok()?;
            process::has(&why, &["is unreachable", "The pod is fenced"])
        };
        cluster.wait("`why` announces the replacement", explained).await?;
        let replaced = async || {
            let pods = cluster.pods("app=fenced").await?;
            ensure!(pods.iter().any(|pod| is_serving(pod) && node_of(pod) != node), "not moved");
            ensure!(turns() > 1, "the replacement has not written");
            Ok(())
        };
        cluster.wait("the pod runs on the other node", replaced).await?;
        let left = cluster.containers_of(node).await?;
        ensure!(left.iter().all(|container| !container.running), "still running: {left:#?}");
        Ok(())
    };
    let moved: Result<()> = Box::pin(moved).await;
    cluster.signal(node, Signal::SIGCONT)?;
    moved?;
    cluster.wait_ready().await?;
    process::has(&cluster.quorate(&["get", "events"]).await?.ok()?, &["Fenced"])?;
    cluster.quorate(&["delete", "statefulset", "fenced"]).await?.ok()?;
    cluster
        .wait("no container is left", async || {
            let left = cluster.containers().await?;
            ensure!(left.is_empty(), "{left:#?}");
            Ok(())
        })
        .await?;
    ensure!(turns() == 2, "two pods have written at once:\n{}", log());
    Ok(())
}
