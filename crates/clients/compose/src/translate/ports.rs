//! Published ports: load balancers, NodePorts and host ports.

use std::collections::BTreeSet;
use std::net::IpAddr;

use serde_json::{Value, json};

use super::context::push;
use super::names;
use super::networks::Reach;
use super::service::Builder;
use crate::Location;
use crate::model::{Port, Protocol};

/// Ports of the masters and of the VXLAN overlay, which no load balancer gets.
const RESERVED: [(u16, &str); 3] = [(7001, "TCP"), (7101, "TCP"), (7201, "UDP")];
/// Suffixes of the Services for ports with and without a number on the host.
const FIXED_SUFFIX: &str = "-published";
const RANDOM_SUFFIX: &str = "-nodeport";

/// A port that is reachable from outside the project.
#[derive(PartialEq, Eq)]
struct PublishedPort {
    /// The container's port.
    target: u16,
    protocol: &'static str,
    exposure: Exposure,
}

#[derive(PartialEq, Eq)]
enum Exposure {
    /// At this port of a LoadBalancer Service.
    LoadBalancer(u16),
    /// On every node, at a port that the cluster chooses.
    NodePort,
    /// Only on the node that runs the pod; by default on all of its addresses.
    HostPort { address: Option<String>, port: u16 },
}

fn protocol_name(protocol: Protocol) -> &'static str {
    match protocol {
        Protocol::Tcp => "TCP",
        Protocol::Udp => "UDP",
        Protocol::Sctp => "SCTP",
    }
}

impl Builder<'_, '_> {
    pub fn ports(&mut self, ports: &[Port], expose: &[(u16, Protocol)], reach: Reach) {
        let mut published = Vec::new();
        let (mut fixed, mut random) = (Value::Null, Value::Null);
        for port in ports {
            let Some(exposure) = self.exposure(port, reach) else { continue };
            let protocol = protocol_name(port.protocol);
            let one = PublishedPort { target: port.target, protocol, exposure };
            // Files often list a port for both 0.0.0.0 and [::].
            if published.contains(&one) {
                continue;
            }
            match &one.exposure {
                Exposure::LoadBalancer(number) => {
                    self.reserve(*number, protocol, &port.location);
                    push(&mut fixed, self.service_port(port, *number));
                }
                Exposure::NodePort => push(&mut random, self.service_port(port, port.target)),
                Exposure::HostPort { .. } => {}
            }
            published.push(one);
        }
        // Without NodePorts, nothing but the file's ports is open on the nodes.
        let balancer = json!({"type": "LoadBalancer", "allocateLoadBalancerNodePorts": false});
        self.publish(FIXED_SUFFIX, balancer, fixed);
        self.publish(RANDOM_SUFFIX, json!({"type": "NodePort"}), random);
        if reach != Reach::Host {
            self.container_ports(&published, expose);
        }
        if reach == Reach::Isolated {
            self.admit_clients(&published);
        }
    }

    /// How a port is published; none, with a diagnostic, if it is not.
    fn exposure(&mut self, port: &Port, reach: Reach) -> Option<Exposure> {
        // `service_port` reads the application protocol. The name is only a comment.
        #[rustfmt::skip]
        let Port {
            target, published, published_end, host_ip, protocol, host_mode, location,
            app_protocol: _, name: _,
        } = port;
        if let Some((message, remedy)) = match reach {
            Reach::Host => Some(("network_mode host opens every port as it is", "remove ports")),
            Reach::Internal => Some((
                "a service without access to the outside publishes no ports",
                "add a network that is not internal",
            )),
            Reach::Open | Reach::Isolated => None,
        } {
            self.warn(location, message, remedy);
            return None;
        }
        if *protocol == Protocol::Sctp {
            self.refuse(location, "SCTP ports cannot be published", "use network_mode host");
            return None;
        }
        let address = host_ip.filter(|address| !address.is_unspecified());
        if let Some(address @ IpAddr::V6(_)) = address {
            let message = format!("the cluster has only IPv4, so nothing listens on {address}");
            self.warn(location, message, "use an IPv4 address");
            return None;
        }
        if let (Some(first), Some(_)) = (published, published_end) {
            let message = format!("only {first}, the first port of the range, is published");
            self.warn(location, message, "give one port");
        }
        match (published.filter(|port| *port != 0), address) {
            // A Service would listen on every node's public address.
            (Some(port), _) if *host_mode || address.is_some() => {
                Some(Exposure::HostPort { address: address.map(|a| a.to_string()), port })
            }
            (Some(port), _) => Some(Exposure::LoadBalancer(port)),
            (None, None) => Some(Exposure::NodePort),
            (None, Some(address)) => {
                let message = format!("a random port cannot be limited to {address}");
                let remedy = format!("name one, as in {address}:{target}:{target}");
                self.refuse(location, message, remedy);
                None
            }
        }
    }

