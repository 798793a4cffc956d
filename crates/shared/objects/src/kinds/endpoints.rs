//! Endpoints kind: defaults, validation and table columns.

use std::net::IpAddr;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{EndpointSubset, Endpoints};

use super::cells;
use crate::error::Errors;
use crate::kind::{Typed, kind};
use crate::validation::{names, pod_spec, ratchet};

kind!(Endpoints {
    singular: "endpoints",
    short_names: &["ep"],
    on_restore: RollBack,
    columns: ["NAME", "ENDPOINTS", "AGE"],
});

impl Typed for Endpoints {
    fn set_defaults(&mut self) {
        let ports = self.subsets.iter_mut().flatten().flat_map(|subset| subset.ports.iter_mut());
        for port in ports.flatten() {
            pod_spec::default_text(&mut port.protocol, "TCP");
        }
    }

    fn validate(&self, errors: &mut Errors) {
        for (index, subset) in self.subsets.iter().flatten().enumerate() {
            validate_subset(subset, &format!("subsets[{index}]"), errors);
        }
    }

    fn validate_limits(&self, old: Option<&Self>, errors: &mut Errors) {
        ratchet::validate(self, old, validate_ratcheted, errors);
    }

    fn cells(&self, _now: Timestamp) -> Vec<String> {
        let mut shown = Vec::new();
        for subset in self.subsets.iter().flatten() {
            let addresses = subset.addresses.as_deref().unwrap_or_default();
            let ports = subset.ports.as_deref().unwrap_or_default();
            for address in addresses {
                if ports.is_empty() {
                    shown.push(address.ip.clone());
                }
                shown.extend(ports.iter().map(|port| format!("{}:{}", address.ip, port.port)));
            }
        }
        vec![cells::shortened(&shown, 3, ",", "<none>")]
    }
}

fn validate_subset(subset: &EndpointSubset, path: &str, errors: &mut Errors) {
    let ready = subset.addresses.as_deref().unwrap_or_default();
    let others = subset.not_ready_addresses.as_deref().unwrap_or_default();
    if ready.is_empty() && others.is_empty() {
        errors.required(path, "must specify `addresses` or `notReadyAddresses`");
    }
    for (field, list) in [("addresses", ready), ("notReadyAddresses", others)] {
        for (index, address) in list.iter().enumerate() {
            if address.ip.parse::<IpAddr>().is_err() {
                let path = format!("{path}.{field}[{index}].ip");
                let text = "must be a valid IP address, (e.g. 10.9.8.7 or 2001:db8::ffff)";
                errors.invalid(path, &address.ip, text);
            }
        }
    }
    let ports = subset.ports.as_deref().unwrap_or_default();
    for (index, port) in ports.iter().enumerate() {
        let path = format!("{path}.ports[{index}]");
        if ports.len() > 1 && port.name.as_deref().unwrap_or_default().is_empty() {
            errors.required(format!("{path}.name"), "");
        }
        pod_spec::validate_port(port.port, format!("{path}.port"), errors);
    }
}

/// Rules that stored Endpoints may violate. Loopback addresses pass, unlike in Kubernetes: the
/// masters and nodes of a cluster on one machine have them.
fn validate_ratcheted(endpoints: &Endpoints, errors: &mut Errors) {
    for (subset_index, subset) in endpoints.subsets.iter().flatten().enumerate() {
        for (index, port) in subset.ports.iter().flatten().enumerate() {
            let path = format!("subsets[{subset_index}].ports[{index}]");
            validate_port_identity(port.name.as_deref(), port.protocol.as_deref(), &path, errors);
            let protocol = port.app_protocol.as_deref();
            errors.check(format!("{path}.appProtocol"), protocol, names::label_key);
        }
        for (field, list) in
            [("addresses", &subset.addresses), ("notReadyAddresses", &subset.not_ready_addresses)]
        {
            for (index, address) in list.iter().flatten().enumerate() {
                let at = |name: &str| format!("subsets[{subset_index}].{field}[{index}].{name}");
                errors.check(at("ip"), Some(&address.ip), names::routable_ip);
                let hostname = names::non_empty(&address.hostname);
                errors.check(at("hostname"), hostname, names::dns1123_label);
                errors.check(
                    at("nodeName"),
                    address.node_name.as_deref(),
                    names::dns1123_subdomain,
                );
            }
        }
    }
}

/// Checks the name and protocol, by which a Service finds the port.
pub(super) fn validate_port_identity(
    name: Option<&str>,
    protocol: Option<&str>,
    path: &str,
    errors: &mut Errors,
) {
    let name = name.filter(|name| !name.is_empty());
    errors.check(format!("{path}.name"), name, names::dns1123_label);
    errors.one_of(format!("{path}.protocol"), protocol, &["SCTP", "TCP", "UDP"]);
}

#[cfg(test)]
#[path = "endpoints_test.rs"]
mod tests;
