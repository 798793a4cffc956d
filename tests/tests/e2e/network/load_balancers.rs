//! End-to-end tests of floating load balancer addresses, on two machines with their own network namespace
//! and Docker daemon. The test process is a client on their LAN.

use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use crate::cases;
use crate::suite::Case;
use crate::support::ClusterExt as _;
use crate::support::manifests::{self, shell};
use anyhow::{Context as _, Result, ensure};
use k8s_openapi::api::core::v1::Service;
use quorate_objects::load_balancer::{announcer, floating_address};
use quorate_testkit::{TestCluster, http};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::time::timeout;

pub(super) fn cases() -> Vec<Case> {
    cases![
        an_address_from_the_pool_serves_only_the_services_ports,
        a_local_service_is_announced_and_healthy_where_its_endpoint_is,
        an_address_stays_when_masters_die_and_its_agent_restarts,
        an_address_moves_when_its_node_is_cut_off,
        a_holder_without_masters_yields_to_a_newer_one,
    ]
}

pub(super) const PORT: u16 = 9000;
const TIMEOUT: Duration = Duration::from_secs(3);

pub(super) type Stream = BufReader<TcpStream>;

/// An unused address of the hosts' LAN.
pub(super) fn lan_address(cluster: &TestCluster, last: u8) -> Result<Ipv4Addr> {
    let [a, b, c, _] = cluster.hosts().context("no hosts")?.gateway().octets();
    Ok(Ipv4Addr::new(a, b, c, last))
}

async fn set_pool(cluster: &TestCluster, addresses: &str) -> Result<()> {
    let pool = json!({
        "apiVersion": "v1", "kind": "ConfigMap", "data": {"addresses": addresses},
        "metadata": {"name": "load-balancer-pool", "namespace": "kube-system"},
    });
    cluster.apply(&pool.to_string()).await.map(drop)
}

/// Creates the pool and an echo server on each node, which is never evicted.
pub(super) async fn prepare(cluster: &TestCluster) -> Result<()> {
    set_pool(cluster, &format!("{}-{}", lan_address(cluster, 200)?, lan_address(cluster, 203)?))
        .await?;
    let echo = shell("c", "exec busybox nc -ll -p 9000 -e busybox cat");
    for node in ["n1", "n2"] {
        let spec = json!({"nodeName": node, "tolerations": [{"operator": "Exists"}], "containers": [echo]});
        cluster.apply(&manifests::pod(&format!("echo-{node}"), "echo", spec)).await?;
    }
    cluster.wait_pods_ready("app=echo", 2).await.map(drop)
}

pub(super) async fn get(cluster: &TestCluster, name: &str) -> Result<Service> {
    Ok(serde_json::from_value(cluster.json(&["get", "service", name]).await?)?)
}

/// Applies a load balancer, and returns its address and announcing node once it answers.
async fn load_balancer(
    cluster: &TestCluster,
    name: &str,
    mut spec: Value,
) -> Result<(SocketAddr, String)> {
    spec["type"] = json!("LoadBalancer");
    spec["ports"] = json!([{"port": PORT}]);
    cluster.apply(&manifests::service(name, spec)).await?;
    let answers = async || {
        let service = get(cluster, name).await?;
        let ip = floating_address(&service).with_context(|| format!("{:?}", service.status))?;
        let node = announcer(&service).with_context(|| format!("{:?}", service.status))?.to_owned();
        let address = SocketAddr::from((ip, PORT));
        connect(address).await?;
        Ok((address, node))
    };
    cluster.wait("the floating address answers", answers).await
}

pub(super) async fn connect(address: SocketAddr) -> Result<Stream> {
    let mut stream = BufReader::new(timeout(TIMEOUT, TcpStream::connect(address)).await??);
    echo(&mut stream).await?;
    Ok(stream)
}

pub(super) async fn echo(stream: &mut Stream) -> Result<()> {
    let mut line = String::new();
    stream.write_all(b"hello\n").await?;
    timeout(TIMEOUT * 5, stream.read_line(&mut line)).await??;
    ensure!(line == "hello\n", "{line:?}");
    Ok(())
}

/// The seconds for which a node still has an address; `None` if it does not have it.
async fn lifetime(cluster: &TestCluster, node: &str, address: SocketAddr) -> Result<Option<u64>> {
    let mut command = cluster.host(node)?.command("ip");
    let output = command.args(["-json", "address", "show", "dev", "eth0"]).output().await?;
    let links: Value = serde_json::from_slice(&output.stdout)?;
    let all = links[0]["addr_info"].as_array().context("no addresses")?;
    let ip = address.ip().to_string();
    Ok(all
        .iter()
        .find(|info| info["local"] == ip)
        .and_then(|info| info["valid_life_time"].as_u64()))
}

