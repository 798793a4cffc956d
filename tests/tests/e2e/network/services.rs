//! End-to-end tests of Services in nftables, on two machines with their own network namespace and Docker
//! daemon. The test process is a client from outside the cluster.

use std::net::{SocketAddr, UdpSocket};
use std::time::Duration;

use super::load_balancers::echo;
use crate::cases;
use crate::suite::Case;
use crate::support::ClusterExt as _;
use crate::support::manifests::{self, shell};
use anyhow::{Context as _, Result, ensure};
use quorate_testkit::{TestCluster, http};
use serde_json::{Value, json};
use tokio::io::BufReader;
use tokio::net::TcpStream;
use tokio::time::timeout;

pub(super) fn cases() -> Vec<Case> {
    cases![
        a_host_sees_its_own_network_devices,
        a_cluster_ip_keeps_the_clients_address,
        a_service_without_endpoints_refuses,
        local_policies_keep_traffic_on_the_node,
        session_affinity_survives_a_change_of_endpoints,
        a_udp_flow_moves_when_its_endpoint_goes,
        one_port_number_serves_tcp_and_udp,
        each_port_follows_its_user_written_slice,
        a_load_balancer_is_served_on_the_nodes_addresses,
        a_flushed_table_is_restored,
        connections_outlive_the_agents,
        a_dead_node_delays_a_connection_but_does_not_fail_it,
    ]
}

const WHO: &str = "/cgi-bin/who";
/// Serves its name and the client's address on port 8080, and echoes on port 9000.
const SERVER: &str = "mkdir -p /srv/cgi-bin && printf '#!/bin/sh\\necho \\r\\necho $HOSTNAME $REMOTE_ADDR\\n' \
                      >/srv/cgi-bin/who && chmod +x /srv/cgi-bin/who; busybox nc -ll -p 9000 -e busybox cat & \
                      exec busybox httpd -f -p 0.0.0.0:8080 -h /srv";
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

/// Runs the pods `a` on n1 and `b` on n2, and returns their IPs.
async fn servers(cluster: &TestCluster) -> Result<[String; 2]> {
    let mut ips = [String::new(), String::new()];
    for ((name, node), ip) in [("a", "n1"), ("b", "n2")].into_iter().zip(&mut ips) {
        let spec = json!({"nodeName": node, "containers": [shell("c", SERVER)]});
        let pod = cluster.start_pod(name, "s", spec).await?;
        *ip = quorate_objects::pod::pod_ip(&pod).context("no pod IP")?.to_owned();
    }
    Ok(ips)
}

async fn get_service(cluster: &TestCluster, name: &str) -> Result<Value> {
    cluster.json(&["get", "service", name]).await
}

/// Applies a Service, by default from port 80 to 8080, and returns its ClusterIP.
async fn service(cluster: &TestCluster, name: &str, mut spec: Value) -> Result<String> {
    if spec["ports"].is_null() {
        spec["ports"] = json!([{"port": 80, "targetPort": 8080}]);
    }
    cluster.apply(&manifests::service(name, spec)).await?;
    let service = get_service(cluster, name).await?;
    Ok(service["spec"]["clusterIP"].as_str().context("no ClusterIP")?.to_owned())
}

async fn from_pod(cluster: &TestCluster, pod: &str, ip: &str) -> Result<String> {
    let url = format!("http://{ip}{WHO}");
    let args = ["exec", pod, "--", "busybox", "timeout", "3", "wget", "-qO-", &url];
    Ok(cluster.ok(&args).await?.trim().to_owned())
}

async fn from_outside(address: SocketAddr) -> Result<String> {
    Ok(http::get(address, WHO, REQUEST_TIMEOUT).await?.trim().to_owned())
}

/// Waits until the result of `ask`, be it an answer or an error, contains `part`.
async fn expect(
    cluster: &TestCluster,
    part: &str,
    ask: impl AsyncFn() -> Result<String>,
) -> Result<()> {
    let check = async || {
        let text = ask().await.unwrap_or_else(|error| format!("failed: {error:#}"));
        ensure!(text.contains(part), "{text}");
        Ok(())
    };
    cluster.wait(part, check).await
}

