//! The addresses at which a service's published ports are reachable.

use std::collections::BTreeSet;

use quorate_cli::json::{int, list, text};
use quorate_client::Object;
use serde_json::Value;

use super::deployed::{is_terminating, service_of};

/// Container ports of common servers that do not speak HTTP.
const NOT_HTTP: [i64; 18] = [
    21, 22, 25, 53, 389, 1433, 1521, 1883, 2181, 3306, 4222, 5432, 5672, 6379, 9042, 9092, 11211,
    27017,
];

/// One published port at one address.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Endpoint {
    pub port: i64,
    pub host: String,
    /// The container's port.
    pub target: i64,
    /// `tcp` or `udp`.
    pub protocol: String,
}

impl Endpoint {
    fn new(host: &str, port: i64, target: i64, spec: &Value) -> Self {
        let protocol = spec["protocol"].as_str().unwrap_or("TCP").to_lowercase();
        Self { port, host: host.to_owned(), target, protocol }
    }

    pub fn address(&self) -> String {
        let Self { host, port, .. } = self;
        if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
    }

    /// The scheme is a guess from the container's port.
    pub fn url(&self) -> String {
        let scheme = match self.target {
            _ if self.protocol != "tcp" => &self.protocol,
            443 | 8443 | 9443 => "https",
            target if NOT_HTTP.contains(&target) => "tcp",
            _ => "http",
        };
        format!("{scheme}://{}", self.address())
    }
}

/// A node's report that it does not serve an address of a Service, usually because another program
/// has the port. The Service's status does not show that.
#[derive(Debug)]
pub struct Unserved<'a> {
    pub node: &'a str,
    pub problem: &'a str,
}

impl Unserved<'_> {
    /// The agent writes `ADDRESS/PROTOCOL`; its userspace proxy, which has only TCP, writes `ADDRESS`.
    fn is_about(&self, endpoint: &Endpoint) -> bool {
        let address = endpoint.address();
        let mut words = self.problem.split(' ');
        words.any(|word| {
            word.split_once('/').unwrap_or((word, "tcp")) == (&address, &endpoint.protocol)
        })
    }
}

/// What `nodes` report about the Services among `objects`.
pub fn unserved<'a>(nodes: &'a [Object], objects: &[Object]) -> Vec<Unserved<'a>> {
    let services = objects.iter().filter(|object| object.kind == "Service");
    let names: Vec<String> =
        services.map(|one| format!("{}/{}", one.namespace, one.name)).collect();
    let mut found = Vec::new();
    for node in nodes {
        let conditions = list(&node.value, "/status/conditions").iter();
        let failed =
            conditions.filter(|one| one["type"] == "ServicesServed" && one["status"] == "False");
        for problem in failed.flat_map(|one| text(one, "/message").split("; ")) {
            if problem.split([' ', ':', ',']).any(|word| names.iter().any(|name| name == word)) {
                found.push(Unserved { node: &node.name, problem });
            }
        }
    }
    found
}

/// The endpoints of the service with this label that are served, by port. For each port, those on
/// the nodes of `pods` come first.
pub fn reachable(
    objects: &[Object],
    service: &str,
    pods: &[&Object],
    unserved: &[Unserved<'_>],
) -> Vec<Endpoint> {
    let is_served = |one: &Endpoint| !unserved.iter().any(|report| report.is_about(one));
    let has_pod = |host: &str| pods.iter().any(|pod| text(&pod.value, "/status/hostIP") == host);
    let mut found: Vec<_> = endpoints(objects, service).into_iter().filter(is_served).collect();
    found.sort_by_cached_key(|one| (one.port, one.protocol.clone(), !has_pod(&one.host)));
    found
}

/// The endpoints of the service with this label, from its Services and pods among `objects`.
fn endpoints(objects: &[Object], service: &str) -> BTreeSet<Endpoint> {
    let own = |kind: &'static str| {
        let of_service = objects.iter().filter(move |object| service_of(object) == Some(service));
        of_service.filter(move |object| object.kind == kind && !is_terminating(object))
    };
    let running: Vec<&Value> = own("Pod")
        .map(|pod| &pod.value)
        .filter(|pod| text(pod, "/status/phase") == "Running")
        .collect();
    let mut found = BTreeSet::new();
    for service in own("Service").map(|service| &service.value) {
        for spec in list(service, "/spec/ports") {
            let (hosts, port): (Vec<&str>, _) = match text(service, "/spec/type") {
                "LoadBalancer" => {
                    let ingress = list(service, "/status/loadBalancer/ingress").iter();
                    let hosts =
                        ingress.filter_map(|one| one["ip"].as_str().or(one["hostname"].as_str()));
                    (hosts.collect(), int(spec, "/port"))
                }
                "NodePort" => {
                    let hosts = running.iter().map(|pod| text(pod, "/status/hostIP"));
                    (hosts.collect(), int(spec, "/nodePort"))
                }
                _ => continue,
            };
            let target = int(spec, "/targetPort");
            found.extend(hosts.into_iter().map(|host| Endpoint::new(host, port, target, spec)));
        }
    }
    for pod in running {
        for spec in list(pod, "/spec/containers/0/ports") {
            let Some(port) = spec["hostPort"].as_i64() else { continue };
            let host = match text(spec, "/hostIP") {
                "" | "0.0.0.0" => text(pod, "/status/hostIP"),
                address => address,
            };
            found.insert(Endpoint::new(host, port, int(spec, "/containerPort"), spec));
        }
    }
    found
}

#[cfg(test)]
#[path = "ports_test.rs"]
mod tests;