async fn an_address_from_the_pool_serves_only_the_services_ports(
    cluster: &TestCluster,
) -> Result<()> {
    prepare(cluster).await?;
    let (address, node) =
        load_balancer(cluster, "echo", json!({"selector": {"app": "echo"}})).await?;

    let host = cluster.host(&node)?;
    let mut program = host.command("busybox");
    let _program = program
        .args(["nc", "-ll", "-p", "2222", "-e", "busybox", "cat"])
        .kill_on_drop(true)
        .spawn()?;
    let own = SocketAddr::from((host.address(), 2222));
    cluster.wait("the host's program answers", async || connect(own).await).await?;
    let exposed = connect(SocketAddr::new(address.ip(), 2222)).await.is_ok();
    ensure!(!exposed, "the floating address exposes the host's program");

    set_pool(cluster, "nonsense").await?;
    let reported = async || {
        let status = format!("{:?}", get(cluster, "echo").await?.status);
        ensure!(status.contains("InvalidPool"), "{status}");
        Ok(())
    };
    cluster.wait("the invalid pool is reported", reported).await?;
    connect(address).await.map(drop)
}

async fn a_local_service_is_announced_and_healthy_where_its_endpoint_is(
    cluster: &TestCluster,
) -> Result<()> {
    prepare(cluster).await?;
    let ip = lan_address(cluster, 203)?;
    let spec = json!({"selector": {"pod": "echo-n2"}, "externalTrafficPolicy": "Local", "loadBalancerIP": ip.to_string()});
    let (address, node) = load_balancer(cluster, "local", spec).await?;
    ensure!(address.ip() == ip && node == "n2", "{address} on {node}");
    let port = get(cluster, "local").await?.spec.and_then(|spec| spec.health_check_node_port);
    let nodes = cluster.node_addresses(u16::try_from(port.context("no healthCheckNodePort")?)?)?;
    let checked = async || {
        let healthy = http::get(nodes[1], "/healthz", TIMEOUT).await?;
        ensure!(healthy.contains("\"localEndpoints\":1"), "{healthy}");
        let other = http::get(nodes[0], "/healthz", TIMEOUT).await;
        ensure!(format!("{other:?}").contains(" 503 "), "{other:?}");
        Ok(())
    };
    cluster.wait("the health checks answer", checked).await
}

async fn an_address_stays_when_masters_die_and_its_agent_restarts(
    cluster: &TestCluster,
) -> Result<()> {
    prepare(cluster).await?;
    let (address, node) =
        load_balancer(cluster, "echo", json!({"selector": {"app": "echo"}})).await?;
    let mut stream = connect(address).await?;
    let first = cluster.leader().await?;
    cluster.kill(&first).await?;
    let second = cluster.wait_leader(&first).await?;
    echo(&mut stream).await.context("after a change of leader")?;

    // Without a quorum the address cannot move, however slowly the agent restarts.
    cluster.kill(&second).await?;
    cluster.kill(&node).await?;
    echo(&mut stream).await.context("without the agent")?;
    let mut before = lifetime(cluster, &node, address).await?;
    cluster.start_again(&node)?;
    let renewed = async || {
        let now = lifetime(cluster, &node, address).await?;
        ensure!(std::mem::replace(&mut before, now) < now, "{now:?} s are left");
        Ok(())
    };
    cluster.wait("the new agent renews the address", renewed).await?;
    for master in [&first, &second] {
        cluster.start_again(master)?;
    }
    cluster.wait_ready().await?;
    ensure!(
        announcer(&get(cluster, "echo").await?) == Some(node.as_str()),
        "the address has moved"
    );
    echo(&mut stream).await.context("after the restarts")
}

async fn an_address_moves_when_its_node_is_cut_off(cluster: &TestCluster) -> Result<()> {
    prepare(cluster).await?;
    let (address, node) =
        load_balancer(cluster, "echo", json!({"selector": {"app": "echo"}})).await?;
    let mut stream = connect(address).await?;
    cluster.host(&node)?.unplug().await?;
    cluster.wait("the address answers again", async || connect(address).await).await?;
    let error = echo(&mut stream).await.err().context("the old connection still works")?;
    let kind = error.downcast_ref::<io::Error>().map(io::Error::kind);
    ensure!(kind == Some(ErrorKind::ConnectionReset), "{error:#}");
    cluster.host(&node)?.plug().await?;
    let released = async || {
        ensure!(lifetime(cluster, &node, address).await?.is_none(), "{node} still has it");
        Ok(())
    };
    cluster.wait("the old node releases the address", released).await?;
    ensure!(
        announcer(&get(cluster, "echo").await?) != Some(node.as_str()),
        "the address has moved back"
    );
    connect(address).await.map(drop)
}

async fn a_holder_without_masters_yields_to_a_newer_one(cluster: &TestCluster) -> Result<()> {
    prepare(cluster).await?;
    let (address, node) =
        load_balancer(cluster, "echo", json!({"selector": {"app": "echo"}})).await?;
    // The masters are at the gateway's address, as is this client.
    let masters = cluster.hosts().context("no hosts")?.gateway();
    let rule = format!("OUTPUT -d {masters} -p tcp ! --sport {PORT} -j DROP");
    cluster.on_host(&node, &format!("iptables -w 5 -I {rule}")).await?;
    let yields = async || {
        ensure!(lifetime(cluster, &node, address).await?.is_none(), "{node} still has it");
        connect(address).await
    };
    let yielded = cluster.wait("only the new holder has the address", yields).await;
    cluster.on_host(&node, &format!("iptables -w 5 -D {rule}")).await?;
    let mut stream = yielded?;
    cluster.wait_ready().await?;
    echo(&mut stream).await.context("after the partition")
}