async fn a_host_sees_its_own_network_devices(cluster: &TestCluster) -> Result<()> {
    let script = "ip link add probe mtu 1234 type bridge; cat /sys/class/net/probe/mtu; \
                  ip link delete probe";
    let output = cluster.host("n1")?.command("sh").args(["-c", script]).output().await?;
    ensure!(output.stdout == b"1234\n", "{output:?}");
    Ok(())
}

async fn a_cluster_ip_keeps_the_clients_address(cluster: &TestCluster) -> Result<()> {
    let [_, b] = servers(cluster).await?;
    let ip = service(cluster, "only-a", json!({"selector": {"pod": "a"}})).await?;
    expect(cluster, &format!("a {b}"), async || from_pod(cluster, "b", &ip).await).await?;
    // Hairpin, and the hosts themselves.
    expect(cluster, "a 10.", async || from_pod(cluster, "a", &ip).await).await?;
    let script = format!("busybox timeout 3 wget -Y off -qO- http://{ip}{WHO}");
    for node in ["n1", "n2"] {
        expect(cluster, "a 10.", async || cluster.on_host(node, &script).await).await?;
    }
    Ok(())
}

async fn a_service_without_endpoints_refuses(cluster: &TestCluster) -> Result<()> {
    servers(cluster).await?;
    let ports = json!([{"port": 80, "nodePort": 30001}]);
    let spec = json!({"type": "NodePort", "selector": {"pod": "none"}, "ports": ports});
    let ip = service(cluster, "empty", spec).await?;
    expect(cluster, "refused", async || from_pod(cluster, "a", &ip).await).await
}

async fn local_policies_keep_traffic_on_the_node(cluster: &TestCluster) -> Result<()> {
    servers(cluster).await?;
    let spec = |policy: &str| {
        json!({
            "type": "NodePort", "selector": {"pod": "a"},
            "externalTrafficPolicy": policy, "internalTrafficPolicy": policy,
            "ports": [{"port": 80, "targetPort": 8080, "nodePort": 30002}],
        })
    };
    let nodes = cluster.node_addresses(30002)?;
    let ip = service(cluster, "local", spec("Cluster")).await?;
    expect(cluster, "a 10.", async || from_outside(nodes[1]).await).await?;
    service(cluster, "local", spec("Local")).await?;
    let client = cluster.hosts().context("no hosts")?.gateway();
    expect(cluster, &format!("a {client}"), async || from_outside(nodes[0]).await).await?;
    expect(cluster, "failed", async || from_outside(nodes[1]).await).await?;
    expect(cluster, "refused", async || from_pod(cluster, "b", &ip).await).await?;
    expect(cluster, "a 10.", async || from_pod(cluster, "a", &ip).await).await
}

async fn session_affinity_survives_a_change_of_endpoints(cluster: &TestCluster) -> Result<()> {
    servers(cluster).await?;
    let spec = |selector: Value, affinity: &str| {
        let ports = json!([{"port": 80, "targetPort": 8080, "nodePort": 30003}]);
        json!({"type": "NodePort", "selector": selector, "sessionAffinity": affinity, "ports": ports})
    };
    let node = cluster.node_addresses(30003)?[0];
    service(cluster, "sticky", spec(json!({"pod": "b"}), "ClientIP")).await?;
    expect(cluster, "b 10.", async || from_outside(node).await).await?;
    service(cluster, "sticky", spec(json!({"app": "s"}), "ClientIP")).await?;
    let chain = format!("nft list ruleset | grep -c 'chain service-{}-tcp-30003-to'", node.ip());
    expect(cluster, "2\n", async || cluster.on_host("n1", &chain).await).await?;
    for _ in 0..20 {
        ensure!(from_outside(node).await?.starts_with("b "), "the client has moved");
    }
    service(cluster, "sticky", spec(json!({"app": "s"}), "None")).await?;
    expect(cluster, "a 10.", async || from_outside(node).await).await?;
    // Had a change been refused, the table would have been replaced, and affinity lost by chance only.
    let log = cluster.log("n1")?;
    ensure!(
        !log.contains("failed to update nftables") && !log.contains("failed to delete stale"),
        "{log}"
    );
    Ok(())
}

/// The datagrams that have reached a pod. Nothing listens there, but its kernel counts them.
async fn datagrams(cluster: &TestCluster, pod: &str) -> Result<u64> {
    let args = ["exec", pod, "--", "busybox", "awk", "/^Udp: [0-9]/ {print $3}", "/proc/net/snmp"];
    Ok(cluster.ok(&args).await?.trim().parse()?)
}

