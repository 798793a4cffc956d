//! Network manager: starts the parts of the node's network, sends them updated assignments, and
//! collects their problems for the node's conditions.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddrV4};
use std::path::Path;
use std::sync::Arc;

use futures::FutureExt as _;
use futures::stream::{FuturesUnordered, StreamExt as _};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use super::bridge::{self, NetworkState};
use super::dns::ClusterDns;
use super::floating::{Assigned, Floating};
use super::health_check::{self, Checks, HealthChecks};
use super::overlay::Overlay;
use super::policy::PolicyEnforcer;
use super::proxy::Proxy;
use super::services::table::{self, LocalNode, Plan};
use super::services::{Services, table_name};
use crate::AgentOptions;
use crate::assignments::{Change, NodeRoutes, SharedAssignments};
use crate::metrics::AgentMetrics;
use crate::node::NodeProblems;
use crate::pods::outbox::Outbox;
use crate::runtime::Runtime;

/// What the network is built from.
#[derive(Clone, Copy)]
pub struct NetworkInputs<'a> {
    pub options: &'a AgentOptions,
    pub cluster: &'a str,
    pub data_dir: Option<&'a Path>,
    pub runtime: &'a Arc<dyn Runtime>,
    pub assignments: &'a SharedAssignments,
    pub metrics: &'a Arc<AgentMetrics>,
    pub outbox: &'a Arc<Outbox>,
}

/// The node's network. On a hollow node nothing is started and no error is ever reported.
pub struct NetworkManager {
    node: String,
    address: IpAddr,
    /// The masters that the agent has sessions with.
    masters: BTreeSet<SocketAddrV4>,
    /// The masters that it was started with.
    configured_masters: Vec<SocketAddrV4>,
    cidr: watch::Sender<Option<String>>,
    table: watch::Sender<Option<Plan>>,
    routes: watch::Sender<NodeRoutes>,
    floating: watch::Sender<Option<Assigned>>,
    health_checks: watch::Sender<Checks>,
    dns: ClusterDns,
    pub policy: Arc<PolicyEnforcer>,
    /// Do pods have a network?
    pub state: watch::Receiver<NetworkState>,
    pub problems: NetworkProblems,
}

/// What the parts of the network currently fail to do.
#[derive(Clone)]
pub struct NetworkProblems {
    addresses: Vec<watch::Receiver<Vec<String>>>,
    dns: watch::Receiver<Option<String>>,
    overlay: watch::Receiver<Option<String>>,
    policy: watch::Receiver<Option<String>>,
}

impl NetworkProblems {
    /// Waits until any part's problems change. Parts that do not run never do.
    pub async fn changed(&mut self) {
        let lists = self.addresses.iter_mut().map(|part| part.changed().boxed());
        let others = [&mut self.dns, &mut self.overlay, &mut self.policy];
        let mut all: FuturesUnordered<_> =
            lists.chain(others.map(|part| part.changed().boxed())).collect();
        while let Some(changed) = all.next().await {
            if changed.is_ok() {
                return;
            }
        }
        std::future::pending().await
    }

    pub fn copy_to(&self, node: &mut NodeProblems) {
        let addresses = self.addresses.iter().flat_map(|part| part.borrow().clone());
        let others =
            [&self.overlay, &self.dns].into_iter().filter_map(|part| part.borrow().clone());
        node.services = addresses.chain(others).collect();
        node.policy.clone_from(&self.policy.borrow());
    }
}

