//! Floating address benchmark: the time from cutting off the announcing node until a client outside
//! the nodes is served again.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Instant;

use anyhow::{Context as _, Result, ensure};
use quorate_objects::kinds;
use quorate_tools::report::{Report, Row};
use serde_json::json;

use super::testbed::{GREETER, NODES, Namespace, Testbed};
use super::traffic;

const SERVICE: &str = "floating";
const PORT: u16 = 80;
/// Last octet of the pool's only address, in the network of the simulated hosts.
const POOL_OCTET: u8 = 200;
/// The client runs on this master's host, which has no agent and so no Service rules.
const CLIENT_HOST: &str = "m1";
/// Consecutive answers that count as recovery. A single one may be luck while the dead node's pods
/// are still endpoints.
const STREAK: usize = 20;
const MAX_FAILOVER_SECONDS: f64 = 4.0;

/// Adds the row for `failovers` node failures. Both nodes are ready afterwards.
pub async fn measure(testbed: &Testbed, failovers: u8, report: &mut Report) -> Result<()> {
    let cluster = &testbed.cluster;
    let ip = create_load_balancer(testbed).await?;
    let address = SocketAddr::from((ip, PORT));
    let pid = *cluster.pids()?.get(CLIENT_HOST).context("the client's host has no process")?;
    let client = Namespace { pid: u32::try_from(pid)? };
    let mut delays = Vec::new();
    for _ in 0..failovers {
        // The Service has endpoints on both nodes.
        for server in [testbed.local, testbed.remote] {
            client.run(move || traffic::poll(address, Some(server.id), 1)).await?;
        }
        let announced = async || announcing_node(testbed, ip).await;
        let host = cluster.host(cluster.wait("one node has the address", announced).await?)?;
        let cut = Instant::now();
        host.unplug().await?;
        let answered = client.run(move || traffic::poll(address, None, STREAK)).await?;
        delays.push(answered.duration_since(cut).as_secs_f64());
        host.plug().await?;
        cluster.wait_ready().await?;
    }
    let measure = "Floating address answers after its node is cut off".to_owned();
    report.rows.push(Row::of_delays(measure, delays, " s", MAX_FAILOVER_SECONDS));
    Ok(())
}

/// Creates the pool and the Service, and waits until the Service has the pool's address.
async fn create_load_balancer(testbed: &Testbed) -> Result<Ipv4Addr> {
    let [a, b, c, _] = testbed.cluster.hosts().context("no simulated hosts")?.gateway().octets();
    let ip = Ipv4Addr::new(a, b, c, POOL_OCTET);
    let pool = json!({
        "apiVersion": "v1", "kind": "ConfigMap",
        "metadata": {"namespace": "kube-system", "name": "load-balancer-pool"},
        "data": {"addresses": format!("{ip}-{ip}")},
    });
    testbed.create(&pool).await?;
    let service = json!({
        "apiVersion": "v1", "kind": "Service",
        "metadata": {"namespace": "default", "name": SERVICE},
        "spec": {
            "type": "LoadBalancer", "selector": {"app": "bench"},
            "ports": [{"port": PORT, "targetPort": GREETER.service}],
        },
    });
    testbed.create(&service).await?;
    let assigned = async || {
        let service = testbed.api.get(&kinds::SERVICE, "default", SERVICE).await?.value;
        let status = &service["status"];
        ensure!(status["loadBalancer"]["ingress"][0]["ip"] == json!(ip), "{status}");
        Ok(())
    };
    testbed.cluster.wait(&format!("Service {SERVICE} has the address {ip}"), assigned).await?;
    Ok(ip)
}

async fn announcing_node(testbed: &Testbed, ip: Ipv4Addr) -> Result<&'static str> {
    let mut nodes = Vec::new();
    for node in NODES {
        let addresses = testbed.on_host(node, &["ip", "-4", "address"]).await?;
        if addresses.contains(&format!("inet {ip}/")) {
            nodes.push(node);
        }
    }
    ensure!(nodes.len() == 1, "{ip} is on {nodes:?}");
    Ok(nodes[0])
}
