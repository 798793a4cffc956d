//! nftables ruleset for Services: renders the transactions that create and update a node's table.
//! No I/O. All names in it consist of addresses and numbers, never of user-supplied text.
//!
//! A verdict map sends a connection's first packet to its frontend's chain, which picks an endpoint
//! and applies DNAT, so the cost does not grow with the number of Services.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddrV4};

use quorate_objects::net::Ipv4Net;

use super::table::{Exposure, Frontend, Key, Protocol, Table};
use crate::host::iptables::SERVICE_MARK;

/// An empty chain that `prerouting` jumps to. If that reference is gone, the table was flushed.
pub const SENTINEL: &str = "sentinel";
/// Connection mark bit that requests masquerading, so that replies return through this node.
const MASQUERADE_MARK: &str = "0x8000";
const DESTINATION: &str = "ip daddr . meta l4proto . th dport";
const DESTINATION_TYPE: &str = "ipv4_addr . inet_proto . inet_service";
/// Maximum number of clients tracked per endpoint for session affinity.
const MAX_AFFINITY_CLIENTS: u32 = 65_535;
/// A frontend with up to this many endpoints gets a rule for each, instead of a map. The kernel and `nft`
/// go through all maps of a table for each change, and for each new map.
const MAX_ENDPOINTS_AS_RULES: usize = 8;

/// Everything about the node that the rules depend on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ruleset {
    pub name: String,
    pub pod_cidr: Ipv4Net,
    /// The kernel has `br_netfilter`, so it also translates replies between pods of one bridge.
    pub bridge_netfilter: bool,
    /// Other agents may have tables on this host, as in `quorate up`.
    pub shared_host: bool,
}

/// The lines of an `nft` transaction on one table.
struct Transaction<'a> {
    table: &'a str,
    lines: Vec<String>,
}

impl Transaction<'_> {
    fn push(&mut self, command: &str, rest: &str) {
        self.lines.push(format!("{command} ip {} {rest}", self.table));
    }

    fn chain(&mut self, name: &str, hook: &str, rules: &[String]) {
        let definition =
            if hook.is_empty() { String::new() } else { format!("{{ type {hook}; }}") };
        self.push("add chain", &format!("{name} {definition}"));
        for rule in rules {
            self.push("add rule", &format!("{name} {rule}"));
        }
    }

    fn finish(self) -> String {
        self.lines.join("\n") + "\n"
    }
}

impl Ruleset {
    /// The transaction that replaces the whole table.
    #[must_use]
    pub fn create(&self, table: &Table) -> String {
        let mut txn = Transaction { table: &self.name, lines: Vec::new() };
        for command in ["add table", "delete table", "add table"] {
            txn.push(command, "");
        }
        for map in ["cluster-ips", "external"] {
            txn.push("add map", &format!("{map} {{ type {DESTINATION_TYPE} : verdict; }}"));
        }
        txn.push("add set", &format!("no-endpoints {{ type {DESTINATION_TYPE}; }}"));
        txn.push("add map", "all-ports { type ipv4_addr : verdict; }");
        txn.push("add set", "all-ports-no-endpoints { type ipv4_addr; }");
        txn.chain(SENTINEL, "", &[]);
        // All of these hooks run before Docker's.
        let dispatch = [
            format!("ip saddr {} {DESTINATION} vmap @cluster-ips", self.pod_cidr),
            format!("{DESTINATION} vmap @external"),
            format!("ip saddr {} ip daddr vmap @all-ports", self.pod_cidr),
            format!("jump {SENTINEL}"),
        ];
        txn.chain("prerouting", "nat hook prerouting priority -110", &dispatch);
        output_chain(&mut txn);
        self.postrouting_chain(&mut txn);
        txn.chain(
            "refuse",
            "",
            &["meta l4proto tcp reject with tcp reset".into(), "reject".into()],
        );
        for hook in ["input", "forward", "output"] {
            let rules =
                [format!("{DESTINATION} @no-endpoints"), "ip daddr @all-ports-no-endpoints".into()]
                    .map(|unserved| format!("ct state new {unserved} goto refuse"));
            txn.chain(
                &format!("filter-{hook}"),
                &format!("filter hook {hook} priority -10"),
                &rules,
            );
        }
        // A floating address belongs to the host, but must not expose the host's processes or host
        // ports.
        txn.push("add set", "floating { type ipv4_addr; }");
        let not_a_service = format!("meta l4proto != icmp ct mark & {SERVICE_MARK} == 0");
        for hook in ["input", "forward"] {
            let rule =
                format!("ct state new ct original ip daddr @floating {not_a_service} goto refuse");
            txn.push("add rule", &format!("filter-{hook} {rule}"));
        }
        change_floating(&mut txn, &Table::new(), table);
        reset_rules(&mut txn);
        change_lost(&mut txn, &Table::new(), table);
        for (key, frontend) in table {
            self.change(&mut txn, *key, None, Some(frontend));
        }
        txn.finish()
    }

