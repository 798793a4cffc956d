//! End-to-end tests of NetworkPolicy, on two machines with their own network namespace and Docker
//! daemon. The test process opens its clients and servers inside the pods' network namespaces.

use std::net::{Ipv4Addr, SocketAddrV4};
use std::process::Stdio;
use std::time::Duration;

use crate::cases;
use crate::suite::Case;
use crate::support::ClusterExt as _;
use anyhow::{Context as _, Result, ensure};
use futures::future::try_join_all;
use k8s_openapi::api::core::v1::{Pod, Service};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use quorate_client::ListOptions;
use quorate_objects::kinds;
use quorate_objects::net::Ipv4Net;
use quorate_testkit::TestCluster;
use quorate_testkit::image::WEB_IMAGE;
use quorate_testkit::net::in_namespace;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};
use tokio::io::AsyncWriteExt as _;
use tokio::net::{TcpListener, TcpSocket, UdpSocket};
use tokio::task::JoinSet;
use tokio::time::timeout;

pub(super) fn cases() -> Vec<Case> {
    cases![
        reachability_matches_a_model_for_random_policies,
        dns_is_allowed_by_the_usual_rules,
        a_new_pod_waits_for_its_rules_and_is_isolated_from_its_first_instruction,
        the_tunnel_accepts_packets_from_nodes_only,
        enforcement_survives_a_flush_and_a_restart_of_the_agent,
    ]
}

const NAMESPACES: [&str; 2] = ["red", "blue"];
/// Index into [`NAMESPACES`], node, and the TCP port that the pod names `web`.
const PODS: [(usize, &str, u16); 6] =
    [(0, "n1", 80), (0, "n1", 81), (0, "n2", 80), (1, "n1", 81), (1, "n2", 80), (1, "n2", 81)];
/// What every pod serves. Its Service has the same ports plus [`SERVICE_OFFSET`].
const PORTS: [(&str, u16); 3] = [("TCP", 80), ("TCP", 81), ("UDP", 80)];
const SERVICE_OFFSET: u16 = 1000;
const PROBE_TIMEOUT: Duration = Duration::from_millis(400);
const ROUNDS: usize = 15;

struct TestPod {
    name: String,
    namespace: usize,
    web_port: u16,
    labels: Value,
    ip: Ipv4Addr,
    cluster_ip: Ipv4Addr,
    /// A process in its network namespace.
    pid: u32,
}

/// The pods with their servers, and the model's view of the cluster.
struct World {
    pods: Vec<TestPod>,
    namespace_labels: [Value; 2],
    policies: Vec<Value>,
    _servers: JoinSet<()>,
}

fn pod_manifest(name: &str, namespace: &str, node: &str, script: &str) -> Value {
    json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": {"name": name, "namespace": namespace, "labels": {"pod": name}},
        "spec": {"nodeName": node, "terminationGracePeriodSeconds": 0, "restartPolicy": "Never",
            "automountServiceAccountToken": false,
            "containers": [{"name": "c", "image": WEB_IMAGE, "command": ["/bin/sh", "-c", script]}]},
    })
}

fn policy(namespace: &str, spec: Value) -> Value {
    json!({
        "apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy",
        "metadata": {"generateName": "p-", "namespace": namespace}, "spec": spec,
    })
}

async fn create_pods(cluster: &TestCluster) -> Result<()> {
    for name in NAMESPACES {
        let namespace =
            json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}});
        cluster.apply(&namespace.to_string()).await?;
    }
    let ports = PORTS.map(|(protocol, port)| {
        let name = format!("{}-{port}", protocol.to_lowercase());
        json!({"name": name, "protocol": protocol, "port": port + SERVICE_OFFSET, "targetPort": port})
    });
    for (index, (namespace, node, web_port)) in PODS.into_iter().enumerate() {
        let (name, namespace) = (format!("p{index}"), NAMESPACES[namespace]);
        let mut pod = pod_manifest(&name, namespace, node, "exec sleep 100000");
        pod["spec"]["containers"][0]["ports"] = json!([{"name": "web", "containerPort": web_port}]);
        let service = json!({
            "apiVersion": "v1", "kind": "Service", "metadata": {"name": name, "namespace": namespace},
            "spec": {"selector": {"pod": name}, "ports": ports},
        });
        for manifest in [pod.to_string(), service.to_string()] {
            cluster.wait("an object is created", async || cluster.apply(&manifest).await).await?;
        }
    }
    Ok(())
}

