//! EndpointSlice kind: defaults, validation and table columns.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, Ipv6Addr};

use jiff::Timestamp;
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointSlice};

use super::cells;
use super::endpoints::validate_port_identity;
use crate::error::Errors;
use crate::kind::{Typed, kind};
use crate::validation::names::{self, Check};
use crate::validation::ratchet;

const MAX_ENDPOINTS: usize = 1000;
const MAX_PORTS: usize = 20_000;
/// Of one endpoint.
const MAX_ADDRESSES: usize = 100;
const MAX_HINTS: usize = 8;

kind!(EndpointSlice {
    singular: "endpointslice",
    on_restore: RollBack,
    columns: ["NAME", "ADDRESSTYPE", "PORTS", "ENDPOINTS", "AGE"],
});

impl Typed for EndpointSlice {
    fn set_defaults(&mut self) {
        for endpoint in self.endpoints.iter_mut().flatten() {
            endpoint.conditions.get_or_insert_default();
        }
        for port in self.ports.iter_mut().flatten() {
            port.name.get_or_insert_default();
            port.protocol.get_or_insert_with(|| "TCP".into());
        }
    }

    fn validate(&self, errors: &mut Errors) {
        const TYPES: [&str; 3] = ["FQDN", "IPv4", "IPv6"];
        if self.address_type.is_empty() {
            errors.required("addressType", "");
        } else {
            errors.one_of("addressType", Some(&self.address_type), &TYPES);
        }
        for (index, endpoint) in self.endpoints.iter().flatten().enumerate() {
            if endpoint.addresses.is_empty() {
                errors.required(
                    format!("endpoints[{index}].addresses"),
                    "must contain at least 1 address",
                );
            }
        }
    }

    fn validate_update(&self, old: &Self, errors: &mut Errors) {
        errors.immutable("addressType", &self.address_type, &old.address_type);
    }

    fn validate_limits(&self, old: Option<&Self>, errors: &mut Errors) {
        ratchet::validate(self, old, validate_ratcheted, errors);
    }

    fn cells(&self, _now: Timestamp) -> Vec<String> {
        let ports = self.ports.iter().flatten();
        let ports = ports.map(|port| port.port.map_or_else(|| "*".into(), |p| p.to_string()));
        let addresses = self.endpoints.iter().flatten().flat_map(|one| one.addresses.iter());
        vec![
            self.address_type.clone(),
            cells::shortened(&ports.collect::<Vec<_>>(), 3, ",", "<unset>"),
            cells::shortened(&addresses.cloned().collect::<Vec<_>>(), 3, ",", "<unset>"),
        ]
    }
}

/// Rules that stored slices may violate.
fn validate_ratcheted(slice: &EndpointSlice, errors: &mut Errors) {
    errors.at_most("ports", slice.ports.as_ref().map_or(0, Vec::len), MAX_PORTS);
    let mut seen = BTreeSet::new();
    for (index, port) in slice.ports.iter().flatten().enumerate() {
        let path = format!("ports[{index}]");
        validate_port_identity(port.name.as_deref(), port.protocol.as_deref(), &path, errors);
        errors.check(format!("{path}.appProtocol"), port.app_protocol.as_deref(), names::label_key);
        let name = port.name.as_deref().unwrap_or_default();
        if !seen.insert(name) {
            errors.duplicate(format!("{path}.name"), name);
        }
    }
    let address_rule: fn(&str) -> Check = match slice.address_type.as_str() {
        "FQDN" => domain_name,
        "IPv6" => ipv6,
        _ => ipv4,
    };
    errors.at_most("endpoints", slice.endpoints.as_ref().map_or(0, Vec::len), MAX_ENDPOINTS);
    for (index, endpoint) in slice.endpoints.iter().flatten().enumerate() {
        validate_endpoint(endpoint, address_rule, &format!("endpoints[{index}]"), errors);
    }
}

fn validate_endpoint(
    endpoint: &Endpoint,
    address_rule: fn(&str) -> Check,
    path: &str,
    errors: &mut Errors,
) {
    let at = |field: &str| format!("{path}.{field}");
    errors.at_most(at("addresses"), endpoint.addresses.len(), MAX_ADDRESSES);
    for (index, address) in endpoint.addresses.iter().enumerate() {
        errors.check(format!("{path}.addresses[{index}]"), Some(address), address_rule);
    }
    errors.check(at("hostname"), endpoint.hostname.as_deref(), names::dns1123_label);
    errors.check(at("nodeName"), endpoint.node_name.as_deref(), names::dns1123_subdomain);
    let Some(hints) = &endpoint.hints else { return };
    let zones: Vec<_> = hints.for_zones.iter().flatten().map(|zone| zone.name.as_str()).collect();
    validate_hints(&zones, names::label_value, &at("hints.forZones"), errors);
    let nodes: Vec<_> = hints.for_nodes.iter().flatten().map(|node| node.name.as_str()).collect();
    validate_hints(&nodes, names::dns1123_subdomain, &at("hints.forNodes"), errors);
}

fn validate_hints(hints: &[&str], rule: fn(&str) -> Check, path: &str, errors: &mut Errors) {
    errors.at_most(path, hints.len(), MAX_HINTS);
    for (index, name) in hints.iter().copied().enumerate().take(MAX_HINTS) {
        let path = format!("{path}[{index}].name");
        errors.check(&path, Some(name), rule);
        if hints[..index].contains(&name) {
            errors.duplicate(path, name);
        }
    }
}

fn ipv4(text: &str) -> Check {
    text.parse::<Ipv4Addr>().map_err(|_| "must be a valid IPv4 address, (e.g. 10.9.8.7)")?;
    names::routable_ip(text)
}

fn ipv6(text: &str) -> Check {
    text.parse::<Ipv6Addr>().map_err(|_| "must be a valid IPv6 address, (e.g. 2001:db8::ffff)")?;
    names::routable_ip(text)
}

fn domain_name(text: &str) -> Check {
    let name = text.strip_suffix('.').unwrap_or(text);
    names::dns1123_subdomain(name)?;
    if !name.contains('.') {
        return Err("should be a domain with at least two segments separated by dots".into());
    }
    name.split('.').try_for_each(names::dns1123_label)
}

#[cfg(test)]
#[path = "endpoint_slice_test.rs"]
mod tests;