async fn a_udp_flow_moves_when_its_endpoint_goes(cluster: &TestCluster) -> Result<()> {
    servers(cluster).await?;
    let node = cluster.node_addresses(30004)?[0];
    let socket = UdpSocket::bind((cluster.hosts().context("no hosts")?.gateway(), 0))?;
    for pod in ["a", "b"] {
        let before = datagrams(cluster, pod).await?;
        let ports = json!([{"port": 8125, "protocol": "UDP", "nodePort": 30004}]);
        let spec = json!({"type": "NodePort", "selector": {"pod": pod}, "ports": ports});
        service(cluster, "udp", spec).await?;
        // Every datagram refreshes the flow's conntrack entry, so it never just expires.
        let reaches = async || {
            socket.send_to(b"datagram", node)?;
            ensure!(datagrams(cluster, pod).await? > before, "nothing has arrived");
            Ok(())
        };
        cluster.wait(&format!("the flow reaches {pod}"), reaches).await?;
    }
    Ok(())
}

async fn one_port_number_serves_tcp_and_udp(cluster: &TestCluster) -> Result<()> {
    servers(cluster).await?;
    let tcp = json!({"name": "tcp", "protocol": "TCP", "port": 80, "targetPort": 8080});
    let udp = json!({"name": "udp", "protocol": "UDP", "port": 80, "targetPort": 8080});
    for (ports, over_udp, over_tcp) in [
        (json!([tcp, udp]), "arrived: true", "a 10."),
        (json!([tcp]), "arrived: false", "a 10."),
        (json!([udp]), "arrived: true", "failed"),
    ] {
        let spec = json!({"selector": {"pod": "a"}, "ports": ports});
        let ip = service(cluster, "mixed", spec).await?;
        // The write may fail while the Service has no UDP port.
        let send = format!("bash -c 'echo datagram >/dev/udp/{ip}/80' || true");
        let arrived = async || -> Result<String> {
            let before = datagrams(cluster, "a").await?;
            cluster.on_host("n1", &send).await?;
            Ok(format!("arrived: {}", datagrams(cluster, "a").await? > before))
        };
        expect(cluster, over_udp, arrived).await?;
        expect(cluster, over_tcp, async || from_pod(cluster, "a", &ip).await).await?;
    }
    Ok(())
}

async fn each_port_follows_its_user_written_slice(cluster: &TestCluster) -> Result<()> {
    let [a, b] = servers(cluster).await?;
    let ports = json!([{"name": "first", "port": 80}, {"name": "second", "port": 81}]);
    let ip = service(cluster, "manual", json!({"ports": ports})).await?;
    let slice = |name: &str, address: &str, port: u16| {
        let labels = json!({"kubernetes.io/service-name": "manual"});
        let manifest = json!({
            "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": "IPv4",
            "metadata": {"name": name, "labels": labels},
            "endpoints": [{"addresses": [address]}], "ports": [{"name": name, "port": port}],
        });
        manifest.to_string()
    };
    // Two ports of one pod.
    cluster.apply(&slice("first", &a, 8080)).await?;
    cluster.apply(&slice("second", &a, 9000)).await?;
    expect(cluster, "a 10.", async || from_pod(cluster, "b", &ip).await).await?;
    // In capitals, because an error repeats the command.
    let script = format!("echo hello | busybox timeout 3 nc {ip} 81 | tr a-z A-Z");
    expect(cluster, "HELLO", async || cluster.sh("b", &script).await).await?;
    // A pod for each port.
    cluster.apply(&slice("second", &b, 8080)).await?;
    let second = format!("{ip}:81");
    expect(cluster, "b 10.", async || from_pod(cluster, "b", &second).await).await?;
    expect(cluster, "a 10.", async || from_pod(cluster, "b", &ip).await).await
}

