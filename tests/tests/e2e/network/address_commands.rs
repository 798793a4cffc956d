//! End-to-end test of address commands. The test's machine stands in for a provider's router: it
//! has a static route to the floating address, so it ignores ARP, and the command changes that route.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use quorate_objects::load_balancer::announcer;
use quorate_testkit::{TestCluster, process};
use serde_json::json;

use super::load_balancers::{PORT, connect, get, lan_address, prepare};
use crate::cases;
use crate::suite::Case;
use crate::support::{ClusterExt as _, manifests};

pub(super) fn cases() -> Vec<Case> {
    cases![the_command_moves_the_providers_route]
}

/// Gives a host an /etc of its own, and installs the file `$1` there.
const INSTALL: &str = r#"
mount -t tmpfs -o mode=755 tmpfs /mnt
cp -a /etc/. /mnt
mount --bind /mnt /etc
umount /mnt
install -d -m 755 /etc /etc/quorate /etc/quorate/address-commands
install -m 755 "$1" /etc/quorate/address-commands/router
"#;

/// Installs the command `router`, which fails while the file `outage` exists.
async fn install(cluster: &TestCluster, node: &str, outage: &Path) -> Result<()> {
    let host = cluster.host(node)?;
    let script = format!(
        "#!/bin/sh\n[ ! -e '{}' ] || {{ echo rate limit exceeded; exit 1; }}\n\
         exec nsenter --net=/proc/{}/ns/net ip route replace \"$1\" via {}\n",
        outage.display(),
        std::process::id(),
        host.address()
    );
    let file = outage.with_file_name(node);
    fs::write(&file, script)?;
    let file = file.display().to_string();
    host.run("sh", &["-ec", INSTALL, "sh", file.as_str()], &[], None).await?.ok().map(drop)
}

async fn set_pool(cluster: &TestCluster, ip: Ipv4Addr, cluster_id: &str) -> Result<()> {
    let pool = json!({
        "apiVersion": "v1", "kind": "ConfigMap",
        "metadata": {"name": "load-balancer-pool", "namespace": "kube-system"},
        "data": {"addresses": ip.to_string(), "command": "router", "clusterID": cluster_id},
    });
    cluster.apply(&pool.to_string()).await.map(drop)
}

/// The route disappears with the hosts' bridge.
async fn route(ip: Ipv4Addr, via: Ipv4Addr) -> Result<()> {
    let (ip, via) = (ip.to_string(), via.to_string());
    let args = ["route", "replace", ip.as_str(), "via", via.as_str()];
    process::run("ip", &args, &[], None).await?.ok().map(drop)
}

async fn next_hop(ip: Ipv4Addr) -> Result<Ipv4Addr> {
    let ip = ip.to_string();
    let routes = process::run("ip", &["-json", "route", "show", ip.as_str()], &[], None).await?;
    Ok(routes.json()?[0]["gateway"].as_str().context("no route")?.parse()?)
}

/// Waits until the address leads to its announcer and answers, and returns that node.
async fn claimed(cluster: &TestCluster, ip: Ipv4Addr, not: &str) -> Result<String> {
    let answers = async || {
        let service = get(cluster, "echo").await?;
        let node = announcer(&service).filter(|node| *node != not).context("no new announcer")?;
        let hop = next_hop(ip).await?;
        ensure!(hop == cluster.host(node)?.address(), "the route leads to {hop}, not to {node}");
        connect(SocketAddr::from((ip, PORT))).await?;
        Ok(node.to_owned())
    };
    cluster.wait("the announcer has claimed the address", answers).await
}

async fn status_has(cluster: &TestCluster, parts: &[&str]) -> Result<()> {
    let reported = async || process::has(&cluster.quorate(&["status"]).await?.stdout, parts);
    cluster.wait("status reports the unclaimed address", reported).await
}

async fn the_command_moves_the_providers_route(cluster: &TestCluster) -> Result<()> {
    let (ip, nobody) = (lan_address(cluster, 200)?, lan_address(cluster, 250)?);
    let dir = tempfile::tempdir()?;
    let outage = dir.path().join("outage");
    route(ip, nobody).await?;
    prepare(cluster).await?;

    let id = cluster.file()?.cluster_id;
    set_pool(cluster, ip, "the-original").await?;
    let ports = json!([{"port": PORT}]);
    let spec = json!({"type": "LoadBalancer", "selector": {"app": "echo"}, "ports": ports});
    cluster.apply(&manifests::service("echo", spec)).await?;
    status_has(cluster, &["no eligible node can run the pool's command"]).await?;
    install(cluster, "n2", &outage).await?;
    status_has(cluster, &[format!("set clusterID to {id}").as_str()]).await?;
    ensure!(next_hop(ip).await? == nobody, "a copy has claimed the original's address");

    fs::write(&outage, "")?;
    set_pool(cluster, ip, &id).await?;
    status_has(cluster, &["FloatingAddressNotClaimed", "rate limit exceeded"]).await?;
    fs::remove_file(&outage)?;
    let first = claimed(cluster, ip, "n1").await?;
    install(cluster, "n1", &outage).await?;

    cluster.fail_over().await?;
    let old = cluster.host(&first)?;
    old.unplug().await?;
    claimed(cluster, ip, &first).await?;

    // A call of the old holder reaches the provider last.
    route(ip, old.address()).await?;
    old.plug().await?;
    claimed(cluster, ip, &first).await.map(drop)
}
