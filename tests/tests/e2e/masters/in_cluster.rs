//! Clients in pods, which reach the masters through the `kubernetes` Service.

use anyhow::{Context as _, Result};
use nix::sys::signal::Signal;
use quorate_test_programs::Kubectl;
use quorate_testkit::TestCluster;
use quorate_testkit::image::WEB_IMAGE;
use serde_json::json;

use crate::support::ClusterExt as _;

/// Names, and whether the pod uses the host's network.
const PODS: [(&str, bool); 2] = [("watcher", false), ("host-watcher", true)];

/// Runs on installed machines, for nftables, and under `quorate up`, for the userspace proxy.
pub(crate) async fn pods_leave_a_frozen_master(cluster: &TestCluster) -> Result<()> {
    let masters = cluster.file()?.masters;
    let server = &masters.first().context("no master")?.url;
    let kubeconfig = cluster.ok(&["kubeconfig", "--server", server]).await?;
    let k = Kubectl::newest(cluster).await?.with_kubeconfig(&kubeconfig)?;
    let program = std::fs::canonicalize(k.command(&[]).as_std().get_program())?;
    let account = "--serviceaccount=default:default";
    k.ok(&["create", "rolebinding", "watcher", "--clusterrole=view", account]).await?;
    for (name, host_network) in PODS {
        let pod = json!({
            "apiVersion": "v1", "kind": "Pod",
            "metadata": {"name": name, "labels": {"app": "watcher"}},
            "spec": {
                "hostNetwork": host_network, "terminationGracePeriodSeconds": 0,
                "volumes": [
                    {"name": "kubectl", "hostPath": {"path": program}},
                    {"name": "lib", "hostPath": {"path": "/usr/lib"}},
                    {"name": "lib64", "hostPath": {"path": "/usr/lib64"}},
                ],
                "containers": [{
                    "name": "main", "image": WEB_IMAGE,
                    "command": ["sh", "-c", "while :; do /kubectl get cm -w -o name; sleep 1; done"],
                    // Without pings, only a reset ends the watch.
                    "env": [{"name": "HTTP2_READ_IDLE_TIMEOUT_SECONDS", "value": "0"}],
                    "volumeMounts": [
                        {"name": "kubectl", "mountPath": "/kubectl", "readOnly": true},
                        {"name": "lib", "mountPath": "/lib", "readOnly": true},
                        {"name": "lib64", "mountPath": "/lib64", "readOnly": true},
                    ],
                }],
            },
        });
        cluster.apply(&pod.to_string()).await?;
    }
    expect_event(cluster, "watched-first").await?;
    // A watch stays on its master until that one freezes, so each is hit at least once.
    for master in &masters {
        cluster.signal(&master.name, Signal::SIGSTOP)?;
        let seen = expect_event(cluster, &format!("watched-{}", master.name)).await;
        cluster.signal(&master.name, Signal::SIGCONT)?;
        seen?;
        cluster.wait_ready().await?;
    }
    k.ok(&["delete", "rolebinding", "watcher"]).await?;
    k.ok(&["delete", "pods,configmaps", "-l", "app=watcher"]).await.map(drop)
}

/// Creates a ConfigMap, and waits until every pod has printed its name.
async fn expect_event(cluster: &TestCluster, name: &str) -> Result<()> {
    let metadata = json!({"name": name, "labels": {"app": "watcher"}});
    let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata}).to_string();
    cluster.wait("a write", async || cluster.apply(&map).await).await?;
    for (pod, _) in PODS {
        cluster.wait_prints(&["logs", pod], &[name]).await?;
    }
    Ok(())
}
