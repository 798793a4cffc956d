//! Network manager: starts the node's network components, sends them updated assignments, and
//! collects their errors for the node's conditions.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddrV4};
use std::sync::Arc;

use futures::FutureExt as _;
use futures::stream::{FuturesUnordered, StreamExt as _};
use quorate_assignments::{Change, SharedAssignments};
use quorate_objects::pod_network::{self, Encryption};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use super::bridge::{self, NetworkState};
use super::check::{Api, Check};
use super::dns::ClusterDns;
use super::edge;
use super::floating::{Assigned, Floating, Provider};
use super::health_check::{self, Checks, HealthChecks};
use super::host::{Host, HostState};
use super::inputs::NetworkInputs;
use super::overlay::wireguard::{KEY_FILE, WireGuard};
use super::overlay::{Overlay, OverlayState, Settings};
use super::policy::PolicyEnforcer;
use super::proxy::Proxy;
use super::publish;
use super::reachability::{Nodes, Reachability, endpoints, witness};
use super::services::addresses::Selection;
use super::services::table::{self, LocalNode, Plan};
use super::services::{Services, table_name};
use crate::condition::Reported;

/// The node's network. On a hollow node nothing is started and no error is ever reported.
pub struct NetworkManager {
    node: String,
    cluster: String,
    address: IpAddr,
    /// The masters that the agent has sessions with.
    masters: BTreeSet<SocketAddrV4>,
    has_session: bool,
    /// The masters from the agent's startup options.
    configured_masters: Vec<SocketAddrV4>,
    cidr: watch::Sender<Option<String>>,
    table: watch::Sender<Option<Plan>>,
    overlay: watch::Sender<Settings>,
    api: watch::Sender<Option<Api>>,
    floating: watch::Sender<Option<Assigned>>,
    health_checks: watch::Sender<Checks>,
    has_leader: watch::Sender<bool>,
    /// The nodes whose endpoints are avoided. Call [`Self::refresh_endpoints`] when they change.
    pub unreachable: watch::Receiver<Nodes>,
    /// The probe results to send to the masters.
    pub probes: watch::Receiver<witness::Answers>,
    dns: ClusterDns,
    pub policy: Arc<PolicyEnforcer>,
    /// Readiness of the pod network.
    pub state: watch::Receiver<NetworkState>,
    pub host: watch::Receiver<HostState>,
    pub problems: NetworkProblems,
}

/// The current errors of the network components.
#[derive(Clone)]
pub struct NetworkProblems {
    addresses: Vec<watch::Receiver<Vec<String>>>,
    dns: watch::Receiver<Option<String>>,
    overlay: watch::Receiver<OverlayState>,
    check: watch::Receiver<Option<Reported>>,
    policy: watch::Receiver<Option<String>>,
}

pub struct NetworkStatus {
    /// Problems of Service addresses, the overlay and DNS.
    pub services: Vec<String>,
    /// Why NetworkPolicies are not enforced.
    pub policy: Option<String>,
    pub check: Option<Reported>,
    pub encryption: Option<Reported>,
    /// The node's WireGuard key.
    pub public_key: Option<String>,
}

impl NetworkProblems {
    pub fn status(&self) -> NetworkStatus {
        let addresses = self.addresses.iter().flat_map(|part| part.borrow().clone());
        let OverlayState { problem, encryption, public_key } = self.overlay.borrow().clone();
        let services = addresses.chain(problem).chain(self.dns.borrow().clone()).collect();
        let (policy, check) = (self.policy.borrow().clone(), self.check.borrow().clone());
        NetworkStatus { services, policy, check, encryption, public_key }
    }

    /// Waits until any component's errors change. Components that are not running are ignored.
    pub async fn changed(&mut self) {
        let lists = self.addresses.iter_mut().map(|part| part.changed().boxed());
        let texts = [&mut self.dns, &mut self.policy].map(|part| part.changed().boxed());
        let others = [self.overlay.changed().boxed(), self.check.changed().boxed()];
        let mut all: FuturesUnordered<_> = lists.chain(texts).chain(others).collect();
        while let Some(changed) = all.next().await {
            if changed.is_ok() {
                return;
            }
        }
        std::future::pending().await
    }
}

/// Channels on which the host repair, the overlay and the network check publish their results.
type Outputs =
    (watch::Sender<HostState>, watch::Sender<OverlayState>, watch::Sender<Option<Reported>>);