    /// The transaction that changes the frontends at `keys` from `old` to `new`.
    #[must_use]
    pub fn update(&self, old: &Table, new: &Table, keys: &BTreeSet<Key>) -> String {
        let mut txn = Transaction { table: &self.name, lines: Vec::new() };
        for key in keys {
            self.change(&mut txn, *key, old.get(key), new.get(key));
        }
        change_floating(&mut txn, old, new);
        change_lost(&mut txn, old, new);
        if self.shared_host {
            // The newest output hook translates the host's own connections. Recreate this one so
            // that it takes precedence over that of a killed agent, whose endpoints are stale.
            txn.push("delete chain", "output");
            output_chain(&mut txn);
        }
        txn.finish()
    }

    fn postrouting_chain(&self, txn: &mut Transaction<'_>) {
        let pods = self.pod_cidr;
        let mut rules = Vec::new();
        if self.bridge_netfilter {
            // Hairpin: a pod that reaches itself through a Service must not see its own address as
            // the source.
            let ips = (0..pods.size().min(256)).filter_map(|offset| pods.nth(offset));
            let pairs: Vec<String> = ips.map(|ip| format!("{ip} . {ip}")).collect();
            let pairs = pairs.join(", ");
            txn.push(
                "add set",
                &format!("hairpin {{ type ipv4_addr . ipv4_addr; elements = {{ {pairs} }} }}"),
            );
            rules.push("ct status dnat ip saddr . ip daddr @hairpin masquerade".to_owned());
        } else {
            rules.push(format!("ct status dnat ip saddr {pods} ip daddr {pods} masquerade"));
        }
        let marked = format!("ct mark & {MASQUERADE_MARK} != 0");
        if let Some(gateway) = pods.nth(1).filter(|_| !self.shared_host) {
            // The overlay device has no address, so SNAT to the bridge's, which other nodes route
            // back through the overlay.
            rules.push(format!("{marked} oifname \"qr-*\" snat to {gateway}"));
        }
        rules.push(format!("{marked} masquerade fully-random"));
        // The first NAT decision is final, so this keeps Docker from masquerading traffic between pods,
        // whatever the order of its rules.
        rules.push(format!("ip saddr {pods} oifname \"qr*\" snat to ip saddr"));
        // Docker has the same rule, but does not restore it after a firewall reload.
        rules.push(format!("ip saddr {pods} masquerade"));
        txn.chain("postrouting", "nat hook postrouting priority 90", &rules);
    }

    fn change(
        &self,
        txn: &mut Transaction<'_>,
        key: Key,
        old: Option<&Frontend>,
        new: Option<&Frontend>,
    ) {
        let chain = chain_name(key);
        let element = match key.1 {
            Protocol::Any => key.0.ip().to_string(),
            protocol => format!("{} . {protocol} . {}", key.0.ip(), key.0.port()),
        };
        let has_chain = |frontend: &&Frontend| !frontend.backends.is_empty();
        if let Some(old) = old {
            txn.push("delete element", &format!("{} {{ {element} }}", collection(key, old)));
        }
        if old.filter(has_chain).is_some() {
            txn.push("flush chain", &chain);
            txn.push("delete chain", &chain);
        }
        // Endpoints that remain keep their session affinity sets.
        let (before, after) = (sticky_endpoints(key, old), sticky_endpoints(key, new));
        for name in before.keys().filter(|name| !after.contains_key(*name)) {
            txn.push("flush chain", name);
            txn.push("delete chain", name);
            txn.push("delete set", name);
        }
        for (name, (backend, seconds)) in
            after.iter().filter(|(name, _)| !before.contains_key(*name))
        {
            let options =
                format!("flags dynamic,timeout; timeout {seconds}s; size {MAX_AFFINITY_CLIENTS};");
            txn.push("add set", &format!("{name} {{ type ipv4_addr; {options} }}"));
            txn.chain(name, "", &[format!("update @{name} {{ ip saddr }}"), dnat(key.1, *backend)]);
        }
        let Some(new) = new else { return };
        if has_chain(&new) {
            txn.chain(&chain, "", &self.frontend_rules(key, new));
            txn.push(
                "add element",
                &format!("{} {{ {element} : goto {chain} }}", collection(key, new)),
            );
        } else {
            txn.push("add element", &format!("{} {{ {element} }}", collection(key, new)));
        }
    }

