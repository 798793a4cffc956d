//! Status of a load balancer: the planner's outcome, and the addresses and conditions that record it.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use k8s_openapi::api::core::v1::{LoadBalancerIngress, LoadBalancerStatus, Service, ServiceSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use quorate_objects::load_balancer::{ADDRESS_COMMAND, ANNOUNCED, condition, is_proxied};
use quorate_objects::time;

/// The condition that marks a Service's status as managed by this controller.
pub const READY: &str = "quorate.dev/LoadBalancerReady";
/// The condition whose message is the address of the previous announcer, while that node is
/// shutting down. The new announcer passes it the packets of connections that were open at the move.
pub const DRAINING: &str = "quorate.dev/Draining";
/// Condition reason: the Service has its address or ports, but no node serves them.
pub const NO_NODES: &str = "NoNodes";

/// Where a Service is served.
#[derive(Debug)]
pub enum Addresses {
    Pending,
    Nodes {
        ips: BTreeSet<String>,
        has_pool: bool,
    },
    /// `command` is the message of the condition [`ADDRESS_COMMAND`].
    Floating {
        ip: Ipv4Addr,
        node: Option<String>,
        draining: Option<String>,
        command: Option<String>,
    },
}

/// Why a Service is not served, or is served differently than its spec and the pool specify.
#[derive(Debug)]
pub struct Problem {
    reason: &'static str,
    message: String,
}

impl Problem {
    pub fn new(reason: &'static str, message: impl Into<String>) -> Self {
        Self { reason, message: message.into() }
    }
}

/// What the planner has decided for one Service.
#[derive(Debug)]
pub struct Outcome {
    pub addresses: Addresses,
    pub problem: Option<Problem>,
}

/// The addresses in a Service's status.
pub fn ingress(service: &Service) -> &[LoadBalancerIngress] {
    let status = service.status.as_ref().and_then(|status| status.load_balancer.as_ref());
    status.and_then(|status| status.ingress.as_deref()).unwrap_or_default()
}

/// The Service's spec if this controller manages it: a LoadBalancer with no class and no address
/// from another controller, which is not left to another proxy.
pub fn managed(service: &Service) -> Option<&ServiceSpec> {
    let spec = service.spec.as_ref().filter(|_| is_proxied(service))?;
    let ours = condition(service, READY).is_some() || ingress(service).is_empty();
    (spec.type_.as_deref() == Some("LoadBalancer") && spec.load_balancer_class.is_none() && ours)
        .then_some(spec)
}

/// Returns the Service with the status for `outcome`. `None` clears this controller's addresses and
/// conditions.
pub fn with_outcome(service: &Service, outcome: Option<&Outcome>) -> Service {
    with_summary(service, outcome, READY)
}

/// [`with_outcome`], with `summary` as the type of the condition that describes the outcome.
pub fn with_summary(service: &Service, outcome: Option<&Outcome>, summary: &str) -> Service {
    let mut new = service.clone();
    let status = new.status.get_or_insert_default();
    let conditions = status.conditions.get_or_insert_default();
    let own = [summary, ANNOUNCED, DRAINING, ADDRESS_COMMAND];
    conditions.retain(|condition| !own.contains(&condition.type_.as_str()));
    conditions.extend(outcome.map(|outcome| ready_condition(service, outcome, summary)));
    let entry = |ip: String, mode: &str| LoadBalancerIngress {
        ip: Some(ip),
        ip_mode: Some(mode.to_owned()),
        ..LoadBalancerIngress::default()
    };
    let entries: Vec<LoadBalancerIngress> = match outcome.map(|outcome| &outcome.addresses) {
        None | Some(Addresses::Pending) => Vec::new(),
        // `ipMode: Proxy` keeps each node from intercepting traffic to the other nodes' addresses.
        Some(Addresses::Nodes { ips, .. }) => {
            ips.iter().map(|ip| entry(ip.clone(), "Proxy")).collect()
        }
        Some(Addresses::Floating { ip, node, draining, command }) => {
            let (reason, message) = match node {
                Some(node) => ("AnnouncedByNode", node.as_str()),
                None => (NO_NODES, "no node announces the address"),
            };
            conditions.push(next_condition(service, ANNOUNCED, node.is_some(), reason, message));
            let drains =
                |node: &String| next_condition(service, DRAINING, true, "NodeShutdown", node);
            conditions.extend(draining.as_ref().map(drains));
            conditions.extend(command.as_ref().map(|message| command_condition(service, message)));
            vec![entry(ip.to_string(), "VIP")]
        }
    };
    status.conditions.take_if(|conditions| conditions.is_empty());
    let ingress = Some(entries).filter(|entries| !entries.is_empty());
    status.load_balancer = Some(LoadBalancerStatus { ingress });
    new
}

fn ready_condition(service: &Service, outcome: &Outcome, kind: &str) -> Condition {
    if let Some(problem) = &outcome.problem {
        return next_condition(service, kind, false, problem.reason, &problem.message);
    }
    if let Addresses::Floating { ip, node: Some(node), .. } = &outcome.addresses {
        let message = format!("{ip} is announced by node {node}");
        return next_condition(service, kind, true, "FloatingAddress", &message);
    }
    let mut message = "served on the addresses of the ready nodes".to_owned();
    if matches!(outcome.addresses, Addresses::Nodes { has_pool: true, .. }) {
        message += "; to use the pool instead, set spec.loadBalancerIP or recreate the Service";
    }
    next_condition(service, kind, true, "NodeAddresses", &message)
}

/// Its time changes with its message, so a node notices an address that has left it and come back.
fn command_condition(service: &Service, message: &str) -> Condition {
    let mut new = next_condition(service, ADDRESS_COMMAND, true, "NamedByPool", message);
    if condition(service, ADDRESS_COMMAND).is_some_and(|old| old.message != message) {
        new.last_transition_time = time::now();
    }
    new
}

fn next_condition(
    service: &Service,
    kind: &str,
    holds: bool,
    reason: &str,
    message: &str,
) -> Condition {
    let status = if holds { "True" } else { "False" };
    let since = condition(service, kind).filter(|old| old.status == status);
    Condition {
        type_: kind.to_owned(),
        status: status.to_owned(),
        reason: reason.to_owned(),
        message: message.to_owned(),
        last_transition_time: since.map_or_else(time::now, |old| old.last_transition_time.clone()),
        observed_generation: None,
    }
}
