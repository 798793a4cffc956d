//! Cluster DNS zone: name lookup according to the Kubernetes DNS-based service discovery
//! specification. No I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use hickory_proto::rr::RecordType;
use quorate_objects::net::Ipv4Net;

use super::DOMAIN;
use super::records::{Entry, Port, Records};
use super::swarm::{self, Tasks};

pub const REVERSE_DOMAIN: &str = "in-addr.arpa";
/// Version of the specification, served at `dns-version`.
const SCHEMA_VERSION: &str = "1.1.0";

/// An SRV record, with the addresses of its target.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Srv {
    pub port: u16,
    pub target: String,
    pub addresses: BTreeSet<Ipv4Addr>,
}

/// The records of a name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Answer {
    Addresses(BTreeSet<Ipv4Addr>),
    Ports(Vec<Srv>),
    Pointers(BTreeSet<String>),
    Alias(String),
    Text(&'static str),
    /// The cluster domain itself, which has the SOA record.
    Apex,
    /// An empty non-terminal: only names below it have records.
    NoData,
    NxDomain,
    /// The name must be resolved upstream.
    OutOfZone,
}

/// All names of the cluster.
#[derive(Debug)]
pub struct Zone {
    services: BTreeMap<String, Entry>,
    aliases: BTreeMap<String, Vec<String>>,
    tasks: BTreeMap<String, Tasks>,
    namespaces: BTreeSet<String>,
    /// Pairs of an address and a name below `svc`.
    pointers: BTreeSet<(Ipv4Addr, String)>,
    pod_cidrs: Vec<Ipv4Net>,
    bare_name_clients: BTreeMap<Ipv4Addr, String>,
}

impl Zone {
    #[must_use]
    pub fn new(records: Records) -> Self {
        let Records { services, aliases, tasks, pod_cidrs, bare_name_clients } = records;
        let (mut namespaces, mut pointers) = (BTreeSet::new(), BTreeSet::new());
        for (key, entry) in &services {
            namespaces.extend(key.split_once('.').map(|(_, namespace)| namespace.to_owned()));
            if let Entry::ClusterIp(ip, _) = entry {
                pointers.insert((*ip, key.clone()));
            }
        }
        // Anyone can list any address as an endpoint; that must not change a ClusterIP's PTR
        // record.
        let cluster_ips: BTreeSet<Ipv4Addr> = pointers.iter().map(|(ip, _)| *ip).collect();
        for (key, entry) in &services {
            let endpoints = endpoints(entry).filter(|(_, ip)| !cluster_ips.contains(ip));
            pointers.extend(endpoints.map(|(host, ip)| (*ip, format!("{host}.{key}"))));
        }
        let pod_cidrs = pod_cidrs.iter().filter_map(|cidr| cidr.parse().ok()).collect();
        Self { services, aliases, tasks, namespaces, pointers, pod_cidrs, bare_name_clients }
    }

    /// Looks up a name that has no trailing dot. `kind` matters only for a Service's own name,
    /// which has both addresses and ports.
    #[must_use]
    pub fn look_up(&self, name: &str, kind: RecordType) -> Answer {
        let name = name.to_ascii_lowercase();
        if name == DOMAIN {
            return Answer::Apex;
        }
        if let Some(labels) = labels_below(&name, REVERSE_DOMAIN) {
            return self.reverse(&labels);
        }
        let Some(labels) = labels_below(&name, DOMAIN) else { return Answer::OutOfZone };
        match labels.as_slice() {
            ["dns-version"] => Answer::Text(SCHEMA_VERSION),
            ["svc" | "pod"] | [_, "pod"] => Answer::NoData,
            [namespace, "svc"] if self.namespaces.contains(*namespace) => Answer::NoData,
            [prefix @ .., service, namespace, "svc"] => {
                let key = format!("{service}.{namespace}");
                let entry = self.services.get(&key);
                entry
                    .and_then(|entry| in_service(&key, entry, prefix, kind))
                    .or_else(|| self.alias(&name))
                    .or_else(|| self.swarm_name(prefix, service, namespace))
                    .unwrap_or(Answer::NxDomain)
            }
            [address, _, "pod"] => match address.replace('-', ".").parse::<Ipv4Addr>() {
                Ok(ip) => Answer::Addresses(BTreeSet::from([ip])),
                Err(_) => Answer::NxDomain,
            },
            _ => Answer::NxDomain,
        }
    }

    /// Like [`Self::look_up`], but for `bare_name_clients` it also resolves unqualified names to
    /// Services in the client's namespace.
    #[must_use]
    pub fn look_up_for(&self, client: Ipv4Addr, name: &str, kind: RecordType) -> Answer {
        let found = self.look_up(name, kind);
        let namespace = self.bare_name_clients.get(&client).filter(|_| found == Answer::OutOfZone);
        let own = namespace.map(|own| self.look_up(&qualified(&format!("{name}.{own}")), kind));
        own.filter(|answer| matches!(answer, Answer::Addresses(_))).unwrap_or(found)
    }

    /// The addresses of all Services that have `name` as an alias.
    fn alias(&self, name: &str) -> Option<Answer> {
        let keys = self.aliases.get(name.strip_suffix(DOMAIN)?.strip_suffix(".svc.")?)?;
        self.addresses_of(keys.iter())
    }