impl NetworkManager {
    /// Starts all components if the network is `enabled`. `serving` stops the components that serve
    /// Services, and `cancel` stops the rest. The caller must await the returned task, which
    /// removes the proxy's routes.
    pub fn start(
        enabled: bool,
        inputs: NetworkInputs<'_>,
        cancel: &CancellationToken,
        serving: CancellationToken,
    ) -> (Self, Option<JoinHandle<()>>) {
        let NetworkInputs { options, runtime, assignments, .. } = inputs;
        let waiting = || NetworkState::NotReady("the node has no pod CIDR yet".into());
        let (ready, state) = watch::channel(if enabled { waiting() } else { NetworkState::Ready });
        let (verdicts, unreachable) = watch::channel(Nodes::new());
        let (answers, probes) = watch::channel(witness::Answers::new());
        let dns = ClusterDns::start(inputs, &state, &unreachable, cancel);
        let policy = Arc::new(PolicyEnforcer::default());
        let (overlay_state, overlay) = watch::channel(OverlayState::default());
        let checking = Reported::unknown(pod_network::CHECKING, None);
        let (condition, check) = watch::channel(enabled.then_some(checking));
        let (host_state, host) = watch::channel(HostState::default());
        let mut manager = Self {
            node: options.node_name.clone(),
            cluster: inputs.cluster.to_owned(),
            address: options.node_address,
            masters: BTreeSet::new(),
            has_session: false,
            configured_masters: options
                .masters
                .iter()
                .filter_map(|url| socket_address(url))
                .collect(),
            cidr: watch::Sender::default(),
            table: watch::Sender::default(),
            overlay: watch::Sender::new(Settings::of(&assignments.read())),
            api: watch::Sender::default(),
            floating: watch::Sender::default(),
            health_checks: watch::Sender::default(),
            has_leader: watch::Sender::default(),
            unreachable,
            probes,
            problems: NetworkProblems {
                addresses: Vec::new(),
                dns: dns.problem.clone(),
                overlay,
                check,
                policy: policy.problem(),
            },
            dns,
            policy,
            state,
            host,
        };
        if !enabled {
            return (manager, None);
        }
        bridge::maintain(Arc::clone(runtime), manager.cidr.subscribe(), ready, cancel.clone());
        manager.policy.start(inputs, manager.host.clone(), cancel);
        manager.maintain(inputs, (host_state, overlay_state, condition), cancel);
        manager.probe_nodes(assignments, verdicts, cancel);
        let probing = witness::run(manager.address, manager.overlay.subscribe(), answers);
        tokio::spawn(cancel.clone().run_until_cancelled_owned(probing));
        let proxy = manager.serve(inputs, serving);
        (manager, Some(proxy))
    }

    /// Spawns the task that probes other nodes while there is no leader.
    fn probe_nodes(
        &mut self,
        assignments: &SharedAssignments,
        unreachable: watch::Sender<Nodes>,
        cancel: &CancellationToken,
    ) {
        let (problems, reported) = watch::channel(Vec::new());
        self.problems.addresses.push(reported);
        let reachability = Reachability {
            own: self.address,
            assignments: Arc::clone(assignments),
            has_leader: self.has_leader.subscribe(),
            unreachable,
            problems,
        };
        tokio::spawn(cancel.clone().run_until_cancelled_owned(reachability.run()));
    }

    /// Spawns the host repair, overlay and network check tasks. Each reports and retries its own
    /// failures.
    fn maintain(&self, inputs: NetworkInputs<'_>, outputs: Outputs, cancel: &CancellationToken) {
        let NetworkInputs { options, cluster, data_dir, runtime, assignments, .. } = inputs;
        let (host_state, overlay_state, condition) = outputs;
        let bridge = inputs.bridge();
        let (devices, tunnels) = watch::channel(Vec::new());
        let host = Host {
            address: options.local_address,
            fixed_mtu: options.mtu,
            bridge: bridge.clone(),
            runtime: Arc::clone(runtime),
            cidr: self.cidr.subscribe(),
            network: self.state.clone(),
            tunnels,
            state: host_state,
        };
        let key_file = data_dir.unwrap_or(&options.data_dir).join(KEY_FILE);
        let overlay = Overlay {
            own: self.address,
            local: options.local_address,
            wireguard: WireGuard::new(cluster, &self.node, key_file),
            range: self.cidr.subscribe(),
            network: self.state.clone(),
            host: self.host.clone(),
            settings: self.overlay.subscribe(),
            devices,
            state: overlay_state,
        };
        let check = Check {
            address: options.local_address,
            bridge,
            serves_dns: options.dns_program.is_some(),
            assignments: Arc::clone(assignments),
            network: self.state.clone(),
            host: self.host.clone(),
            api: self.api.subscribe(),
            has_leader: self.has_leader.subscribe(),
            condition,
        };
        for task in [host.run().boxed(), overlay.run().boxed(), check.run().boxed()] {
            tokio::spawn(cancel.clone().run_until_cancelled_owned(task));
        }
    }