async fn running_pod(cluster: &TestCluster, index: usize) -> Result<TestPod> {
    let (name, (namespace, node, web_port)) = (format!("p{index}"), PODS[index]);
    let client = cluster.client()?;
    let pod: Pod = client.get_as(NAMESPACES[namespace], &name).await?;
    ensure!(quorate_objects::pod::is_ready(&pod), "{name} is not ready");
    let ip = quorate_objects::pod::pod_ip(&pod).context("no pod IP")?.parse()?;
    let service: Service = client.get_as(NAMESPACES[namespace], &name).await?;
    let cluster_ip =
        service.spec.and_then(|spec| spec.cluster_ip).context("no ClusterIP")?.parse()?;
    let pid = cluster.host(node)?.daemon().pid_of_pod(&name).await?;
    let labels = json!(pod.metadata.labels);
    Ok(TestPod { name, namespace, web_port, labels, ip, cluster_ip, pid })
}

fn udp_socket(pid: u32, port: u16) -> Result<UdpSocket> {
    let socket = in_namespace(pid, || std::net::UdpSocket::bind((Ipv4Addr::UNSPECIFIED, port)))?;
    socket.set_nonblocking(true)?;
    Ok(UdpSocket::from_std(socket)?)
}

/// Accepts TCP connections, or echoes UDP datagrams.
fn serve(servers: &mut JoinSet<()>, pid: u32, (protocol, port): (&str, u16)) -> Result<()> {
    if protocol == "UDP" {
        let socket = udp_socket(pid, port)?;
        servers.spawn(async move {
            while let Ok((_, client)) = socket.recv_from(&mut [0; 8]).await {
                let _ = socket.send_to(b"x", client).await;
            }
        });
        return Ok(());
    }
    let listener =
        in_namespace(pid, || std::net::TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)))?;
    listener.set_nonblocking(true)?;
    let listener = TcpListener::from_std(listener)?;
    servers.spawn(async move { while listener.accept().await.is_ok() {} });
    Ok(())
}

/// Whether a new connection from the network namespace of `pid` is answered.
async fn reaches(pid: u32, protocol: &str, to: SocketAddrV4) -> Result<bool> {
    if protocol == "TCP" {
        let socket = in_namespace(pid, TcpSocket::new_v4)?;
        // All probes of a batch create their sockets before the first timeout starts.
        tokio::task::yield_now().await;
        return Ok(matches!(timeout(PROBE_TIMEOUT, socket.connect(to.into())).await, Ok(Ok(_))));
    }
    let socket = udp_socket(pid, 0)?;
    tokio::task::yield_now().await;
    socket.send_to(b"x", to).await?;
    Ok(matches!(timeout(PROBE_TIMEOUT, socket.recv_from(&mut [0; 8])).await, Ok(Ok(_))))
}

/// A process in a node's network namespace.
fn agent_pid(cluster: &TestCluster, node: &str) -> Result<u32> {
    let pid = cluster.pid(node)?;
    let namespace = std::fs::read_link(format!("/proc/{pid}/ns/net"))?;
    ensure!(namespace != std::fs::read_link("/proc/self/ns/net")?, "the agent is still starting");
    Ok(u32::try_from(pid)?)
}

fn matches_selector(selector: &Value, labels: &Value) -> bool {
    let mut required = selector["matchLabels"].as_object().into_iter().flatten();
    let mut not_in = selector["matchExpressions"].as_array().into_iter().flatten();
    required.all(|(key, value)| labels[key] == *value)
        && not_in.all(|rule| labels[rule["key"].as_str().unwrap_or_default()] != rule["values"][0])
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map(Vec::as_slice).unwrap_or_default()
}

fn matches_port(rule: &Value, server: &TestPod, (protocol, port): (&str, u16)) -> bool {
    let in_range =
        |first| (first..=rule["endPort"].as_u64().unwrap_or(first)).contains(&u64::from(port));
    rule["protocol"].as_str().unwrap_or("TCP") == protocol
        && match rule["port"].as_str() {
            Some(name) => name == "web" && protocol == "TCP" && port == server.web_port,
            None => rule["port"].as_u64().is_none_or(in_range),
        }
}

