//! The relay's routes: which local pods serve each port of the addon's load balancer, and to whom. The
//! relay's connections pass none of the node's nftables rules, so their restrictions are repeated
//! here. No I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddrV4};
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Pod, Service};
use k8s_openapi::api::networking::v1::IPBlock;
use quorate_assignments::policies::Policies;
use quorate_objects::load_balancer;

use super::SOURCE;
use super::files::{Backend, Block, Cidr, Routes};
use crate::policy::outside_sources;
use crate::services::table::{Exposure, Protocol, Table};

/// The name of the addon's namespace and of its Service.
pub const ADDON: &str = "traefik";
const MAX_PORTS: usize = 16;

/// The endpoints of each port, on any node.
pub type Endpoints = BTreeMap<u16, BTreeSet<SocketAddrV4>>;

/// A running pod of the addon's namespace on this node.
pub struct LocalPod {
    pub pod: Arc<Pod>,
    pub pid: u32,
}

/// The TCP ports of the addon's load balancer that this node serves over IPv4.
pub fn endpoints(table: &Table) -> Endpoints {
    let own = table.iter().filter(|((_, protocol), frontend)| {
        *protocol == Protocol::Tcp
            && matches!(frontend.exposure, Exposure::OnNode | Exposure::Floating)
            && frontend.service.split_once('/') == Some((ADDON, ADDON))
    });
    let ports = own.map(|((address, _), frontend)| {
        (address.port(), frontend.local_backends.as_ref().unwrap_or(&frontend.backends).clone())
    });
    ports.collect()
}

/// The routes, and why ports stay closed although the node has a pod for them.
pub fn build(
    service: &Service,
    endpoints: &Endpoints,
    pods: &BTreeMap<Ipv4Addr, LocalPod>,
    policies: &Policies,
) -> (Routes, Vec<String>) {
    let (mut routes, mut problems) = (Routes::new(), Vec::new());
    for (port, addresses) in endpoints.iter().take(MAX_PORTS) {
        let local = addresses.iter().filter_map(|at| Some((*at, pods.get(at.ip())?)));
        let mut problem = None;
        for (address, pod) in local {
            match backend(service, policies, pod, address) {
                Ok(backend) => routes.entry(*port).or_default().push(backend),
                Err(reason) => problem = Some(format!("port {port} is closed: {reason}")),
            }
        }
        problems.extend(problem.filter(|_| !routes.contains_key(port)));
    }
    if endpoints.len() > MAX_PORTS {
        problems.push(format!("only the lowest {MAX_PORTS} ports are served"));
    }
    (routes, problems)
}

fn backend(
    service: &Service,
    policies: &Policies,
    LocalPod { pod, pid }: &LocalPod,
    address: SocketAddrV4,
) -> Result<Backend, String> {
    check_trust(pod, address.port())?;
    let ranges = load_balancer::source_ranges(service);
    let ranges = ranges.iter().map(|cidr| IPBlock { cidr: (*cidr).to_owned(), except: None });
    let ranges = Some(Vec::from_iter(ranges)).filter(|all| !all.is_empty());
    let mut filters = Vec::new();
    for (listed, reason) in [
        (ranges, "the Service's loadBalancerSourceRanges have no IPv6 CIDR, so add one"),
        (
            outside_sources(policies, pod, address),
            "the NetworkPolicies of Traefik's pod admit no IPv6 ipBlock, so add one",
        ),
    ] {
        let Some(listed) = listed else { continue };
        let blocks: Vec<Block> = listed.iter().filter_map(block).collect();
        // A closed port, unlike a dropped connection, makes browsers use IPv4.
        if blocks.is_empty() {
            return Err(reason.to_owned());
        }
        filters.push(blocks);
    }
    Ok(Backend { pid: *pid, address, filters })
}

fn block(block: &IPBlock) -> Option<Block> {
    let except = block.except.iter().flatten().map(|text| Cidr::parse(text));
    Some(Block { cidr: Cidr::parse(&block.cidr)?, except: except.collect::<Option<_>>()? })
}

/// Checks that the entry point on `port` believes the relay's header. Otherwise it would answer 400, or
/// take all visitors for one local client.
fn check_trust(pod: &Pod, port: u16) -> Result<(), String> {
    let containers = pod.spec.iter().flat_map(|spec| &spec.containers);
    let args = containers.flat_map(|container| container.args.iter().flatten());
    let args: Vec<String> = args.map(|arg| arg.to_ascii_lowercase()).collect();
    let entry_point = args.iter().find_map(|arg| {
        let (name, address) = arg.strip_prefix("--entrypoints.")?.split_once(".address=")?;
        address.trim_end_matches("/tcp").ends_with(&format!(":{port}")).then_some(name)
    });
    let name = entry_point
        .ok_or_else(|| format!("Traefik's arguments have no entry point on port {port}"))?;
    let (flag, source) =
        (format!("--entrypoints.{name}.proxyprotocol.trustedips="), format!("{SOURCE}/32"));
    let lists = args.iter().filter_map(|arg| arg.strip_prefix(flag.as_str()));
    if lists.flat_map(|list| list.split(',')).any(|cidr| cidr == source) {
        return Ok(());
    }
    Err(format!(
        "add --entryPoints.{name}.proxyProtocol.trustedIPs={source} to Traefik's arguments"
    ))
}

#[cfg(test)]
#[path = "routes_test.rs"]
mod tests;
