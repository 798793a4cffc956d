//! The `x-quorate` key: an Ingress for the service's host names.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use quorate_objects::acme::{self, MAX_HOSTS};
use quorate_objects::compose::HOSTS_ANNOTATION;
use quorate_objects::ingress::CONTROLLER_NAMESPACES;
use serde_json::{Value, json};

use super::names;
use super::networks::Reach;
use super::service::Builder;
use crate::model::{Located, NamespaceMode, Protocol, Route};

/// Suffix of the Service and the NetworkPolicy that the Ingress needs.
const SUFFIX: &str = "-ingress";
const HTTP_PORT: u16 = 80;
const HTTPS_PORT: u16 = 443;

/// The message and the remedy if a lowercase name cannot be an Ingress's host.
fn check_host(host: &str, tls: bool) -> Option<(String, &'static str)> {
    let domain = host.strip_prefix("*.").unwrap_or(host);
    let (problem, remedy) = if host.is_empty() {
        return Some(("the host name is empty".to_owned(), "give one, or set the variable in it"));
    } else if host.parse::<Ipv4Addr>().is_ok() {
        ("is an IP address", "use a DNS name, or publish a port")
    } else if !names::is_dns_subdomain(domain) {
        let remedy = "write it as in shop.example.com, in ASCII and without a scheme, port or path";
        ("is not a valid host name", remedy)
    } else if tls && (domain != host || !host.contains('.')) {
        ("cannot get a certificate", "use a full name without a wildcard, or set tls to false")
    } else {
        return None;
    };
    Some((format!("\"{host}\" {problem}"), remedy))
}

impl Builder<'_, '_> {
    pub fn ingress(&mut self, route: Option<&Route>, reach: Reach) {
        let Some(Route { hosts, port, tls }) = route else { return };
        if matches!(&self.service.network_mode, Some(NamespaceMode::Other(mode)) if mode == "none")
        {
            let message = "the Ingress controller cannot reach a service with network_mode none";
            return self.refuse(self.at("x-quorate"), message, "remove one of them");
        }
        let hosts = self.hosts(hosts, *tls);
        let Some(port) = port.or_else(|| self.default_port()) else { return };
        self.warn_of_taken_ports();

        // The service's own Service also lists unhealthy replicas, and may lack the port.
        let mut backend = self.object("Service", SUFFIX);
        backend["metadata"]["annotations"][HOSTS_ANNOTATION] = json!(hosts.join(","));
        let ports = json!([{"name": "http", "protocol": "TCP", "port": port}]);
        backend["spec"] = json!({"selector": self.selector(), "ports": ports});
        let service = json!({"name": backend["metadata"]["name"], "port": {"number": port}});
        self.supporting.push(backend);
        if matches!(reach, Reach::Isolated | Reach::Internal) {
            let controllers = json!({"namespaceSelector": {"matchExpressions": [{
                "key": "kubernetes.io/metadata.name",
                "operator": "In",
                "values": CONTROLLER_NAMESPACES,
            }]}});
            let rule = json!({"from": [controllers], "ports": [{"port": port, "protocol": "TCP"}]});
            self.policy(SUFFIX, json!({"policyTypes": ["Ingress"], "ingress": [rule]}));
        }

        let paths = json!([{"path": "/", "pathType": "Prefix", "backend": {"service": service}}]);
        let rule = |host: &String| json!({"host": host, "http": {"paths": paths}});
        let mut ingress = self.object("Ingress", "");
        ingress["spec"]["rules"] = hosts.iter().map(rule).collect::<Value>();
        if *tls {
            let secret = format!("{}-tls", self.name);
            ingress["metadata"]["annotations"][acme::ANNOTATION] = json!("true");
            ingress["spec"]["tls"] = json!([{"hosts": hosts, "secretName": secret}]);
        }
        self.supporting.push(ingress);
    }

    fn hosts(&mut self, hosts: &[Located<String>], tls: bool) -> Vec<String> {
        if hosts.len() > MAX_HOSTS {
            let message = format!("a service can have at most {MAX_HOSTS} host names");
            self.refuse(self.at("x-quorate.host"), message, "remove some");
        }
        let mut valid = Vec::new();
        for Located { value, location } in hosts.iter().take(MAX_HOSTS) {
            let host = value.strip_suffix('.').unwrap_or(value).to_ascii_lowercase();
            if let Some((message, remedy)) = check_host(&host, tls) {
                self.refuse(location, message, remedy);
            } else if let Some(other) = self.context.hosts.insert(host.clone(), location.clone()) {
                let message = format!("{} has the host name {host} too", other.field);
                self.refuse(location, message, "choose another");
            } else {
                valid.push(host);
            }
        }
        valid
    }

    /// The only TCP port that the service declares.
    fn default_port(&mut self) -> Option<u16> {
        let service = self.service;
        let published = service.ports.iter().map(|port| (port.target, port.protocol));
        let all = published.chain(service.expose.iter().copied());
        let tcp: BTreeSet<u16> =
            all.filter(|(_, protocol)| *protocol == Protocol::Tcp).map(|(port, _)| port).collect();
        let (at, remedy) = (self.at("x-quorate"), "set x-quorate.port to the one that serves HTTP");
        if tcp.len() > 1 {
            self.refuse(at, "the service has several ports", remedy);
            return None;
        }
        if tcp.is_empty() {
            self.warn(at, "the service declares no port, so requests go to port 80", remedy);
        }
        Some(tcp.first().copied().unwrap_or(HTTP_PORT))
    }

    fn warn_of_taken_ports(&mut self) {
        let project = self.context.project;
        for port in project.services.values().flat_map(|service| &service.ports) {
            if let (Some(number @ (HTTP_PORT | HTTPS_PORT)), Protocol::Tcp) =
                (port.published, port.protocol)
            {
                let message = format!("the Ingress controller usually has port {number}");
                self.warn(&port.location, message, "move the port to `expose`, or publish another");
            }
        }
    }
}

#[cfg(test)]
#[path = "ingress_test.rs"]
mod tests;