impl World {
    /// Starts the pods unless they run, and removes all policies.
    async fn new(cluster: &TestCluster) -> Result<Self> {
        if running_pod(cluster, 0).await.is_err() {
            create_pods(cluster).await?;
        }
        let (mut pods, mut servers) = (Vec::new(), JoinSet::new());
        for index in 0..PODS.len() {
            let pod =
                cluster.wait("a pod runs", async || running_pod(cluster, index).await).await?;
            for port in PORTS {
                // The previous case's server may not have closed its socket yet.
                cluster
                    .wait("a server listens", async || serve(&mut servers, pod.pid, port))
                    .await?;
            }
            pods.push(pod);
        }
        let namespace_labels = [json!({}), json!({})];
        let mut world = Self { pods, namespace_labels, policies: Vec::new(), _servers: servers };
        world.enforce(cluster, Vec::new()).await?;
        Ok(world)
    }

    /// Replaces all policies, and waits until every probe agrees with the model.
    async fn enforce(&mut self, cluster: &TestCluster, policies: Vec<Value>) -> Result<()> {
        let client = cluster.client()?;
        for namespace in NAMESPACES {
            let options = ListOptions { namespace: namespace.to_owned(), ..ListOptions::default() };
            for old in client.list_as::<NetworkPolicy>(&options).await? {
                let name = old.metadata.name.unwrap_or_default();
                client
                    .delete(&kinds::NETWORK_POLICY, namespace, &name, &Default::default())
                    .await?;
            }
        }
        for policy in &policies {
            client.create(policy, &Default::default()).await?;
        }
        self.policies = policies;
        self.converge(cluster).await
    }

    async fn converge(&self, cluster: &TestCluster) -> Result<()> {
        cluster.wait("reachability matches the model", async || self.compare(cluster).await).await
    }

    /// Probes every port of every pod from every pod, directly and through its Service, and from
    /// the pod's own node.
    async fn compare(&self, cluster: &TestCluster) -> Result<()> {
        let mut probes = Vec::new();
        for (server, (_, node, _)) in self.pods.iter().zip(PODS) {
            if let Ok(pid) = agent_pid(cluster, node) {
                probes.push((node, pid, "TCP", SocketAddrV4::new(server.ip, 80), true));
            }
            for client in &self.pods {
                for (protocol, port) in PORTS {
                    let allowed = self.allows(client, server, (protocol, port));
                    let service = SocketAddrV4::new(server.cluster_ip, port + SERVICE_OFFSET);
                    for to in [SocketAddrV4::new(server.ip, port), service] {
                        probes.push((client.name.as_str(), client.pid, protocol, to, allowed));
                    }
                }
            }
        }
        let results = probes.iter().map(|&(_, pid, protocol, to, _)| reaches(pid, protocol, to));
        let results = try_join_all(results).await?;
        let wrong: Vec<String> = (probes.iter().zip(results))
            .filter(|(probe, reached)| probe.4 != *reached)
            .map(|((from, _, protocol, to, _), reached)| {
                format!("{from} to {to}/{protocol}: {reached}")
            })
            .collect();
        let pods: Vec<_> =
            self.pods.iter().map(|p| format!("{} {} {}", p.ip, p.cluster_ip, p.labels)).collect();
        ensure!(
            wrong.is_empty(),
            "unexpected results: {wrong:#?}\npods: {pods:#?}\nnamespaces: {}\npolicies: {}",
            json!(self.namespace_labels),
            json!(self.policies)
        );
        Ok(())
    }

