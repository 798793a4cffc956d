//! Setup of the Service flows: a client pod, a server pod on its node and one on another node, and
//! a Service each for the local server, the remote server and both.

use std::net::{Ipv4Addr, SocketAddrV4};

use anyhow::{Context as _, Result};
use k8s_openapi::api::core::v1::Service;
use quorate_objects::pod;
use quorate_testkit::image::WEB_IMAGE;
use serde_json::{Value, json};

use crate::history::Clock;
use crate::target::Target;
use crate::workload::NAMESPACE;
use crate::workload::flows::{EchoService, Flows, Namespace, Topology};

const CLIENT: &str = "flows-client";
/// Names of the server pods, and of the Services that select only that pod.
const LOCAL: &str = "flows-local";
const REMOTE: &str = "flows-remote";
/// Name of the Service that selects both.
const BOTH: &str = "flows-both";
const SERVICE_PORT: u16 = 7;
const SERVER_PORT: u16 = 9_000;
const DNS_PORT: u16 = 53;

/// Creates the pods and Services unless they exist, and starts the flows. The cluster must have the
/// nodes `n1` and `n2` on simulated hosts, with the web image.
pub(super) async fn start(target: &Target, clock: Clock) -> Result<Flows> {
    let pods = [(CLIENT, "n1", "client"), (LOCAL, "n1", "server"), (REMOTE, "n2", "server")];
    let pods = pods.map(|(name, node, role)| pod_manifest(name, node, role).to_string());
    let services = [
        service_manifest(LOCAL, json!({"flows-pod": LOCAL})),
        service_manifest(REMOTE, json!({"flows-pod": REMOTE})),
        service_manifest(BOTH, json!({"flows-role": "server"})),
    ];
    for manifest in pods.into_iter().chain(services.iter().map(Value::to_string)) {
        target.cluster().apply(&manifest).await?;
    }
    let (client, client_ip) = locate(target, CLIENT).await?;
    let (local, local_ip) = locate(target, LOCAL).await?;
    let (remote, remote_ip) = locate(target, REMOTE).await?;
    // The node's bridge has the first address of its /24.
    let [a, b, c, _] = client_ip.octets();
    let topology = Topology {
        client,
        dns: SocketAddrV4::new(Ipv4Addr::new(a, b, c, 1), DNS_PORT),
        servers: vec![
            (local, SocketAddrV4::new(local_ip, SERVER_PORT)),
            (remote, SocketAddrV4::new(remote_ip, SERVER_PORT)),
        ],
        services: vec![
            echo_service(target, LOCAL, vec![local_ip]).await?,
            echo_service(target, REMOTE, vec![remote_ip]).await?,
            echo_service(target, BOTH, vec![local_ip, remote_ip]).await?,
        ],
    };
    Flows::start(topology, clock).await
}

/// A pod that only provides a network namespace. It tolerates every taint, so that it is not evicted
/// while its agent is down.
fn pod_manifest(name: &str, node: &str, role: &str) -> Value {
    let labels = json!({"chaos": "flows", "flows-pod": name, "flows-role": role});
    json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": name, "labels": labels},
        "spec": {
            "nodeName": node,
            "terminationGracePeriodSeconds": 1,
            "tolerations": [{"operator": "Exists"}],
            "containers": [{"name": "idle", "image": WEB_IMAGE}],
        },
    })
}

/// Without `publishNotReadyAddresses`, an agent that is down for longer than the node grace period
/// would take its pods out of the Service, which is intended behaviour.
fn service_manifest(name: &str, selector: Value) -> Value {
    let port = |name: &str, protocol: &str| {
        json!({
            "name": name,
            "protocol": protocol,
            "port": SERVICE_PORT,
            "targetPort": SERVER_PORT,
        })
    };
    json!({
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": {"name": name},
        "spec": {
            "selector": selector,
            "publishNotReadyAddresses": true,
            "ports": [port("tcp", "TCP"), port("udp", "UDP")],
        },
    })
}

/// Waits until a pod is ready, and returns its network namespace and IP.
async fn locate(target: &Target, name: &str) -> Result<(Namespace, Ipv4Addr)> {
    let cluster = target.cluster();
    let pods = cluster.wait_pods_ready(&format!("flows-pod={name}"), 1).await?;
    let place = pods.first().and_then(|ready| pod::node_name(ready).zip(pod::pod_ip(ready)));
    let (node, ip) = place.with_context(|| format!("the pod {name} has no IP"))?;
    let pid = cluster.host(node)?.daemon().pid_of_pod(name).await?;
    Ok((Namespace { pid: Some(pid) }, ip.parse()?))
}

async fn echo_service(
    target: &Target,
    name: &'static str,
    endpoints: Vec<Ipv4Addr>,
) -> Result<EchoService> {
    let service: Service = target.client(0)?.get_as(NAMESPACE, name).await?;
    let ip = service.spec.and_then(|spec| spec.cluster_ip);
    let ip = ip.with_context(|| format!("the Service {name} has no ClusterIP"))?;
    Ok(EchoService { name, address: SocketAddrV4::new(ip.parse()?, SERVICE_PORT), endpoints })
}
