//! Load balancer planner: decides each Service's addresses and the node that announces them. No I/O.
//!
//! Pool changes never take an address from a Service. It keeps the address until its
//! `spec.loadBalancerIP` names another available one.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::net::Ipv4Addr;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Node, Service, ServiceSpec};
use quorate_objects::load_balancer::{
    AddressCommand, EXCLUDED, announcer, condition, floating_address,
};
use quorate_objects::node;
use quorate_objects::node_features::{Feature, supports};

use super::pool::{NAME, NAMESPACE, Pool, quoted};
use super::status::{Addresses, DRAINING, NO_NODES, Outcome, Problem, READY, ingress, managed};

pub const HOLLOW: &str = "quorate.dev/hollow";

pub struct Inputs<'a> {
    /// The parsed pool; `None` if its ConfigMap does not exist.
    pub pool: Option<&'a Result<Pool, String>>,
    /// All Services, of any type.
    pub services: &'a [Arc<Service>],
    pub nodes: &'a [Arc<Node>],
    /// The addresses of nodes and masters, and the API address.
    pub machines: &'a BTreeSet<Ipv4Addr>,
    /// Addresses in writes that the cache does not show yet, each with its Service's UID.
    pub in_flight: &'a HashMap<Ipv4Addr, String>,
    /// The names of the nodes that have a Service's endpoints.
    pub endpoint_nodes: &'a dyn Fn(&Service) -> BTreeSet<String>,
}

/// A Service and its outcome, which is `None` if this controller no longer manages it.
pub type Decision = (Arc<Service>, Option<Outcome>);

/// Computes an outcome for every Service that this controller manages or used to manage.
pub fn plan(inputs: &Inputs<'_>) -> Vec<Decision> {
    let mut ours: Vec<&Arc<Service>> = inputs.services.iter().collect();
    ours.retain(|service| managed(service).is_some() || condition(service, READY).is_some());
    ours.sort_by_key(|service| {
        let meta = &service.metadata;
        (!is_on_nodes(service), meta.creation_timestamp.clone(), meta.uid.clone())
    });
    let mut planner = Planner::new(inputs);
    let mut decisions = Vec::new();
    for service in ours {
        let outcome = managed(service).map(|spec| planner.decide(service, spec));
        decisions.push((Arc::clone(service), outcome));
    }
    decisions
}

/// Whether the plan can depend on this Service.
pub fn affects_plan(service: &Service) -> bool {
    let external = service.spec.as_ref().and_then(|spec| spec.external_ips.as_ref());
    managed(service).is_some()
        || condition(service, READY).is_some()
        || announcer(service).is_some()
        || !ingress(service).is_empty()
        || external.is_some()
        || quorate_objects::api_address::is_service(service)
}

/// Whether a Service is served only by nodes that have one of its endpoints.
pub fn is_local(spec: &ServiceSpec) -> bool {
    spec.external_traffic_policy.as_deref() == Some("Local")
}

/// Whether a Service is exposed on the nodes' own addresses instead of a floating address.
fn is_on_nodes(service: &Service) -> bool {
    let waits_for_nodes = condition(service, READY).is_some_and(|ready| ready.reason == NO_NODES);
    floating_address(service).is_none() && (waits_for_nodes || !ingress(service).is_empty())
}

fn uid(service: &Service) -> &str {
    service.metadata.uid.as_deref().unwrap_or_default()
}

fn requested(spec: &ServiceSpec) -> Option<&str> {
    spec.load_balancer_ip.as_deref().filter(|text| !text.is_empty())
}

fn name(node: &Node) -> &str {
    node.metadata.name.as_deref().unwrap_or_default()
}

pub fn has_label(node: &Node, label: &str) -> bool {
    node.metadata.labels.as_ref().is_some_and(|labels| labels.contains_key(label))
}

