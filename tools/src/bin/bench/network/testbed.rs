//! Benchmark fixture: an installed cluster with a client pod, a server pod on each node, and
//! Services without selectors. The pods only sleep; this process has the sockets in their namespaces.

use std::net::{Ipv4Addr, SocketAddr};

use anyhow::{Context as _, Result, ensure};
use quorate_client::{Client, WriteOptions};
use quorate_objects::net::Ipv4Net;
use quorate_testkit::image::WEB_IMAGE;
use quorate_testkit::net::in_namespace;
use quorate_testkit::{Options, TestCluster};
use serde_json::{Value, json};

use super::traffic::Server;

pub const NODES: [&str; 2] = ["n1", "n2"];
/// The default of `quorate init`.
const SERVICE_CIDR: &str = "10.208.0.0/16";
const SERVICE_PORT: u16 = 80;

/// A server's ports. Each path has its own: with a shared one, the conntrack entries of direct and
/// translated connections would collide, and the kernel would also rewrite source ports.
#[derive(Clone, Copy, Debug)]
pub struct Ports {
    pub direct: u16,
    pub service: u16,
}

pub const GREETER: Ports = Ports { direct: 8080, service: 8081 };
pub const SINK: Ports = Ports { direct: 9000, service: 9001 };

/// The network namespace of a process.
#[derive(Clone, Copy, Debug)]
pub struct Namespace {
    pub pid: u32,
}

impl Namespace {
    /// Runs blocking code in the namespace.
    pub async fn run<T: Send + 'static>(
        self,
        work: impl FnOnce() -> Result<T> + Send + 'static,
    ) -> Result<T> {
        tokio::task::spawn_blocking(move || in_namespace(self.pid, || Ok(work()))).await??
    }
}

/// A running pod.
#[derive(Clone, Copy, Debug)]
pub struct Pod {
    /// What its greeters send.
    pub id: u8,
    pub namespace: Namespace,
    ip: Ipv4Addr,
}

impl Pod {
    async fn start(cluster: &TestCluster, name: &str, node: &str, id: u8) -> Result<Self> {
        let pod = json!({
            "apiVersion": "v1", "kind": "Pod",
            "metadata": {"name": name, "labels": {"app": "bench", "pod": name}},
            "spec": {
                "nodeName": node,
                // The pod outlasts the failures of its node.
                "tolerations": [{"operator": "Exists"}],
                "containers": [{"name": "c", "image": WEB_IMAGE, "command": ["/bin/sleep", "86400"]}],
            },
        });
        cluster.apply(&pod.to_string()).await?;
        let pods = cluster.wait_pods_ready(&format!("pod={name}"), 1).await?;
        let ip = pods.first().and_then(quorate_objects::pod::pod_ip).context("no pod IP")?;
        let pid = cluster.host(node)?.daemon().pid_of_pod(name).await?;
        let pod = Self { id, namespace: Namespace { pid }, ip: ip.parse()? };
        for (server, ports) in [(Server::Greeter(id), GREETER), (Server::Sink, SINK)] {
            for address in [pod.address(ports.direct), pod.address(ports.service)] {
                pod.namespace.run(move || server.start(address)).await?;
            }
        }
        Ok(pod)
    }

    pub fn address(self, port: u16) -> SocketAddr {
        SocketAddr::from((self.ip, port))
    }
}

/// The cluster and its pods. Dropping it removes the simulated hosts with all that runs there.
pub struct Testbed {
    pub cluster: TestCluster,
    pub api: Client,
    pub client: Pod,
    /// The server on the client's node.
    pub local: Pod,
    /// The server on the other node.
    pub remote: Pod,
}

impl Testbed {
    pub async fn start() -> Result<Self> {
        let options = Options { installed: true, masters: 3, nodes: 2, ..Options::default() };
        let cluster = Box::pin(TestCluster::start(options)).await?;
        cluster.build_web_image(WEB_IMAGE).await?;
        let [first, second] = NODES;
        let testbed = Self {
            api: cluster.client()?,
            client: Pod::start(&cluster, "client", first, 0).await?,
            local: Pod::start(&cluster, "local", first, 1).await?,
            remote: Pod::start(&cluster, "remote", second, 2).await?,
            cluster,
        };
        for node in NODES {
            // A packet to a ClusterIP without a rule must not leave the simulated hosts.
            testbed.on_host(node, &["ip", "route", "add", "unreachable", SERVICE_CIDR]).await?;
            // With the default of 10 s, reset connections could fill the conntrack table.
            let timeout = "net.netfilter.nf_conntrack_tcp_timeout_close=1";
            testbed.on_host(node, &["sysctl", "-q", "-w", timeout]).await?;
        }
        Ok(testbed)
    }

    /// Runs a program on a simulated host, and returns its output.
    pub async fn on_host(&self, host: &str, args: &[&str]) -> Result<String> {
        let (program, args) = args.split_first().context("no program")?;
        self.cluster.host(host)?.run(program, args, &[], None).await?.ok()
    }

    /// Creates an object, and returns it as stored.
    pub async fn create(&self, object: &Value) -> Result<Value> {
        Ok(self.api.create(object, &WriteOptions::default()).await?.value)
    }

    /// Creates a Service with one endpoint, and returns the address for clients.
    pub async fn create_service(&self, name: &str, endpoint: SocketAddr) -> Result<SocketAddr> {
        self.create(&endpoint_slice(name, endpoint)).await?;
        let service = json!({
            "apiVersion": "v1", "kind": "Service",
            "metadata": {"namespace": "default", "name": name},
            "spec": {"ports": [{"port": SERVICE_PORT}]},
        });
        let service = self.create(&service).await?;
        let ip: Ipv4Addr =
            service["spec"]["clusterIP"].as_str().context("no ClusterIP")?.parse()?;
        let cidr: Ipv4Net = SERVICE_CIDR.parse()?;
        ensure!(cidr.contains(ip), "ClusterIP {ip} is outside {cidr}; update SERVICE_CIDR");
        Ok(SocketAddr::from((ip, SERVICE_PORT)))
    }

    /// Replaces the endpoint of such a Service. Returns when the write is acknowledged.
    pub async fn set_endpoint(&self, name: &str, endpoint: SocketAddr) -> Result<()> {
        self.api.update(&endpoint_slice(name, endpoint), &WriteOptions::default()).await?;
        Ok(())
    }
}

fn endpoint_slice(service: &str, endpoint: SocketAddr) -> Value {
    json!({
        "apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice",
        "metadata": {
            "namespace": "default", "name": service,
            "labels": {"kubernetes.io/service-name": service},
        },
        "addressType": "IPv4",
        "ports": [{"port": endpoint.port(), "protocol": "TCP"}],
        "endpoints": [{"addresses": [endpoint.ip().to_string()]}],
    })
}
