//! End-to-end tests of pod traffic between machines; each has its own network namespace and Docker daemon.

use crate::cases;
use crate::suite::Case;
use crate::support::ClusterExt as _;
use crate::support::manifests::{self, shell};
use anyhow::{Context as _, Result, ensure};
use quorate_objects::pod;
use quorate_testkit::TestCluster;
use serde_json::json;

pub(super) fn cases() -> Vec<Case> {
    cases![pods_and_services_reach_each_other_across_machines]
}

/// Bytes of a file that takes many packets of the largest size.
const FILE: usize = 4 << 20;

/// Says who calls, and has a file.
const SERVER: &str = "mkdir -p /srv/cgi-bin && printf '#!/bin/sh\\necho\\necho $REMOTE_ADDR\\n' \
                      >/srv/cgi-bin/who && chmod +x /srv/cgi-bin/who && dd if=/dev/zero of=/srv/file \
                      bs=1M count=4 && exec busybox httpd -f -p 8080 -h /srv";

/// Starts a pod, and returns its IP.
async fn start(cluster: &TestCluster, node: &str, name: &str, script: &str) -> Result<String> {
    let selector = json!({"kubernetes.io/hostname": node});
    let spec = json!({"nodeSelector": selector, "containers": [shell("main", script)]});
    let started = cluster.start_pod(name, name, spec).await?;
    Ok(pod::pod_ip(&started).context("no pod IP")?.to_owned())
}

async fn pods_and_services_reach_each_other_across_machines(cluster: &TestCluster) -> Result<()> {
    let spec = json!({"selector": {"app": "server"}, "ports": [{"port": 80, "targetPort": 8080}]});
    cluster.apply(&manifests::service("server", spec)).await?;
    let server = start(cluster, "n1", "server", SERVER).await?;
    let client = start(cluster, "n2", "client", "exec sleep 1000000").await?;
    let fetch = async |url: &str| {
        // Not `wget -T`: with it, Debian's static busybox ends in a segmentation fault.
        let args =
            ["exec", "client", "--", "busybox", "timeout", "5", "wget", "-q", "-O", "-", url];
        cluster.ok(&args).await
    };
    let caller = format!("http://{server}:8080/cgi-bin/who");
    cluster
        .wait("a pod reaches one on another machine, which sees its address", async || {
            let seen = fetch(&caller).await?;
            // As httpd writes it: `[::ffff:ADDRESS]`.
            ensure!(seen.contains(&format!(":{client}]")), "{seen:?} instead of {client}");
            Ok(())
        })
        .await?;
    let file = fetch(&format!("http://{server}:8080/file")).await?;
    ensure!(file.len() == FILE, "{} bytes", file.len());
    cluster
        .wait("a service leads to another machine", async || {
            let file = fetch("http://server/file").await?;
            ensure!(file.len() == FILE, "{} bytes", file.len());
            Ok(())
        })
        .await?;

    // The kernel passes packets on, whoever else is there: the other node's agent is not needed.
    cluster.kill("n1").await?;
    let seen = fetch(&caller).await?;
    ensure!(seen.contains(&client), "{seen:?} without an agent");
    cluster.heal().await
}