/// Whether a node's own address stays published. A node that is shutting down, or whose runtime does
/// not respond, still forwards to pods, and would close the port if it were removed.
fn forwards(this: &Node) -> bool {
    let reason = node::condition(this, node::READY).and_then(|ready| ready.reason.as_deref());
    let lacks_only_runtime = reason == Some(node::RUNTIME_NOT_READY)
        && !quorate_objects::pod_network::reports_isolation(this);
    can_serve(this) || is_draining(this) || lacks_only_runtime
}

fn can_serve(this: &Node) -> bool {
    node::is_ready(this) && !quorate_objects::pod_network::is_avoided(this)
}

fn runs_commands(this: &Node) -> bool {
    supports(this, Feature::AddressCommands)
}

/// Whether a node is shutting down, and still reachable.
fn is_draining(this: &Node) -> bool {
    node::condition(this, node::READY).is_some_and(|c| c.reason.as_deref() == Some(node::SHUTDOWN))
}

struct Planner<'a> {
    inputs: &'a Inputs<'a>,
    /// The UIDs of the Services that use each address. An address that this plan releases is not
    /// free yet, because that write may fail.
    users: HashMap<Ipv4Addr, BTreeSet<&'a str>>,
    /// Floating addresses already kept by a Service in this plan. If two Services have the same
    /// one, the older wins.
    kept: HashSet<Ipv4Addr>,
    /// Addresses requested by a `loadBalancerIP`, which are never assigned automatically.
    requested: HashSet<Ipv4Addr>,
    /// Pool addresses not yet considered for allocation.
    unvisited: Box<dyn Iterator<Item = Ipv4Addr> + 'a>,
    /// The number of addresses that each node announces.
    load: HashMap<&'a str, usize>,
    /// The owner of each port and protocol on the nodes' addresses.
    ports: HashMap<(i32, &'a str), String>,
    /// The number of ready nodes that can run an address command.
    claimants: usize,
}

impl<'a> Planner<'a> {
    fn new(inputs: &'a Inputs<'a>) -> Self {
        let pool = inputs.pool.and_then(|pool| pool.as_ref().ok());
        let mut planner = Self {
            inputs,
            users: HashMap::new(),
            kept: HashSet::new(),
            requested: HashSet::new(),
            unvisited: Box::new(pool.into_iter().flat_map(|pool| pool.addresses())),
            load: HashMap::new(),
            ports: quorate_objects::load_balancer::RESERVED_PORTS
                .into_iter()
                .map(|(port, protocol)| ((i32::from(port), protocol), "Quorate itself".to_owned()))
                .collect(),
            claimants: inputs
                .nodes
                .iter()
                .filter(|this| node::is_ready(this) && runs_commands(this))
                .count(),
        };
        for (ip, user) in inputs.in_flight {
            planner.users.entry(*ip).or_default().insert(user.as_str());
        }
        for service in inputs.services {
            let published = ingress(service).iter().filter_map(|entry| entry.ip.as_ref());
            let external = service.spec.iter().flat_map(|spec| spec.external_ips.iter().flatten());
            for ip in published.chain(external).filter_map(|ip| ip.parse::<Ipv4Addr>().ok()) {
                planner.users.entry(ip).or_default().insert(uid(service));
            }
            let wanted = managed(service).and_then(requested);
            planner.requested.extend(wanted.and_then(|text| text.parse::<Ipv4Addr>().ok()));
            if let Some(node) = announcer(service) {
                *planner.load.entry(node).or_default() += 1;
            }
        }
        planner
    }

