//! End-to-end test of volume backups: hooks, retention, plain restic, and a restore onto another node.

use std::ffi::OsStr;
use std::sync::Arc;

use anyhow::{Result, ensure};
use quorate_testkit::cluster::node_of;
use quorate_testkit::image::{WEB_IMAGE, build_web_image};
use quorate_testkit::{TestCluster, process};
use quorate_tests::cases;
use quorate_tests::suite::Case;
use serde_json::{Value, json};

const CLAIM: &str = "data-ledger-0";

pub(super) fn cases() -> Vec<Case> {
    cases![a_backup_survives_its_node]
}

fn stateful_set() -> Value {
    let container = json!({
        "name": "main", "image": WEB_IMAGE, "command": ["sleep", "1000"],
        "volumeMounts": [{"name": "data", "mountPath": "/data"}],
        "env": [
            {"name": "QUORATE_BACKUP_PRE", "value": "touch /data/frozen; test ! -e /data/refuse"},
            {"name": "QUORATE_BACKUP_POST", "value": "rm /data/frozen"},
        ],
    });
    let size = json!({"requests": {"storage": "1Gi"}});
    json!({
        "apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "ledger"},
        "spec": {
            "serviceName": "ledger", "selector": {"matchLabels": {"app": "ledger"}},
            "template": {
                "metadata": {"labels": {"app": "ledger"}},
                "spec": {"terminationGracePeriodSeconds": 1, "containers": [container]},
            },
            "volumeClaimTemplates": [{
                "metadata": {"name": "data", "annotations": {"backup.quorate.dev/keep": "last=1"}},
                "spec": {"accessModes": ["ReadWriteOnce"], "resources": size},
            }],
        },
    })
}

async fn shell(cluster: &TestCluster, script: &str) -> Result<String> {
    cluster.quorate(&["exec", "ledger-0", "--", "sh", "-c", script]).await?.ok()
}

async fn a_backup_survives_its_node(cluster: Arc<TestCluster>) -> Result<()> {
    build_web_image(WEB_IMAGE).await?;
    let destination = tempfile::tempdir()?;
    let url = destination.path().display().to_string();
    cluster.quorate(&["volume", "configure", &url]).await?.ok()?;
    cluster.apply(&stateful_set().to_string()).await?;
    let pods = cluster.wait_pods_ready("app=ledger", 1).await?;
    let old_node = node_of(&pods[0]).to_owned();
    let fill = "cd /data; echo first > rows; busybox ln -s /etc link; busybox chown 70:71 . rows; \
                busybox chmod 750 .";
    shell(&cluster, fill).await?;
    cluster.quorate(&["volume", "backup", CLAIM]).await?.ok()?;

    shell(&cluster, "echo second >> /data/rows; touch /data/refuse").await?;
    let refused = cluster.quorate(&["volume", "backup", CLAIM]).await?;
    ensure!(refused.stderr.contains("QUORATE_BACKUP_PRE of container main failed"), "{refused}");
    shell(&cluster, "test ! -e /data/frozen && rm /data/refuse").await?;
    cluster.quorate(&["volume", "backup", CLAIM]).await?.ok()?;
    let listed = cluster.quorate(&["volume", "list", CLAIM, "-o", "json"]).await?.json()?;
    let status = &listed[0]["status"];
    ensure!(status["backups"].as_array().map(Vec::len) == Some(1), "{status}");
    ensure!(status["lastVerified"].is_string() && status["offCluster"] == false, "{status}");

    let password = cluster.quorate(&["volume", "password", CLAIM]).await?.ok()?;
    let repository = format!("{url}/default/{CLAIM}");
    let dump = ["--no-cache", "--repo", &repository, "dump", "latest", "/rows"];
    let env = [("RESTIC_PASSWORD", OsStr::new(password.trim()))];
    let rows = process::run("restic", &dump, &env, None).await?.ok()?;
    ensure!(rows == "first\nsecond\n", "{rows}");

    cluster.kill_node(&old_node).await?;
    let lost = ["wait", &format!("node/{old_node}"), "--for=condition=Ready=Unknown"];
    cluster.quorate(&lost).await?.ok()?;
    let new_node = if old_node == "n1" { "n2" } else { "n1" };
    let unconfirmed = cluster.quorate(&["volume", "restore", CLAIM, "--node", new_node]).await?;
    ensure!(unconfirmed.stderr.contains("confirm with --yes"), "{unconfirmed}");
    cluster.quorate(&["volume", "restore", CLAIM, "--node", new_node, "--yes"]).await?.ok()?;
    let pods = cluster.wait_pods_ready("app=ledger", 1).await?;
    ensure!(node_of(&pods[0]) == new_node);
    let read = "cd /data; cat rows; busybox readlink link; busybox stat -c '%u:%g %a' .; ls frozen";
    let found = shell(&cluster, read).await?;
    ensure!(found == "first\nsecond\n/etc\n70:71 750\nfrozen\n", "{found}");
    Ok(())
}
