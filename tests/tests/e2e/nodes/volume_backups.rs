//! End-to-end test of volume backups: hooks, retention, plain restic, a restore onto another node, and
//! a volume that has lost its data.

use std::ffi::OsStr;

use crate::cases;
use crate::suite::Case;
use crate::support::{ClusterExt as _, manifests};
use anyhow::{Result, ensure};
use quorate_testkit::cluster::node_of;
use quorate_testkit::image::WEB_IMAGE;
use quorate_testkit::{TestCluster, process};
use serde_json::{Value, json};

const CLAIM: &str = "data-ledger-0";
const WRITER: &str = "while :; do test -e /tmp/write && touch /data/rows; sleep 0.1; done";
const PRE_HOOK: &str =
    "touch /data/frozen; while test -e /tmp/stall; do sleep 0.1; done; test ! -e /tmp/refuse";

pub(super) fn cases() -> Vec<Case> {
    cases![a_backup_survives_its_node]
}

fn stateful_set() -> String {
    let container = json!({
        "name": "main", "image": WEB_IMAGE, "command": ["sh", "-c", WRITER],
        "livenessProbe": {
            "exec": {"command": ["sh", "-c", ":"]},
            "periodSeconds": 1, "timeoutSeconds": 60, "failureThreshold": 1,
        },
        "volumeMounts": [{"name": "data", "mountPath": "/data"}],
        "env": [
            {"name": "QUORATE_BACKUP_PAUSE", "value": "2m"},
            {"name": "QUORATE_BACKUP_PRE", "value": PRE_HOOK},
            {"name": "QUORATE_BACKUP_POST", "value": "rm /data/frozen; echo >> /tmp/posts"},
        ],
    });
    let size = json!({"requests": {"storage": "1Gi"}});
    let claim = json!({
        "metadata": {"name": "data", "annotations": {"backup.quorate.dev/keep": "last=1"}},
        "spec": {"accessModes": ["ReadWriteOnce"], "resources": size},
    });
    let spec = json!({"serviceName": "ledger", "volumeClaimTemplates": [claim]});
    manifests::workload("StatefulSet", "ledger", spec, json!({"containers": [container]}))
}

async fn shell(cluster: &TestCluster, script: &str) -> Result<String> {
    cluster.sh("ledger-0", script).await
}

async fn status(cluster: &TestCluster) -> Result<Value> {
    let listed = cluster.json(&["volume", "list", CLAIM]).await?;
    Ok(listed[0]["status"].clone())
}

async fn expect_backups(cluster: &TestCluster, count: usize) -> Result<()> {
    let status = status(cluster).await?;
    ensure!(status["backups"].as_array().map(Vec::len) == Some(count), "{status}");
    Ok(())
}

async fn a_backup_survives_its_node(cluster: &TestCluster) -> Result<()> {
    let destination = tempfile::tempdir()?;
    let url = destination.path().display().to_string();
    cluster.ok(&["volume", "configure", &url]).await?;
    cluster.apply(&stateful_set()).await?;
    let pods = cluster.wait_pods_ready("app=ledger", 1).await?;
    let node = node_of(&pods[0]);
    let fill = "cd /data; echo first > rows; busybox ln -s /etc link; busybox chown 70:71 . rows; \
                busybox chmod 750 .; touch /tmp/write";
    shell(cluster, fill).await?;
    cluster.ok(&["volume", "backup", CLAIM]).await?;
    let status = status(cluster).await?;
    ensure!(status["lastVerified"].is_string() && status["offCluster"] == false, "{status}");
    // The writer was paused, and its probe did not restart it.
    ensure!(status["backups"][0]["changed"] == false, "{status}");
    shell(cluster, "rm /tmp/write").await?;

    shell(cluster, "echo second >> /data/rows; touch /tmp/refuse").await?;
    let refused = cluster.quorate(&["volume", "backup", CLAIM]).await?;
    ensure!(refused.stderr.contains("QUORATE_BACKUP_PRE of container main failed"), "{refused}");
    shell(cluster, "test ! -e /data/frozen && rm /tmp/refuse").await?;
    crash_during_a_backup(cluster, node).await?;
    expect_backups(cluster, 1).await?;

    let password = cluster.ok(&["volume", "password", CLAIM]).await?;
    let repository = format!("{url}/default/{CLAIM}");
    let dump = ["--no-cache", "--repo", &repository, "dump", "latest", "/rows"];
    let env = [("RESTIC_PASSWORD", OsStr::new(password.trim()))];
    let rows = process::run("restic", &dump, &env, None).await?.ok()?;
    ensure!(rows == "first\nsecond\n", "{rows}");

    restore_elsewhere(cluster, node).await?;
    lose_the_data(cluster).await
}