    fn frontend_rules(&self, key: Key, frontend: &Frontend) -> Vec<String> {
        let not_a_local_pod = format!("ip saddr != {}", self.pod_cidr);
        let mut rules = Vec::new();
        if let Some(ranges) = &frontend.source_ranges {
            // A set, because the kernel limits the number of matches in one rule.
            let allowed: Vec<String> = ranges.iter().map(Ipv4Net::to_string).collect();
            rules.push(match allowed.join(", ").as_str() {
                "" => "drop".to_owned(),
                allowed => format!("ip saddr != {{ {allowed} }} drop"),
            });
        }
        rules.push(format!("ct mark set ct mark | {SERVICE_MARK}"));
        if let Some(local) = &frontend.local_backends {
            let remote_client = format!("{not_a_local_pod} fib saddr type != local");
            rules.extend(
                pick(key, frontend, local).iter().map(|rule| format!("{remote_client} {rule}")),
            );
        }
        rules.push(format!("{not_a_local_pod} ct mark set ct mark | {MASQUERADE_MARK}"));
        rules.extend(pick(key, frontend, &frontend.backends));
        rules
    }
}

fn output_chain(txn: &mut Transaction<'_>) {
    let mut rules =
        Vec::from(["cluster-ips", "external"].map(|map| format!("{DESTINATION} vmap @{map}")));
    rules.push("ip daddr vmap @all-ports".to_owned());
    txn.chain("output", "nat hook output priority -110", &rules);
}

fn change_floating(txn: &mut Transaction<'_>, old: &Table, new: &Table) {
    let addresses = |table: &Table| -> BTreeSet<Ipv4Addr> {
        let floating = table.iter().filter(|(_, frontend)| frontend.exposure == Exposure::Floating);
        floating.map(|(key, _)| *key.0.ip()).collect()
    };
    let (old, new) = (addresses(old), addresses(new));
    for ip in old.difference(&new) {
        txn.push("delete element", &format!("floating {{ {ip} }}"));
    }
    for ip in new.difference(&old) {
        txn.push("add element", &format!("floating {{ {ip} }}"));
    }
}

/// Answers each packet to a lost endpoint with a reset. The rule first undoes the DNAT, because with
/// `br_netfilter` the kernel sends a reset to a pod without translating it.
fn reset_rules(txn: &mut Transaction<'_>) {
    txn.push("add set", "lost { type ipv4_addr . ipv4_addr . inet_service; }");
    let is_lost = "ct status dnat ct original ip daddr . ip daddr . tcp dport @lost";
    let undo = "ip daddr set ct original ip daddr tcp dport set ct original proto-dst";
    for hook in ["input", "forward", "output"] {
        txn.push("add rule", &format!("filter-{hook} {is_lost} {undo} goto refuse"));
    }
    // A connection that began at a floating address's previous holder cannot continue here. Its
    // endpoint may be dead or behind a strict firewall, so the reset is not left to that.
    let midstream = "ip daddr @floating tcp flags & syn == 0";
    for hook in ["input", "forward"] {
        let rule = format!("ct state new ct original {midstream} {undo} goto refuse");
        txn.push("add rule", &format!("filter-{hook} {rule}"));
    }
    txn.push("add rule", &format!("filter-input ct state invalid {midstream} goto refuse"));
}

