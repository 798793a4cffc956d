//! Name resolution: the names of a service, and its containers' resolver.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::context::push;
use super::names;
use super::service::Builder;
use super::templates::has_placeholder;
use crate::Location;
use crate::model::{
    Attachment, EndpointMode, ExtraHost, Link, Mode, NamespaceMode, Project, Service,
};

/// Annotations of a Service that the cluster's DNS honours.
const ALIASES_ANNOTATION: &str = "quorate.dev/dns-aliases";
const PREFER_READY_ANNOTATION: &str = "quorate.dev/dns-prefer-ready";
/// Annotation of a Service: its ClusterIP leads to the pods on every port.
const ALL_PORTS_ANNOTATION: &str = "quorate.dev/all-ports";
/// Annotation of a Service: in its own pods, its names resolve to the pod.
const RESOLVE_SELF_ANNOTATION: &str = "quorate.dev/dns-self";
/// A Service with a ClusterIP must list a port. This one is the discard protocol's.
const PLACEHOLDER_PORT: u16 = 9;
/// Each listed port costs a rule on every node, and a range in `expose` may have a thousand.
const MAX_LISTED_PORTS: usize = 32;
/// The DNS server's limits for one Service.
const MAX_ALIASES: usize = 64;
const MAX_ALIAS_LABELS: usize = 2;
/// The kernel's limit.
const MAX_HOSTNAME_BYTES: usize = 64;
/// The API's limit, less the cluster's own three.
const MAX_SEARCH_DOMAINS: usize = 29;

/// Whether resolvers accept a lowercase name.
fn is_resolvable(name: &str) -> bool {
    names::is_dns_subdomain(&name.replace('_', "a"))
}

/// The names that Docker resolves to a service, apart from its `container_name`.
fn other_names<'a>(project: &'a Project, service: &'a Service) -> Vec<(&'a str, &'a Location)> {
    let mut all = vec![(service.name.as_str(), &service.origin.location)];
    let hostname = service.hostname.as_deref().filter(|name| !has_placeholder(name));
    all.extend(hostname.map(|name| (name, service.at("hostname"))));
    for Attachment { aliases, location: _ } in service.networks.values() {
        all.extend(aliases.iter().map(|alias| (alias.value.as_str(), &alias.location)));
    }
    let links = project.services.values().flat_map(|other| &other.links);
    let incoming = links.filter(|link| link.service == service.name);
    all.extend(incoming.map(|link| (link.alias.as_str(), &link.location)));
    all
}