    fn decide(&mut self, service: &'a Service, spec: &'a ServiceSpec) -> Outcome {
        // Give up a floating address if a machine has joined with it as its own IP.
        let held = floating_address(service)
            .filter(|ip| !self.inputs.machines.contains(ip) && self.kept.insert(*ip));
        let (ip, problem) = match self.choose_address(service, spec, held) {
            Ok(ip) => (ip, None),
            Err(problem) => (held, Some(problem)),
        };
        if let Some(ip) = ip {
            self.users.entry(ip).or_default().insert(uid(service));
            let command = self.command(service, ip);
            let (node, unserved) = self.choose_announcer(service, spec, command.is_some());
            let command =
                command.map(|it| it.message(node.as_deref().unwrap_or_default(), self.claimants));
            let draining = self.draining(service, node.as_deref());
            return Outcome {
                addresses: Addresses::Floating { ip, node, draining, command },
                problem: unserved.or(problem),
            };
        }
        if problem.is_some() && !is_on_nodes(service) {
            return Outcome { addresses: Addresses::Pending, problem };
        }
        if let Err(conflict) = self.claim_ports(service, spec) {
            return Outcome { addresses: Addresses::Pending, problem: Some(conflict) };
        }
        let ips = self
            .serving_nodes(service, spec, forwards)
            .into_iter()
            .filter_map(|this| node::address(this, "InternalIP"));
        let ips: BTreeSet<String> = ips.map(str::to_owned).collect();
        let unserved =
            ips.is_empty().then(|| Problem::new(NO_NODES, "no ready node can serve the Service"));
        let addresses = Addresses::Nodes { ips, has_pool: self.inputs.pool.is_some() };
        Outcome { addresses, problem: unserved.or(problem) }
    }

    /// The command that claims `ip`. An address that no valid pool contains keeps the one it had.
    fn command(&self, service: &Service, ip: Ipv4Addr) -> Option<AddressCommand> {
        match self.inputs.pool {
            Some(Ok(pool)) if pool.contains(ip) => pool.command.clone(),
            _ => AddressCommand::of(service),
        }
    }

    /// The floating address that a Service should have, or `None` to use the nodes' addresses.
    fn choose_address(
        &mut self,
        service: &Service,
        spec: &ServiceSpec,
        held: Option<Ipv4Addr>,
    ) -> Result<Option<Ipv4Addr>, Problem> {
        let pool = match self.inputs.pool {
            Some(Err(error)) => return Err(Problem::new("InvalidPool", error.as_str())),
            Some(Ok(pool)) => Some(pool),
            None => None,
        };
        let in_pool = |ip: &Ipv4Addr| pool.is_some_and(|pool| pool.contains(*ip));
        let is_free = |ip: &Ipv4Addr| {
            self.users.get(ip).is_none_or(|users| users.iter().all(|user| *user == uid(service)))
        };
        if let Some(text) = requested(spec) {
            let why = match text.parse::<Ipv4Addr>().ok().filter(in_pool) {
                Some(ip) if held == Some(ip) || is_free(&ip) => return Ok(Some(ip)),
                Some(_) => "is used by another Service".to_owned(),
                None if pool.is_some() => format!("is not in the pool {NAMESPACE}/{NAME}"),
                None => format!("needs a pool, and there is no ConfigMap {NAMESPACE}/{NAME}"),
            };
            let message =
                format!("spec.loadBalancerIP {} {why}; change or remove the field", quoted(text));
            return Err(Problem::new("AddressUnavailable", message));
        }
        if let Some(ip) = held {
            if in_pool(&ip) {
                return Ok(held);
            }
            let message = format!(
                "{ip} is still served, but is no longer in the pool {NAMESPACE}/{NAME}; to release \
                 it, set spec.loadBalancerIP or recreate the Service"
            );
            return Err(Problem::new("AddressOutsidePool", message));
        }
        if pool.is_none() || is_on_nodes(service) {
            return Ok(None);
        }
        let earlier =
            self.inputs.in_flight.iter().filter(|(_, user)| user.as_str() == uid(service));
        let earlier = earlier.map(|(ip, _)| *ip).find(|ip| in_pool(ip) && is_free(ip));
        let Self { unvisited, users, requested: named, .. } = self;
        let free =
            earlier.or_else(|| unvisited.find(|ip| !users.contains_key(ip) && !named.contains(ip)));
        free.map(Some).ok_or_else(|| {
            let message =
                format!("the pool has no free address; add some to ConfigMap {NAMESPACE}/{NAME}");
            Problem::new("PoolExhausted", message)
        })
    }