fn change_lost(txn: &mut Transaction<'_>, old: &Table, new: &Table) {
    let [old, new] = [old, new].map(|table| -> BTreeSet<(Ipv4Addr, SocketAddrV4)> {
        table
            .iter()
            .flat_map(|(key, one)| one.lost.iter().map(move |lost| (*key.0.ip(), *lost)))
            .collect()
    });
    for (command, elements) in [("delete element", &old - &new), ("add element", &new - &old)] {
        for (ip, lost) in elements {
            txn.push(command, &format!("lost {{ {ip} . {} . {} }}", lost.ip(), lost.port()));
        }
    }
}

/// Name of the map or set that holds a frontend's address.
fn collection((_, protocol): Key, frontend: &Frontend) -> &'static str {
    match frontend.exposure {
        _ if protocol == Protocol::Any && frontend.backends.is_empty() => "all-ports-no-endpoints",
        _ if protocol == Protocol::Any => "all-ports",
        _ if frontend.backends.is_empty() => "no-endpoints",
        Exposure::ClusterIp => "cluster-ips",
        _ => "external",
    }
}

fn chain_name((address, protocol): Key) -> String {
    format!("service-{}-{protocol}-{}", address.ip(), address.port())
}

fn endpoint_name(key: Key, backend: SocketAddrV4, seconds: u32) -> String {
    format!("{}-to-{}-{}-{seconds}s", chain_name(key), backend.ip(), backend.port())
}

/// The frontend's session affinity endpoints, by name. Each has a chain and a set of clients with
/// that name.
fn sticky_endpoints(
    key: Key,
    frontend: Option<&Frontend>,
) -> BTreeMap<String, (SocketAddrV4, u32)> {
    let Some((frontend, seconds)) = frontend.and_then(|f| Some((f, f.affinity_seconds?))) else {
        return BTreeMap::new();
    };
    let all = frontend.backends.iter().chain(frontend.local_backends.iter().flatten());
    all.map(|backend| (endpoint_name(key, *backend, seconds), (*backend, seconds))).collect()
}

fn dnat(protocol: Protocol, backend: SocketAddrV4) -> String {
    match protocol {
        Protocol::Any => format!("dnat to {}", backend.ip()),
        protocol => format!("meta l4proto {protocol} dnat to {backend}"),
    }
}

/// Rules that send a connection to one of `backends`.
fn pick(key: Key, frontend: &Frontend, backends: &BTreeSet<SocketAddrV4>) -> Vec<String> {
    let random = |kind: &str, choices: Vec<String>| {
        let numbered: Vec<String> = choices
            .iter()
            .enumerate()
            .map(|(index, choice)| format!("{index} : {choice}"))
            .collect();
        format!("numgen random mod {} {kind} {{ {} }}", choices.len(), numbered.join(", "))
    };
    if backends.is_empty() {
        return vec!["drop".to_owned()];
    }
    let Some(seconds) = frontend.affinity_seconds else {
        if backends.len() <= MAX_ENDPOINTS_AS_RULES {
            // Each rule takes an equal share of what the rules before it have left.
            let rule = |(left, backend): (usize, &SocketAddrV4)| match left {
                1 => dnat(key.1, *backend),
                _ => format!("numgen random mod {left} == 0 {}", dnat(key.1, *backend)),
            };
            return (1..=backends.len()).rev().zip(backends).map(rule).collect();
        }
        if key.1 == Protocol::Any {
            let targets = backends.iter().map(|backend| backend.ip().to_string());
            return vec![format!("dnat to {}", random("map", targets.collect()))];
        }
        let targets =
            backends.iter().map(|backend| format!("{} . {}", backend.ip(), backend.port()));
        return vec![format!(
            "meta l4proto {} dnat ip addr . port to {}",
            key.1,
            random("map", targets.collect())
        )];
    };
    let names = || backends.iter().map(|backend| endpoint_name(key, *backend, seconds));
    let known_clients = names().map(|name| format!("ip saddr @{name} goto {name}"));
    known_clients
        .chain([random("vmap", names().map(|name| format!("goto {name}")).collect())])
        .collect()
}

#[cfg(test)]
#[path = "ruleset_test.rs"]
mod tests;