impl NetworkManager {
    /// Starts all parts, if the network is `enabled`. Those that serve Services end with `serving`,
    /// the others with `cancel`. The caller awaits the returned task, which removes the proxy's routes.
    pub fn start(
        enabled: bool,
        inputs: NetworkInputs<'_>,
        cancel: &CancellationToken,
        serving: CancellationToken,
    ) -> (Self, Option<JoinHandle<()>>) {
        let NetworkInputs { options, cluster, data_dir, runtime, assignments, .. } = inputs;
        let waiting = || NetworkState::NotReady("the node has no pod CIDR yet".into());
        let (ready, state) = watch::channel(if enabled { waiting() } else { NetworkState::Ready });
        let dns = ClusterDns::start(options, data_dir, cluster, assignments, &state, cancel);
        let policy = Arc::new(PolicyEnforcer::default());
        let (unreached, overlay) = watch::channel(None);
        let mut manager = Self {
            node: options.node_name.clone(),
            address: options.node_address,
            masters: BTreeSet::new(),
            configured_masters: options
                .masters
                .iter()
                .filter_map(|url| socket_address(url))
                .collect(),
            cidr: watch::Sender::default(),
            table: watch::Sender::default(),
            routes: watch::Sender::default(),
            floating: watch::Sender::default(),
            health_checks: watch::Sender::default(),
            problems: NetworkProblems {
                addresses: Vec::new(),
                dns: dns.problem.clone(),
                overlay,
                policy: policy.problem(),
            },
            dns,
            policy,
            state,
        };
        if !enabled {
            return (manager, None);
        }
        bridge::maintain(Arc::clone(runtime), manager.cidr.subscribe(), ready, cancel.clone());
        manager.policy.start(inputs, cancel);
        let overlay = Overlay {
            own: manager.address,
            range: manager.cidr.subscribe(),
            network: manager.state.clone(),
            routes: manager.routes.subscribe(),
            problem: unreached,
        };
        // Task "overlay": what fails is reported and retried.
        tokio::spawn(overlay.run(cancel.clone()));
        let proxy = manager.serve(inputs, serving);
        (manager, Some(proxy))
    }

    /// Spawns the tasks that serve Services' addresses. Each reports and retries what fails.
    fn serve(&mut self, inputs: NetworkInputs<'_>, cancel: CancellationToken) -> JoinHandle<()> {
        let NetworkInputs { cluster, metrics, outbox, .. } = inputs;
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
            pod_cidr: self.cidr.subscribe(),
            table: self.table.subscribe(),
            proxy_table,
            proxy_problems,
            problems: problems(),
            metrics: Arc::clone(metrics),
            outbox: Arc::clone(outbox),
        };
        tokio::spawn(services.run(cancel.clone()));
        let assigned = self.floating.subscribe();
        let table_name = table_name(cluster, &self.node);
        let floating = Floating { node_address, table_name, assigned, problems: problems() };
        tokio::spawn(floating.run(cancel.clone()));
        let checks = self.health_checks.subscribe();
        let checks = HealthChecks { node_address, checks, problems: problems() };
        tokio::spawn(checks.run(cancel.clone()));
        tokio::spawn(Proxy::new(cluster, listeners, unbound).run(cancel))
    }

    /// Notes the URLs of the masters that the agent has sessions with.
    pub fn set_masters<'a>(
        &mut self,
        urls: impl Iterator<Item = &'a str>,
        shared: &SharedAssignments,
    ) {
        let masters = urls.filter_map(socket_address).collect();
        if std::mem::replace(&mut self.masters, masters) != self.masters {
            self.update_services(shared);
        }
    }

    fn update_services(&self, shared: &SharedAssignments) {
        // A hollow node serves nothing.
        if self.table.is_closed() {
            return;
        }
        let (services, slices, routes, confirmed) = {
            let all = shared.read();
            (all.services(), all.slices(), all.routes(), all.is_confirmed())
        };
        let mut plan =
            table::build(&services, &slices, LocalNode { name: &self.node, address: self.address });
        let nodes =
            routes.into_values().map(|route| route.address).chain([self.address.to_string()]);
        let masters = Vec::from_iter(self.masters.iter().chain(&self.configured_masters).copied());
        plan.exempt_cluster_ports(&nodes.filter_map(|ip| ip.parse().ok()).collect(), &masters);
        table::prefer_connected_masters(&mut plan.table, &self.masters);
        self.table.send_replace(Some(plan));
        publish(&self.floating, Some(Assigned::new(&services, &self.node, confirmed)));
        publish(&self.health_checks, health_check::build(&services, &slices, &self.node));
    }

    /// Sends each component the part of a change that affects it.
    pub fn apply_change(&self, change: &Change, shared: &SharedAssignments) {
        if change.services || change.routes || change.confirmed {
            self.update_services(shared);
        }
        self.dns.apply_change(change);
        if change.pods || change.policies || change.node || change.routes || change.confirmed {
            self.policy.wake();
        }
        if change.routes {
            self.routes.send_replace(shared.read().routes());
        }
        if change.node {
            publish(&self.cidr, shared.read().pod_cidr());
        }
    }
}

fn socket_address(url: &str) -> Option<SocketAddrV4> {
    url.split_once("://")?.1.trim_end_matches('/').parse().ok()
}

/// Wakes the receivers only if the value is new.
fn publish<T: PartialEq>(sender: &watch::Sender<T>, value: T) {
    sender.send_if_modified(|old| std::mem::replace(old, value) != *old);
}