    /// The model: the client's egress and the server's ingress must both allow a connection.
    fn allows(&self, client: &TestPod, server: &TestPod, port: (&str, u16)) -> bool {
        let side = |kind: &str, peers: &str, own: &TestPod, other: &TestPod| {
            let specs = (self.policies.iter())
                .filter(|policy| policy["metadata"]["namespace"] == NAMESPACES[own.namespace])
                .map(|policy| &policy["spec"])
                .filter(|spec| matches_selector(&spec["podSelector"], &own.labels))
                .filter(|spec| match list(&spec["policyTypes"]) {
                    [] => kind == "Ingress" || !list(&spec["egress"]).is_empty(),
                    types => types.contains(&json!(kind)),
                });
            let specs: Vec<&Value> = specs.collect();
            let mut rules = specs.iter().flat_map(|spec| list(&spec[kind.to_lowercase()]));
            specs.is_empty()
                || rules.any(|rule| {
                    let (peers, ports) = (list(&rule[peers]), list(&rule["ports"]));
                    (peers.is_empty() || peers.iter().any(|peer| self.is_peer(peer, own, other)))
                        && (ports.is_empty() || ports.iter().any(|p| matches_port(p, server, port)))
                })
        };
        client.ip == server.ip
            || (side("Egress", "to", client, server) && side("Ingress", "from", server, client))
    }

    fn is_peer(&self, peer: &Value, own: &TestPod, other: &TestPod) -> bool {
        if let Some(block) = peer.get("ipBlock") {
            let contains = |cidr: &Value| {
                let net = cidr.as_str().and_then(|cidr| cidr.parse::<Ipv4Net>().ok());
                net.is_some_and(|net| net.contains(other.ip))
            };
            return contains(&block["cidr"]) && !list(&block["except"]).iter().any(contains);
        }
        let namespace = match peer.get("namespaceSelector") {
            Some(selector) => matches_selector(selector, &self.namespace_labels[other.namespace]),
            None => own.namespace == other.namespace,
        };
        namespace && matches_selector(&peer["podSelector"], &other.labels)
    }

    /// Gives a pod or a namespace a random `color` label.
    async fn relabel(
        &mut self,
        cluster: &TestCluster,
        rng: &mut StdRng,
        index: usize,
    ) -> Result<()> {
        let color = random_color(rng);
        let (kind, namespace, name, labels) = match self.pods.get_mut(index) {
            Some(pod) => ("pod", NAMESPACES[pod.namespace], pod.name.as_str(), &mut pod.labels),
            None => {
                let index = index - PODS.len();
                ("namespace", "default", NAMESPACES[index], &mut self.namespace_labels[index])
            }
        };
        labels["color"] = json!(color);
        let label = format!("color={color}");
        cluster.ok(&["label", kind, name, "-n", namespace, "--overwrite", &label]).await?;
        Ok(())
    }

    fn random_peer(&self, rng: &mut StdRng) -> Value {
        let [a, b] = [(); 2].map(|()| self.pods[rng.random_range(0..PODS.len())].ip);
        let (node, pod) = (Ipv4Net::new(a, 24).to_string(), format!("{b}/32"));
        match rng.random_range(0..6) {
            0 | 1 => json!({"podSelector": random_selector(rng)}),
            2 => json!({"namespaceSelector": random_selector(rng)}),
            3 => {
                json!({"namespaceSelector": random_selector(rng), "podSelector": random_selector(rng)})
            }
            4 => json!({"ipBlock": {"cidr": node, "except": [format!("{a}/32")]}}),
            _ => json!({"ipBlock": {"cidr": "0.0.0.0/0", "except": [node, pod]}}),
        }
    }

    fn random_policy(&self, rng: &mut StdRng) -> Value {
        let types =
            [json!([]), json!(["Ingress"]), json!(["Egress"]), json!(["Ingress", "Egress"])];
        let mut spec = json!({"podSelector": random_selector(rng), "policyTypes": types[rng.random_range(0..4)]});
        for (direction, field) in [("ingress", "from"), ("egress", "to")] {
            spec[direction] = up_to_two(rng, |rng| {
                let mut rule = json!({"ports": up_to_two(rng, random_port)});
                rule[field] = up_to_two(rng, |rng| self.random_peer(rng));
                rule
            });
        }
        policy(NAMESPACES[rng.random_range(0..2)], spec)
    }
}

fn up_to_two(rng: &mut StdRng, item: impl Fn(&mut StdRng) -> Value) -> Value {
    let count: usize = rng.random_range(0..=2);
    (0..count).map(|_| item(rng)).collect()
}

fn random_color(rng: &mut StdRng) -> &'static str {
    if rng.random() { "black" } else { "white" }
}