async fn a_load_balancer_is_served_on_the_nodes_addresses(cluster: &TestCluster) -> Result<()> {
    servers(cluster).await?;
    let nodes = cluster.node_addresses(80)?;
    let mut spec = json!({"type": "LoadBalancer", "selector": {"pod": "a"}});
    let status = async |name: &str| Ok(get_service(cluster, name).await?["status"].to_string());
    service(cluster, "front", spec.clone()).await?;
    for node in &nodes {
        expect(cluster, &node.ip().to_string(), async || status("front").await).await?;
        expect(cluster, "a 10.", async || from_outside(*node).await).await?;
    }

    let class = json!({"type": "LoadBalancer", "loadBalancerClass": "example.com/other"});
    service(cluster, "foreign", class).await?;
    service(cluster, "second", json!({"type": "LoadBalancer", "selector": {"pod": "b"}})).await?;
    expect(cluster, "used by Service default/front", async || status("second").await).await?;
    ensure!(!status("foreign").await?.contains("quorate.dev"), "another class was handled");

    spec["loadBalancerSourceRanges"] = json!(["203.0.113.0/24"]);
    service(cluster, "front", spec.clone()).await?;
    expect(cluster, "failed", async || from_outside(nodes[0]).await).await?;
    let client = cluster.hosts().context("no hosts")?.gateway();
    spec["loadBalancerSourceRanges"] = json!(["203.0.113.0/24", format!("{client}/32")]);
    service(cluster, "front", spec).await?;
    expect(cluster, "a 10.", async || from_outside(nodes[0]).await).await?;

    cluster.ok(&["delete", "service", "front"]).await?;
    expect(cluster, "b 10.", async || from_outside(nodes[0]).await).await?;

    // A program on the node keeps its port.
    let mut program = cluster.host("n1")?.command("busybox");
    let _program =
        program.args(["nc", "-ll", "-p", "80", "-e", "true"]).kill_on_drop(true).spawn()?;
    let conflict = "a program on the node listens there";
    cluster.wait_prints(&["get", "node", "n1", "-o", "json"], &[conflict]).await?;
    cluster.wait_prints(&["describe", "service", "second"], &["NotServed"]).await
}

async fn a_flushed_table_is_restored(cluster: &TestCluster) -> Result<()> {
    servers(cluster).await?;
    let ip = service(cluster, "only-a", json!({"selector": {"pod": "a"}})).await?;
    let flush =
        "nft list tables | grep quorate_ | xargs -L 1 nft flush && ! nft list ruleset | grep vmap";
    expect(cluster, "a 10.", async || from_pod(cluster, "b", &ip).await).await?;
    cluster.on_host("n2", flush).await?;
    expect(cluster, "a 10.", async || from_pod(cluster, "b", &ip).await).await
}

async fn connections_outlive_the_agents(cluster: &TestCluster) -> Result<()> {
    servers(cluster).await?;
    let ports = json!([{"port": 9000, "nodePort": 30005}]);
    let spec = json!({"type": "NodePort", "selector": {"pod": "a"}, "ports": ports});
    service(cluster, "echo", spec).await?;
    let node = cluster.node_addresses(30005)?[1];
    let connect = async || {
        anyhow::Ok(BufReader::new(timeout(REQUEST_TIMEOUT, TcpStream::connect(node)).await??))
    };
    let mut stream = cluster.wait("a connection", connect).await?;
    echo(&mut stream).await?;
    // The master too, so that nobody evicts the pod.
    for name in ["m1", "n1", "n2"] {
        cluster.kill(name).await?;
    }
    echo(&mut stream).await.context("without agents")?;
    echo(&mut connect().await?).await.context("a new connection without agents")?;
    for name in ["n1", "n2", "m1"] {
        cluster.start_again(name)?;
    }
    cluster.wait_ready().await?;
    echo(&mut stream).await.context("after the agents' restart")
}

async fn a_dead_node_delays_a_connection_but_does_not_fail_it(cluster: &TestCluster) -> Result<()> {
    servers(cluster).await?;
    let ports = json!([{"port": 80, "targetPort": 8080, "nodePort": 30006}]);
    let spec = json!({"type": "NodePort", "selector": {"app": "s"}, "ports": ports});
    service(cluster, "both", spec).await?;
    let node = cluster.node_addresses(30006)?[0];
    expect(cluster, "b 10.", async || from_outside(node).await).await?;
    expect(cluster, "a 10.", async || from_outside(node).await).await?;
    cluster.host("n2")?.unplug().await?;
    // About half of these are first sent to the dead node.
    let requests = (0..20).map(|_| http::get(node, WHO, Duration::from_secs(60)));
    for answer in futures::future::join_all(requests).await {
        ensure!(answer?.starts_with("a "));
    }
    cluster.host("n2")?.plug().await
}