impl<'a> Builder<'a, '_> {
    /// The Service that gives the pods their names, and an address that outlives them.
    pub fn name_service(
        &mut self,
        container_name: Option<&'a str>,
        links: &[Link],
        mode: EndpointMode,
    ) {
        self.check_links(links);
        let project = self.context.project;
        let mut wanted = other_names(project, self.service);
        wanted.extend(container_name.map(|name| (name, self.at("container_name"))));
        let mut aliases = BTreeSet::new();
        for (name, at) in wanted {
            let name = name.to_ascii_lowercase();
            if name == self.name {
                continue;
            }
            if !is_resolvable(&name) {
                let remedy = "use letters, digits, '-', '_' and '.', with a dot at least every 63";
                self.warn(at, format!("\"{name}\" is not a DNS name and does not resolve"), remedy);
            } else if name.split('.').count() > MAX_ALIAS_LABELS {
                let message = format!("\"{name}\" has more than one dot and does not resolve");
                self.warn(at, message, "let other services use a shorter name");
            } else if let Some(other) =
                project.services.keys().find(|s| names::service_label(s) == name)
            {
                let message = format!("\"{name}\" resolves only to the service {other}");
                self.warn(at, message, "choose another name");
            } else if aliases.insert(name) && aliases.len() > MAX_ALIASES {
                let message = format!("a service can have at most {MAX_ALIASES} other names");
                self.refuse(at, message, "remove some aliases");
            }
        }
        self.check_shared_aliases();
        let mut object = self.object("Service", "");
        // As in Docker, the name resolves before the container is healthy: its check may need it.
        object["spec"] = json!({"publishNotReadyAddresses": true, "selector": self.selector()});
        object["metadata"]["annotations"][PREFER_READY_ANNOTATION] = json!("true");
        self.address(&mut object, mode);
        if !aliases.is_empty() {
            let list = Vec::from_iter(aliases).join(",");
            object["metadata"]["annotations"][ALIASES_ANNOTATION] = json!(list);
        }
        self.supporting.push(object);
    }

    /// Gives the Service a virtual IP, or makes it headless.
    fn address(&self, object: &mut Value, mode: EndpointMode) {
        if mode == EndpointMode::DnsRoundRobin
            || self.service.network_mode == Some(NamespaceMode::Host)
            || self.context.options.without_virtual_ip.contains(&self.name)
        {
            object["spec"]["clusterIP"] = json!("None");
            return;
        }
        let annotations = &mut object["metadata"]["annotations"];
        annotations[ALL_PORTS_ANNOTATION] = json!("true");
        // Servers such as Kafka and etcd listen on the address that their own name resolves to.
        if self.service.deploy.mode != Mode::Global
            && self.service.deploy.replicas.unwrap_or(1) <= 1
        {
            annotations[RESOLVE_SELF_ANNOTATION] = json!("true");
        }
        // A node that falls back to the userspace proxy still serves the listed ports.
        let declared = self.container["ports"].as_array().into_iter().flatten();
        let tcp = declared.filter(|port| port["protocol"] == "TCP");
        let mut ports: BTreeSet<u64> =
            tcp.filter_map(|port| port["containerPort"].as_u64()).collect();
        if ports.is_empty() {
            ports.insert(PLACEHOLDER_PORT.into());
        }
        let entry = |port| json!({"name": format!("tcp-{port}"), "protocol": "TCP", "port": port});
        object["spec"]["ports"] = ports.into_iter().take(MAX_LISTED_PORTS).map(entry).collect();
    }

    /// Docker scopes a link's alias to the service that has the link; here the namespace shares it.
    fn check_links(&mut self, links: &[Link]) {
        let project = self.context.project;
        for Link { service, alias, location } in links {
            let mut all = project.services.values().flat_map(|other| &other.links);
            if let Some(other) = all.find(|link| link.alias == *alias && link.service != *service) {
                let message = format!("\"{alias}\" would resolve to {} as well", other.service);
                self.refuse(location, message, "give the links different aliases");
            }
        }
    }

    /// Likewise, Docker scopes an alias to its network.
    fn check_shared_aliases(&mut self) {
        let (project, service) = (self.context.project, self.service);
        let has = |other: &Service, network: &str, alias: &str| {
            let attachment = other.networks.get(network);
            attachment.is_some_and(|found| found.aliases.iter().any(|one| one.value == alias))
        };
        for (network, attachment) in &service.networks {
            for alias in &attachment.aliases {
                let elsewhere = project.services.values().find(|other| {
                    other.name != service.name
                        && !has(other, network, &alias.value)
                        && other.networks.keys().any(|key| has(other, key, &alias.value))
                });
                if let Some(other) = elsewhere {
                    let message = format!(
                        "aliases are not scoped to a network, so \"{}\" would resolve to {} as well",
                        alias.value, other.name
                    );
                    self.refuse(&alias.location, message, "give the services different aliases");
                }
            }
        }
    }

    pub fn hostname(&mut self, hostname: Option<&str>, domain: Option<&str>) {
        if domain.is_some() {
            let message = "a pod's domain name cannot be set";
            self.warn(self.at("domainname"), message, "put the full name in hostname");
        }
        let Some(name) = hostname else { return };
        if self.service.network_mode == Some(NamespaceMode::Host) {
            let message = "with network_mode host, the container has the node's host name";
            return self.warn(self.at("hostname"), message, "remove the key");
        }
        let template = self.template(name, self.at("hostname"));
        let Some(name) = template.constant() else {
            return self.variable_hostname(&template, self.at("hostname"));
        };
        if names::is_dns_subdomain(name) && name.len() <= MAX_HOSTNAME_BYTES {
            self.pod["hostnameOverride"] = json!(name);
        } else {
            let valid = names::dns_label(name);
            let message = format!("the container's host name is \"{valid}\"");
            self.warn(self.at("hostname"), message, "use lowercase letters, digits, '-' and '.'");
            self.pod["hostnameOverride"] = json!(valid);
        }
    }

    pub fn extra_hosts(&mut self, hosts: &[ExtraHost]) {
        for ExtraHost { name, address, location } in hosts {
            let name = name.to_ascii_lowercase();
            match address {
                None => {
                    let message =
                        format!("host-gateway differs by node, so {name} does not resolve");
                    self.warn(location, message, "give the machine's address");
                }
                Some(_) if !names::is_dns_subdomain(&name) => {
                    let message = format!("\"{name}\" is not a valid host name");
                    self.refuse(location, message, "use letters, digits, '-' and '.'");
                }
                Some(address) => {
                    let entry = json!({"ip": address.to_string(), "hostnames": [name]});
                    push(&mut self.pod["hostAliases"], entry);
                }
            }
        }
    }

    pub fn resolver(&mut self, servers: &[String], searches: &[String], options: &[String]) {
        // Listing them after the cluster's server would not do: musl asks all at once.
        if !servers.is_empty() {
            self.warn(
                self.at("dns"),
                "these servers are not used, because services resolve through the cluster's",
                "list them in the nodes' /etc/resolv.conf, to which it forwards",
            );
        }
        if searches.len() > MAX_SEARCH_DOMAINS {
            let message = format!("there are more than {MAX_SEARCH_DOMAINS} search domains");
            self.refuse(self.at("dns_search"), message, "remove some");
        }
        // "." is Docker's way to say "none".
        for domain in searches.iter().filter(|domain| *domain != ".") {
            let domain = domain.trim_end_matches('.').to_ascii_lowercase();
            if !is_resolvable(&domain) {
                let message = format!("\"{domain}\" is not a domain");
                self.refuse(self.at("dns_search"), message, "use letters, digits, '-' and '.'");
            }
            push(&mut self.pod["dnsConfig"]["searches"], json!(domain));
        }
        for option in options {
            let entry = match option.split_once(':') {
                Some((name, value)) => json!({"name": name, "value": value}),
                None => json!({"name": option}),
            };
            push(&mut self.pod["dnsConfig"]["options"], entry);
        }
    }
}

#[cfg(test)]
#[path = "discovery_test.rs"]
mod tests;