    /// Spawns the tasks that serve Service addresses. Each reports and retries its own failures.
    fn serve(&mut self, inputs: NetworkInputs<'_>, cancel: CancellationToken) -> JoinHandle<()> {
        let NetworkInputs { options, cluster, metrics, events, .. } = inputs;
        let node_address = self.address;
        let mut problems = || {
            let (sender, receiver) = watch::channel(Vec::new());
            self.problems.addresses.push(receiver);
            sender
        };
        let (proxy_table, listeners) = watch::channel(Default::default());
        let (unbound, proxy_problems) = watch::channel(Vec::new());
        let services = Services {
            table_name: table_name(cluster, &self.node),
            node_address,
            selection: Selection {
                local: options.local_address,
                allowed: options.nodeport_addresses.clone(),
            },
            pod_cidr: self.cidr.subscribe(),
            table: self.table.subscribe(),
            avoided_masters: options.avoided_masters.clone(),
            proxy_table,
            proxy_problems,
            problems: problems(),
            metrics: Arc::clone(metrics),
            events: Arc::clone(events),
        };
        tokio::spawn(services.run(cancel.clone()));
        let assigned = self.floating.subscribe();
        let table_name = table_name(cluster, &self.node);
        let floating = Floating { node_address, table_name, assigned, problems: problems() };
        tokio::spawn(floating.run(cancel.clone()));
        let provider = Provider {
            cluster: cluster.to_owned(),
            assigned: self.floating.subscribe(),
            has_leader: self.has_leader.subscribe(),
            problems: problems(),
        };
        tokio::spawn(cancel.clone().run_until_cancelled_owned(provider.run()));
        let checks = self.health_checks.subscribe();
        let checks = HealthChecks { node_address, checks, problems: problems() };
        tokio::spawn(checks.run(cancel.clone()));
        if let Some(edge) = edge::Supervisor::new(inputs, self.table.subscribe()) {
            tokio::spawn(cancel.clone().run_until_cancelled_owned(edge.run(problems())));
        }
        tokio::spawn(Proxy::new(cluster, listeners, unbound).run(cancel))
    }

    /// Records the URLs of the masters that the agent has sessions with.
    pub fn set_masters<'a>(
        &mut self,
        urls: impl Iterator<Item = &'a str>,
        shared: &SharedAssignments,
    ) {
        let mut urls = urls.peekable();
        let has_session = urls.peek().is_some();
        let masters = urls.filter_map(socket_address).collect();
        if (has_session, &masters) != (self.has_session, &self.masters) {
            (self.has_session, self.masters) = (has_session, masters);
            self.update_services(shared);
        }
    }

    /// Records whether a leader keeps this node's assignments up to date.
    pub fn set_has_leader(&self, has_leader: bool) {
        publish(&self.has_leader, has_leader);
    }

    /// Recomputes the Service rules and the DNS records.
    pub fn refresh_endpoints(&self, shared: &SharedAssignments) {
        self.apply_change(&Change { services: true, ..Change::default() }, shared);
    }

    fn update_services(&self, shared: &SharedAssignments) {
        // Hollow nodes do not serve Services.
        if self.table.is_closed() {
            return;
        }
        let (services, slices, routes, confirmed) = {
            let all = shared.read();
            (all.services(), all.slices(), all.routes(), all.is_confirmed())
        };
        let slices = endpoints::avoid(&self.unreachable.borrow(), &services, slices);
        let mut plan =
            table::build(&services, &slices, LocalNode { name: &self.node, address: self.address });
        let nodes =
            routes.into_values().map(|route| route.address).chain([self.address.to_string()]);
        let masters = Vec::from_iter(self.masters.iter().chain(&self.configured_masters).copied());
        plan.exempt_cluster_ports(&nodes.filter_map(|ip| ip.parse().ok()).collect(), &masters);
        table::prefer_connected_masters(&mut plan.table, &self.masters);
        if self.overlay.borrow().encryption != Encryption::Off {
            plan.exempt_tunnel_port(pod_network::WIREGUARD_PORT);
        }
        let api = plan.api().filter(|(_, masters)| self.has_session && !masters.is_empty());
        let api = api.map(|(cluster_ip, masters)| Api {
            cluster_ip,
            masters: masters.iter().copied().collect(),
        });
        publish(&self.api, api);
        self.table.send_replace(Some(plan));
        let assigned = Assigned::new(&services, &self.node, &self.cluster, confirmed);
        publish(&self.floating, Some(assigned));
        publish(&self.health_checks, health_check::build(&services, &slices, &self.node));
    }

    /// Sends each component the part of a change that affects it.
    pub fn apply_change(&self, change: &Change, shared: &SharedAssignments) {
        let overlay = (change.routes || change.configs)
            && publish(&self.overlay, Settings::of(&shared.read()));
        if change.services || !change.endpoints.is_empty() || overlay || change.confirmed {
            self.update_services(shared);
        }
        self.dns.apply_change(change, &shared.read());
        if change.pods || change.policies || change.node || overlay || change.confirmed {
            self.policy.wake();
        }
        if change.node {
            publish(&self.cidr, shared.read().pod_cidr());
        }
    }
}

fn socket_address(url: &str) -> Option<SocketAddrV4> {
    url.split_once("://")?.1.trim_end_matches('/').parse().ok()
}