    fn reserve(&mut self, number: u16, protocol: &'static str, at: &Location) {
        if RESERVED.contains(&(number, protocol)) {
            let message = format!("port {number} is reserved for the cluster");
            self.refuse(at, message, "publish another");
        } else if let Some(other) = self.context.published.insert((number, protocol), at.clone()) {
            let message = format!("{} publishes port {number} too", other.field);
            self.refuse(at, message, "publish another");
        }
    }

    fn service_port(&mut self, port: &Port, number: u16) -> Value {
        let protocol = protocol_name(port.protocol);
        let name = format!("{}-{number}", protocol.to_ascii_lowercase());
        let mut entry =
            json!({"name": name, "protocol": protocol, "port": number, "targetPort": port.target});
        match &port.app_protocol {
            Some(name) if names::is_label_key(name) => entry["appProtocol"] = json!(name),
            Some(name) => {
                let message = format!("the app_protocol \"{name}\" is not valid and is left out");
                self.warn(&port.location, message, "use a name such as http");
            }
            None => {}
        }
        entry
    }

    fn publish(&mut self, suffix: &str, mut spec: Value, ports: Value) {
        if ports.is_null() {
            return;
        }
        let mut object = self.object("Service", suffix);
        spec["selector"] = self.selector();
        spec["ports"] = ports;
        object["spec"] = spec;
        self.supporting.push(object);
    }

    fn container_ports(&mut self, published: &[PublishedPort], expose: &[(u16, Protocol)]) {
        let mut listed = BTreeSet::new();
        for PublishedPort { target, protocol, exposure } in published {
            let Exposure::HostPort { address, port } = exposure else { continue };
            let mut entry =
                json!({"containerPort": target, "protocol": protocol, "hostPort": port});
            if let Some(address) = address {
                entry["hostIP"] = json!(address);
            }
            listed.insert((*target, *protocol));
            push(&mut self.container["ports"], entry);
        }
        let exposed = expose.iter().map(|(port, protocol)| (*port, protocol_name(*protocol)));
        for (port, protocol) in published.iter().map(|p| (p.target, p.protocol)).chain(exposed) {
            if listed.insert((port, protocol)) {
                let entry = json!({"containerPort": port, "protocol": protocol});
                push(&mut self.container["ports"], entry);
            }
        }
    }

    /// Opens the published ports in the networks' isolation. Those on loopback need no rule,
    /// because no policy applies to the pod's own machine.
    fn admit_clients(&mut self, published: &[PublishedPort]) {
        let is_loopback = |port: &&PublishedPort| match &port.exposure {
            Exposure::HostPort { address: Some(address), .. } => address.starts_with("127."),
            _ => false,
        };
        let open: BTreeSet<_> =
            published.iter().filter(|p| !is_loopback(p)).map(|p| (p.target, p.protocol)).collect();
        if !open.is_empty() {
            let entry = |(port, protocol)| json!({"port": port, "protocol": protocol});
            let ports: Vec<Value> = open.into_iter().map(entry).collect();
            let spec = json!({"policyTypes": ["Ingress"], "ingress": [{"ports": ports}]});
            self.policy(FIXED_SUFFIX, spec);
        }
    }
}

#[cfg(test)]
#[path = "ports_test.rs"]
mod tests;