/// The next agent runs the post hook, and then makes the backup.
async fn crash_during_a_backup(cluster: &TestCluster, node: &str) -> Result<()> {
    shell(cluster, "rm /tmp/posts; touch /tmp/stall").await?;
    let crash = async {
        cluster.wait("the pre hook", async || shell(cluster, "test -e /data/frozen").await).await?;
        cluster.kill(node).await?;
        cluster.start_again(node)?;
        cluster.wait("the post hook", async || shell(cluster, "test -e /tmp/posts").await).await?;
        shell(cluster, "rm /tmp/stall").await
    };
    let (backup, _) = tokio::try_join!(cluster.quorate(&["volume", "backup", CLAIM]), crash)?;
    backup.ok().map(drop)
}

async fn restore_elsewhere(cluster: &TestCluster, old_node: &str) -> Result<()> {
    cluster.kill_node(old_node).await?;
    let lost = ["wait", &format!("node/{old_node}"), "--for=condition=Ready=Unknown"];
    cluster.ok(&lost).await?;
    let new_node = if old_node == "n1" { "n2" } else { "n1" };
    let unconfirmed = cluster.quorate(&["volume", "restore", CLAIM, "--node", new_node]).await?;
    ensure!(unconfirmed.stderr.contains("confirm with --yes"), "{unconfirmed}");
    cluster.ok(&["volume", "restore", CLAIM, "--node", new_node, "--yes"]).await?;
    let pods = cluster.wait_pods_ready("app=ledger", 1).await?;
    ensure!(node_of(&pods[0]) == new_node);
    let read = "cd /data; cat rows; busybox readlink link; busybox stat -c '%u:%g %a' .; ls -A";
    let found = shell(cluster, read).await?;
    ensure!(found == "first\nsecond\n/etc\n70:71 750\nfrozen\nlink\nrows\n", "{found}");
    Ok(())
}

/// Neither an empty volume nor a new one with other data makes the good backup expire.
async fn lose_the_data(cluster: &TestCluster) -> Result<()> {
    let good = status(cluster).await?["backups"][0]["id"].as_str().unwrap_or_default().to_owned();
    shell(cluster, "rm /data/*").await?;
    let empty = cluster.quorate(&["volume", "backup", CLAIM]).await?;
    ensure!(empty.stderr.contains("the volume is empty, but has earlier backups"), "{empty}");
    expect_backups(cluster, 1).await?;

    // Without a running pod, a holder pod mounts the volume.
    shell(cluster, "echo other > /data/rows").await?;
    cluster.ok(&["scale", "statefulset/ledger", "--replicas", "0"]).await?;
    cluster.wait_pods_ready("app=ledger", 0).await?;
    cluster.ok(&["volume", "backup", CLAIM]).await?;
    expect_backups(cluster, 2).await?;
    // The backups outlive the PVC, and the next volume of that name is unrelated to them.
    cluster.ok(&["delete", "pvc", CLAIM]).await?;
    expect_backups(cluster, 2).await?;
    cluster.ok(&["scale", "statefulset/ledger", "--replicas", "1"]).await?;
    cluster.wait_pods_ready("app=ledger", 1).await?;
    shell(cluster, "echo fresh > /data/rows").await?;
    cluster.ok(&["volume", "backup", CLAIM]).await?;
    let refused = cluster.quorate(&["volume", "restore", CLAIM, "--yes"]).await?;
    ensure!(refused.stderr.contains("backups of unrelated volumes"), "{refused}");
    let kept = cluster.ok(&["volume", "prune", "--yes"]).await?;
    ensure!(kept.contains("keep: it may be the last copy"), "{kept}");
    for (choice, rows) in
        [(format!("--backup={good}"), "first\nsecond\n"), ("--undo".to_owned(), "fresh\n")]
    {
        cluster.ok(&["volume", "restore", CLAIM, &choice, "--yes"]).await?;
        let has_rows = async || {
            ensure!(shell(cluster, "cat /data/rows").await? == rows);
            Ok(())
        };
        cluster.wait("the pod has those rows", has_rows).await?;
    }
    cluster.ok(&["volume", "prune", CLAIM, "--yes"]).await?;
    expect_backups(cluster, 1).await
}
