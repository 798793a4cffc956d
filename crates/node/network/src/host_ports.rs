//! Host ports: which ones a pod publishes, and where they lead.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddrV4};

use k8s_openapi::api::core::v1::PodSpec;
use quorate_objects::pod::is_sidecar;
use quorate_runtime::HostPort;

use crate::services::table::{Key, Protocol};

/// The pod's address behind each host port.
pub(crate) type Forwards = BTreeMap<Key, SocketAddrV4>;

/// The ports that the pod publishes. A `hostPort` of 0 is the same as none.
#[must_use]
pub fn published(spec: &PodSpec, node_ip: IpAddr) -> Vec<HostPort> {
    let sidecars = spec.init_containers.iter().flatten().filter(|init| is_sidecar(init));
    let (mut ports, mut seen) = (Vec::new(), BTreeSet::new());
    for port in spec.containers.iter().chain(sidecars).flat_map(|c| c.ports.iter().flatten()) {
        let Some(host_port) = port.host_port.filter(|number| *number > 0) else { continue };
        let number = |n: i32| u16::try_from(n).unwrap_or_default();
        let host_ip = port.host_ip.clone().filter(|ip| !ip.is_empty());
        let port = HostPort {
            // Default to the node's own address, because several nodes may share a host.
            host_ip: host_ip.unwrap_or_else(|| node_ip.to_string()),
            host_port: number(host_port),
            container_port: number(port.container_port),
            protocol: port.protocol.as_deref().unwrap_or("TCP").to_lowercase(),
        };
        if seen.insert((
            port.host_ip.clone(),
            host_port,
            port.container_port,
            port.protocol.clone(),
        )) {
            ports.push(port);
        }
    }
    ports
}

/// The host ports of a sandbox that pods and other machines may connect to.
pub(crate) fn forwards(spec: &PodSpec, node_ip: IpAddr, sandbox: Ipv4Addr) -> Forwards {
    let forward = |port: HostPort| {
        let ip = port.host_ip.parse::<Ipv4Addr>().ok().filter(|ip| !ip.is_loopback())?;
        let protocol = match port.protocol.as_str() {
            "tcp" => Protocol::Tcp,
            "udp" => Protocol::Udp,
            _ => return None,
        };
        let key = (SocketAddrV4::new(ip, port.host_port), protocol);
        Some((key, SocketAddrV4::new(sandbox, port.container_port)))
    };
    let ports = published(spec, node_ip).into_iter().filter(|_| spec.host_network != Some(true));
    ports.filter_map(forward).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_ports_that_others_may_reach_are_forwarded() {
        let port = |ip, port| json!({"containerPort": 80, "hostIP": ip, "hostPort": port});
        let ports =
            [port("", 1), port("0.0.0.0", 2), port("127.0.0.1", 3), port("::", 4), port("", 0)];
        let listed = |host_network: bool| {
            let spec =
                json!({"hostNetwork": host_network, "containers": [{"name": "c", "ports": ports}]});
            let spec = serde_json::from_value(spec).unwrap();
            let all = forwards(&spec, [192, 0, 2, 1].into(), [10, 144, 0, 2].into());
            Vec::from_iter(all.iter().map(|((from, _), to)| format!("{from} {to}")))
        };
        assert_eq!(listed(false), ["0.0.0.0:2 10.144.0.2:80", "192.0.2.1:1 10.144.0.2:80"]);
        assert!(listed(true).is_empty());
    }
}