fn random_selector(rng: &mut StdRng) -> Value {
    let color = random_color(rng);
    match rng.random_range(0..3) {
        0 => json!({}),
        1 => json!({"matchLabels": {"color": color}}),
        _ => {
            json!({"matchExpressions": [{"key": "color", "operator": "NotIn", "values": [color]}]})
        }
    }
}

fn random_port(rng: &mut StdRng) -> Value {
    let protocols = ["TCP", "TCP", "UDP", "SCTP"];
    let (protocol, port) = (protocols[rng.random_range(0..4)], rng.random_range(79..=81_u16));
    match rng.random_range(0..5) {
        0 => json!({"port": "web"}),
        1 => json!({"protocol": protocol, "port": "web"}),
        2 => json!({"protocol": protocol}),
        3 => json!({"protocol": protocol, "port": port, "endPort": port + 1}),
        _ => json!({"protocol": protocol, "port": port}),
    }
}

/// `QUORATE_SEED` repeats a run.
async fn reachability_matches_a_model_for_random_policies(cluster: &TestCluster) -> Result<()> {
    let seed: u64 =
        std::env::var("QUORATE_SEED").map_or_else(|_| Ok(rand::random()), |s| s.parse::<u64>())?;
    println!("QUORATE_SEED={seed}");
    let mut rng = StdRng::seed_from_u64(seed);
    let mut world = World::new(cluster).await?;
    let labelled = PODS.len() + NAMESPACES.len();
    for index in 0..labelled {
        world.relabel(cluster, &mut rng, index).await?;
    }
    for round in 0..ROUNDS {
        let context = || format!("round {round} of QUORATE_SEED={seed}");
        let count: usize = rng.random_range(1..=4);
        let policies = (0..count).map(|_| world.random_policy(&mut rng)).collect();
        world.enforce(cluster, policies).await.with_context(context)?;
        let index = rng.random_range(0..labelled);
        world.relabel(cluster, &mut rng, index).await?;
        world.converge(cluster).await.with_context(context)?;
    }
    Ok(())
}

async fn dns_is_allowed_by_the_usual_rules(cluster: &TestCluster) -> Result<()> {
    let mut world = World::new(cluster).await?;
    let kube_dns = json!({
        "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": "kube-system"}},
        "podSelector": {"matchLabels": {"k8s-app": "kube-dns"}},
    });
    let port = json!([{"protocol": "UDP", "port": 53}]);
    let lookup = "exec p0 -n red -- busybox timeout 1 nslookup -type=a p1.red.svc.cluster.local.";
    let (lookup, answer) =
        (lookup.split(' ').collect::<Vec<_>>(), world.pods[1].cluster_ip.to_string());
    for (egress, allowed) in [
        (json!([{"to": [kube_dns], "ports": port}]), true),
        (json!([{"to": [{"podSelector": {}}]}]), false),
        (json!([{"ports": port}]), true),
    ] {
        let spec = json!({"podSelector": {}, "policyTypes": ["Egress"], "egress": egress});
        world.enforce(cluster, vec![policy("red", spec)]).await?;
        let check = async || {
            let output = cluster.quorate(&lookup).await?.ok().unwrap_or_default();
            ensure!(output.contains(&answer) == allowed, "{egress}: {output}");
            Ok(())
        };
        cluster.wait("DNS follows the policy", check).await?;
    }
    Ok(())
}

async fn a_new_pod_waits_for_its_rules_and_is_isolated_from_its_first_instruction(
    cluster: &TestCluster,
) -> Result<()> {
    let mut world = World::new(cluster).await?;
    let spec = json!({"podSelector": {"matchLabels": {"pod": "new"}}, "policyTypes": ["Egress"]});
    world.enforce(cluster, vec![policy("red", spec)]).await?;
    // While another process owns a table of that name, the agent cannot create it.
    let guard = cluster.on_host("n1", "nft list tables inet | grep _guard").await?;
    let table = guard.trim().replace("_guard", "_policy");
    let mut nft = cluster.host("n1")?.command("nft");
    let mut owner =
        nft.arg("-i").stdin(Stdio::piped()).stdout(Stdio::null()).kill_on_drop(true).spawn()?;
    let mut commands = owner.stdin.take().context("no stdin")?;
    commands.write_all(format!("add {table} {{ flags owner; }}\n").as_bytes()).await?;
    let owned = format!("nft list {table} | grep owner");
    cluster.wait("the table is taken", async || cluster.on_host("n1", &owned).await).await?;

    let script = format!("nc -w 2 {} 80 </dev/null && echo open || echo blocked", world.pods[0].ip);
    let expect = async |command: &str, part: &str| {
        cluster.wait_prints(&Vec::from_iter(command.split(' ')), &[part]).await
    };
    for name in ["new", "unselected"] {
        cluster.apply(&pod_manifest(name, "red", "n1", &script).to_string()).await?;
    }
    expect("get pod new -n red -o json", "NetworkPolicyNotEnforced").await?;
    expect("get node n1 -o json", "CannotEnforce").await?;
    expect("logs unselected -n red", "open").await?;
    owner.kill().await?;
    expect("logs new -n red", "blocked").await
}

