//! Address pool of load balancers: parses and validates its ConfigMap. No I/O.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::ops::RangeInclusive;

use k8s_openapi::api::core::v1::ConfigMap;
use quorate_objects::load_balancer::{AddressCommand, SPECIAL_NETWORKS};
use quorate_objects::names::dns1123_label;
use quorate_objects::net::Ipv4Net;

/// Namespace and name of the pool's ConfigMap.
pub const NAMESPACE: &str = "kube-system";
pub const NAME: &str = "load-balancer-pool";
const KEY: &str = "addresses";
const COMMAND: &str = "command";
const CLUSTER: &str = "clusterID";
const MAX_ENTRIES: usize = 1024;
/// Maximum characters of user input that an error message quotes.
const MAX_QUOTED_CHARS: usize = 64;

/// Addresses that the cluster uses for something else.
pub struct InUse<'a> {
    pub pod_cidr: Ipv4Net,
    pub service_cidr: Ipv4Net,
    /// The addresses of nodes and masters, and the API address.
    pub machines: &'a BTreeSet<Ipv4Addr>,
}

/// A valid pool.
#[derive(Debug)]
pub struct Pool {
    ranges: Vec<RangeInclusive<Ipv4Addr>>,
    pub command: Option<AddressCommand>,
}

impl Pool {
    /// Parses the ConfigMap.
    ///
    /// # Errors
    /// A description of the first invalid entry.
    pub fn parse(config: &ConfigMap, in_use: &InUse<'_>) -> Result<Self, String> {
        let invalid = |error: String| format!("ConfigMap {NAMESPACE}/{NAME} is invalid: {error}");
        let ranges = ranges(config, in_use).map_err(invalid)?;
        Ok(Self { ranges, command: command(config).map_err(invalid)? })
    }

    pub fn contains(&self, ip: Ipv4Addr) -> bool {
        self.ranges.iter().any(|range| range.contains(&ip))
    }

    /// The addresses in the order in which they are listed.
    pub fn addresses(&self) -> impl Iterator<Item = Ipv4Addr> + '_ {
        self.ranges.iter().cloned().flatten()
    }
}

/// Truncates and quotes user input for an error message.
pub fn quoted(text: &str) -> String {
    format!("{:?}", text.chars().take(MAX_QUOTED_CHARS).collect::<String>())
}

fn command(config: &ConfigMap) -> Result<Option<AddressCommand>, String> {
    let value = |key: &str| Some(config.data.as_ref()?.get(key)?.trim());
    match (value(COMMAND), value(CLUSTER)) {
        (None, None) => Ok(None),
        (Some(name), Some(id)) => AddressCommand::new(name, id).map(Some).ok_or_else(|| {
            let (key, text, rule) = if dns1123_label(name).is_err() {
                (COMMAND, name, "name a file in /etc/quorate/address-commands")
            } else {
                (CLUSTER, id, "be the ID that `quorate status` prints")
            };
            format!(
                "data.{key} {} must {rule}; use only lowercase letters, digits and dashes",
                quoted(text)
            )
        }),
        _ => Err(format!(
            "set both data.{COMMAND} and data.{CLUSTER}, or neither; `quorate status` prints the ID"
        )),
    }
}

fn ranges(config: &ConfigMap, in_use: &InUse<'_>) -> Result<Vec<RangeInclusive<Ipv4Addr>>, String> {
    let keys = config.data.iter().flat_map(|data| data.keys());
    let unknown = keys.filter(|key| ![KEY, COMMAND, CLUSTER].contains(&key.as_str()));
    let binary = config.binary_data.iter().flat_map(|data| data.keys());
    if let Some(key) = unknown.chain(binary).next() {
        return Err(format!(
            "unknown key {}; data takes {KEY}, {COMMAND} and {CLUSTER}",
            quoted(key)
        ));
    }
    let text = config.data.as_ref().and_then(|data| data.get(KEY)).map_or("", String::as_str);
    let entries: Vec<&str> =
        text.split([',', '\n']).map(str::trim).filter(|entry| !entry.is_empty()).collect();
    if entries.is_empty() || entries.len() > MAX_ENTRIES {
        return Err(format!("data.{KEY} must list 1 to {MAX_ENTRIES} addresses, ranges or CIDRs"));
    }
    let mut ranges = Vec::new();
    for entry in entries {
        let range = parse_entry(entry).ok_or_else(|| {
            format!(
                "{} is not an IPv4 address, an ascending range such as 192.0.2.10-192.0.2.19, or a \
                 CIDR without host bits; separate entries with commas or newlines",
                quoted(entry)
            )
        })?;
        if let Some(conflict) = conflict(&range, in_use) {
            return Err(format!(
                "{} overlaps {conflict}; list only unused addresses",
                quoted(entry)
            ));
        }
        ranges.push(range);
    }
    Ok(ranges)
}

fn parse_entry(entry: &str) -> Option<RangeInclusive<Ipv4Addr>> {
    if let Some((address, _)) = entry.split_once('/') {
        let network: Ipv4Net = entry.parse().ok()?;
        // 192.0.2.240/24 is more likely a mistake than a request for the whole LAN.
        if address.parse::<Ipv4Addr>().ok()? != network.network() {
            return None;
        }
        // The first and the last address may be the LAN's network and broadcast addresses.
        let margin = u64::from(network.size() > 2);
        return Some(network.nth(margin)?..=network.nth(network.size() - 1 - margin)?);
    }
    let (first, last) = entry.split_once('-').unwrap_or((entry, entry));
    let first: Ipv4Addr = first.trim().parse().ok()?;
    let last: Ipv4Addr = last.trim().parse().ok()?;
    (first <= last).then_some(first..=last)
}

fn conflict(range: &RangeInclusive<Ipv4Addr>, in_use: &InUse<'_>) -> Option<String> {
    let special = SPECIAL_NETWORKS
        .map(|(ip, prefix)| ("the special-purpose network", Ipv4Net::new(ip, prefix)));
    let cluster = [("the pod CIDR", in_use.pod_cidr), ("the Service CIDR", in_use.service_cidr)];
    for (what, network) in special.into_iter().chain(cluster) {
        if network.contains(*range.start()) || range.contains(&network.network()) {
            return Some(format!("{what} {network}"));
        }
    }
    let machine = in_use.machines.range(range.clone()).next()?;
    Some(format!("{machine}, the address of a node or master, or the API address"))
}

#[cfg(test)]
#[path = "pool_test.rs"]
pub(super) mod tests;