    /// The addresses of `tasks.NAME`, `tasks.PROJECT_NAME` or `PROJECT_NAME`.
    fn swarm_name(&self, prefix: &[&str], name: &str, namespace: &str) -> Option<Answer> {
        let services = || swarm::find(&self.tasks, &self.aliases, name, namespace).into_iter();
        match prefix {
            [] => self.addresses_of(services().map(|(key, _)| key)),
            ["tasks"] => {
                let found: BTreeSet<Ipv4Addr> =
                    services().flat_map(|(_, tasks)| &tasks.addresses).copied().collect();
                (!found.is_empty()).then_some(Answer::Addresses(found))
            }
            _ => None,
        }
    }

    fn addresses_of<'a>(&self, keys: impl Iterator<Item = &'a String>) -> Option<Answer> {
        let mut found = BTreeSet::new();
        for entry in keys.filter_map(|key| self.services.get(key)) {
            match entry {
                Entry::ClusterIp(ip, _) => found.extend([*ip]),
                Entry::Headless(_) => found.extend(endpoints(entry).map(|(_, ip)| *ip)),
                Entry::ExternalName(..) => {}
            }
        }
        (!found.is_empty()).then_some(Answer::Addresses(found))
    }

    fn reverse(&self, labels: &[&str]) -> Answer {
        let [d, c, b, a] = labels else { return Answer::OutOfZone };
        let Ok(ip) = format!("{a}.{b}.{c}.{d}").parse::<Ipv4Addr>() else {
            return Answer::OutOfZone;
        };
        let pairs = self.pointers.range((ip, String::new())..).take_while(|pair| pair.0 == ip);
        let names: BTreeSet<String> = pairs.map(|(_, name)| qualified(name)).collect();
        if !names.is_empty() {
            Answer::Pointers(names)
        } else if self.pod_cidrs.iter().any(|cidr| cidr.contains(ip)) {
            Answer::NxDomain
        } else {
            Answer::OutOfZone
        }
    }
}

fn labels_below<'a>(name: &'a str, domain: &str) -> Option<Vec<&'a str>> {
    Some(name.strip_suffix(domain)?.strip_suffix('.')?.split('.').collect())
}

fn qualified(name: &str) -> String {
    format!("{name}.svc.{DOMAIN}")
}

/// The endpoints that have DNS names. Only headless Services have any.
fn endpoints(entry: &Entry) -> impl Iterator<Item = &(String, Ipv4Addr)> {
    let slices = if let Entry::Headless(slices) = entry { slices.as_slice() } else { &[] };
    slices.iter().flat_map(|slice| &slice.endpoints)
}

/// The records of `<prefix>.<service>`, or `None` if that name does not exist.
fn in_service(key: &str, entry: &Entry, prefix: &[&str], kind: RecordType) -> Option<Answer> {
    match (prefix, entry) {
        ([], Entry::ExternalName(name, _)) => Some(Answer::Alias(name.clone())),
        // Not in the specification, but StatefulSets commonly discover their peers this way.
        ([], _) if kind == RecordType::SRV => Some(Answer::Ports(srv(key, entry, |_| true))),
        ([], Entry::ClusterIp(ip, _)) => Some(Answer::Addresses(BTreeSet::from([*ip]))),
        ([], Entry::Headless(_)) => {
            Some(Answer::Addresses(endpoints(entry).map(|(_, ip)| *ip).collect()))
        }
        ([label], _) => match label.strip_prefix('_') {
            Some(protocol) => {
                let found = srv(key, entry, |port| !port.0.is_empty() && port.1 == protocol);
                (!found.is_empty()).then_some(Answer::NoData)
            }
            None => {
                let named = endpoints(entry).filter(|(host, _)| host.as_str() == *label);
                let found: BTreeSet<Ipv4Addr> = named.map(|(_, ip)| *ip).collect();
                (!found.is_empty()).then_some(Answer::Addresses(found))
            }
        },
        ([name, protocol], _) => {
            let name = name.strip_prefix('_').filter(|name| !name.is_empty())?;
            let protocol = protocol.strip_prefix('_')?;
            let found = srv(key, entry, |port| port.0 == name && port.1 == protocol);
            (!found.is_empty()).then_some(Answer::Ports(found))
        }
        _ => None,
    }
}

/// The SRV records of a Service's `wanted` ports. Endpoints without ports have an unnamed port 0.
fn srv(key: &str, entry: &Entry, wanted: impl Fn(&Port) -> bool) -> Vec<Srv> {
    let mut found: BTreeMap<(String, u16), BTreeSet<Ipv4Addr>> = BTreeMap::new();
    let mut add = |name: &str, ports: &[Port], ip: Option<Ipv4Addr>| {
        for port in ports.iter().filter(|port| wanted(port)) {
            found.entry((qualified(name), port.2)).or_default().extend(ip);
        }
    };
    match entry {
        Entry::ClusterIp(ip, ports) => add(key, ports, Some(*ip)),
        Entry::ExternalName(_, ports) => add(key, ports, None),
        Entry::Headless(slices) => {
            let unnamed = [Port::default()];
            for slice in slices {
                let ports = if slice.ports.is_empty() { &unnamed[..] } else { &slice.ports[..] };
                for (host, ip) in &slice.endpoints {
                    add(&format!("{host}.{key}"), ports, Some(*ip));
                }
            }
        }
    }
    found.into_iter().map(|((target, port), addresses)| Srv { port, target, addresses }).collect()
}

#[cfg(test)]
#[path = "zone_test.rs"]
pub(super) mod tests;