    /// The `usable` nodes that may receive a Service's traffic.
    fn serving_nodes(
        &self,
        service: &Service,
        spec: &ServiceSpec,
        usable: fn(&Node) -> bool,
    ) -> Vec<&'a Node> {
        let with_endpoints = is_local(spec).then(|| (self.inputs.endpoint_nodes)(service));
        let nodes: &'a [Arc<Node>] = self.inputs.nodes;
        let serving = nodes.iter().map(|this| &**this).filter(|this| {
            usable(this)
                && !has_label(this, EXCLUDED)
                && with_endpoints.as_ref().is_none_or(|names| names.contains(name(this)))
        });
        serving.collect()
    }

    /// Chooses the node that announces the address. A move breaks open connections, so the current
    /// node stays as long as it is eligible.
    fn choose_announcer(
        &mut self,
        service: &Service,
        spec: &ServiceSpec,
        has_command: bool,
    ) -> (Option<String>, Option<Problem>) {
        let is_able = |this: &Node| {
            supports(this, Feature::FloatingAddresses)
                && !has_label(this, HOLLOW)
                && !has_label(this, EXCLUDED)
        };
        let mut serving = self.serving_nodes(service, spec, can_serve);
        serving.retain(|this| is_able(this));
        let could_announce = !serving.is_empty();
        serving.retain(|this| !has_command || runs_commands(this));
        let candidates: Vec<&'a str> = serving.into_iter().map(name).collect();
        let present = announcer(service);
        if present.is_some_and(|present| candidates.contains(&present)) {
            return (present.map(str::to_owned), None);
        }
        let load = |node: &str| self.load.get(node).copied().unwrap_or_default();
        if let Some(chosen) = candidates.into_iter().min_by_key(|node| (load(node), *node)) {
            *self.load.entry(chosen).or_default() += 1;
            return (Some(chosen.to_owned()), None);
        }
        // If no node is ready, the masters may be the ones partitioned, so keep the current
        // announcer.
        let stays =
            self.inputs.nodes.iter().any(|this| Some(name(this)) == present && is_able(this));
        let message = "no ready node can announce the address; that takes an up-to-date agent that runs \
                       as root on a LAN address and, with externalTrafficPolicy Local, an endpoint";
        let problem = if could_announce {
            let message = "no eligible node can run the pool's command; install it in \
                           /etc/quorate/address-commands, and upgrade agents of 0.4";
            Problem::new("CommandMissing", message)
        } else {
            Problem::new(NO_NODES, message)
        };
        (present.filter(|_| stays).map(str::to_owned), Some(problem))
    }

    /// The IP of the previous announcer, while that node is shutting down and draining its
    /// connections.
    fn draining(&self, service: &Service, next: Option<&str>) -> Option<String> {
        let recorded = condition(service, DRAINING).map(|draining| draining.message.as_str());
        let others = self.inputs.nodes.iter().filter(|this| Some(name(this)) != next);
        others.filter(|this| is_draining(this)).find_map(|this| {
            let address = node::address(this, "InternalIP")?;
            let previous = announcer(service) == Some(name(this)) || recorded == Some(address);
            previous.then(|| address.to_owned())
        })
    }

    /// Services on the nodes' addresses cannot share a port.
    fn claim_ports(&mut self, service: &Service, spec: &'a ServiceSpec) -> Result<(), Problem> {
        let ports = spec.ports.iter().flatten();
        let ports: Vec<(i32, &'a str)> =
            ports.map(|p| (p.port, p.protocol.as_deref().unwrap_or("TCP"))).collect();
        if let Some(((port, protocol), owner)) =
            ports.iter().find_map(|port| self.ports.get_key_value(port))
        {
            let message = format!(
                "port {port}/{protocol} of the nodes is used by {owner}; choose another port"
            );
            return Err(Problem::new("PortConflict", message));
        }
        let namespace = service.metadata.namespace.as_deref().unwrap_or_default();
        let name = service.metadata.name.as_deref().unwrap_or_default();
        self.ports
            .extend(ports.into_iter().map(|port| (port, format!("Service {namespace}/{name}"))));
        Ok(())
    }
}

#[cfg(test)]
#[path = "plan_test.rs"]
mod tests;