/// A VXLAN-GPE packet that carries a UDP datagram of one byte.
fn encapsulated(from: Ipv4Addr, to: SocketAddrV4, payload: u8) -> Vec<u8> {
    let mut ip =
        [[0x45, 0, 0, 29], [0; 4], [64, 17, 0, 0], from.octets(), to.ip().octets()].concat();
    let sum: u32 = ip.chunks(2).map(|word| u32::from(word[0]) * 256 + u32::from(word[1])).sum();
    let checksum = (0xffff - sum % 0xffff).to_be_bytes();
    ip[10..12].copy_from_slice(&checksum[2..]);
    let [high, low] = to.port().to_be_bytes();
    [vec![0x0c, 0, 0, 1, 0, 0, 0, 0], ip, vec![high, low, high, low, 0, 9, 0, 0, payload]].concat()
}

async fn the_tunnel_accepts_packets_from_nodes_only(cluster: &TestCluster) -> Result<()> {
    let world = World::new(cluster).await?;
    let (target, neighbor, remote) = (&world.pods[0], &world.pods[1], &world.pods[2]);
    let (receiver, inner) = (udp_socket(target.pid, 9000)?, SocketAddrV4::new(target.ip, 9000));
    let tunnel = SocketAddrV4::new(cluster.host("n1")?.address(), 7201);
    let senders = [std::process::id(), neighbor.pid, remote.pid, agent_pid(cluster, "n2")?];
    for (payload, pid) in (0..).zip(senders) {
        udp_socket(pid, 0)?.send_to(&encapsulated(remote.ip, inner, payload), tunnel).await?;
    }
    let (mut arrived, mut buffer) = (Vec::new(), [0_u8]);
    while let Ok(received) = timeout(PROBE_TIMEOUT * 3, receiver.recv_from(&mut buffer)).await {
        received?;
        arrived.push(buffer[0]);
    }
    ensure!(arrived == [3], "of an outsider, two pods and a node, these got through: {arrived:?}");
    Ok(())
}

async fn enforcement_survives_a_flush_and_a_restart_of_the_agent(
    cluster: &TestCluster,
) -> Result<()> {
    let mut world = World::new(cluster).await?;
    let spec = json!({"podSelector": {}, "ingress": [{"from": [{"podSelector": {}}]}]});
    world.enforce(cluster, vec![policy("red", spec)]).await?;
    cluster.on_host("n1", "nft flush $(nft list tables inet | grep _policy)").await?;
    world.converge(cluster).await.context("after a flush")?;

    let (client, server) = (world.pods[3].pid, SocketAddrV4::new(world.pods[0].ip, 80));
    let breach = async {
        while !timeout(PROBE_TIMEOUT / 20, reaches(client, "TCP", server))
            .await
            .unwrap_or(Ok(false))?
        {}
        Err(anyhow::anyhow!("a forbidden connection was accepted"))
    };
    let restart = async {
        // The master too, so that nobody evicts the pods.
        for name in ["m1", "n1"] {
            cluster.kill(name).await?;
        }
        world.converge(cluster).await.context("without the agent")?;
        cluster.start_again("n1")?;
        world.converge(cluster).await.context("without the master")?;
        cluster.start_again("m1")?;
        cluster.wait_ready().await?;
        world.converge(cluster).await.context("after the restart")
    };
    tokio::select! {
        result = breach => result,
        result = Box::pin(restart) => result,
    }
}
