//! EndpointSlice kind: defaults, validation and table columns.

use std::net::IpAddr;

use jiff::Timestamp;
use k8s_openapi::api::discovery::v1::EndpointSlice;

use super::endpoints::validate_port_identity;
use crate::error::Errors;
use crate::kind::{Column, Kind, Ops, Typed};
use crate::validation::{pod_spec, ratchet};
use crate::values::time;

/// EndpointSlice.
pub static KIND: Kind = Kind {
    group: "discovery.k8s.io",
    version: "v1",
    kind: "EndpointSlice",
    plural: "endpointslices",
    singular: "endpointslice",
    short_names: &[],
    categories: &[],
    namespaced: true,
    has_status: false,
    selectable: &[],
    columns: &[
        Column::new("NAME"),
        Column::new("ADDRESSTYPE"),
        Column::new("PORTS"),
        Column::new("ENDPOINTS"),
        Column::new("AGE"),
    ],
    ops: Ops::of::<EndpointSlice>(),
};

impl Typed for EndpointSlice {
    fn kind() -> &'static Kind {
        &KIND
    }

    fn set_defaults(&mut self) {
        for port in self.ports.iter_mut().flatten() {
            port.name.get_or_insert_default();
            pod_spec::default_text(&mut port.protocol, "TCP");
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

    fn cells(&self, now: Timestamp) -> Vec<String> {
        let ports = self.ports.iter().flatten();
        let ports = ports.map(|port| port.port.map_or_else(|| "*".into(), |p| p.to_string()));
        let addresses = self.endpoints.iter().flatten().flat_map(|one| one.addresses.iter());
        vec![
            self.metadata.name.clone().unwrap_or_default(),
            self.address_type.clone(),
            shortened(ports.collect()),
            shortened(addresses.cloned().collect()),
            time::age_of(self.metadata.creation_timestamp.as_ref(), now),
        ]
    }
}

/// At most three, and how many more.
fn shortened(list: Vec<String>) -> String {
    const MAX_SHOWN: usize = 3;
    match list.len() {
        0 => "<unset>".into(),
        count if count > MAX_SHOWN => {
            format!("{} + {} more...", list[..MAX_SHOWN].join(","), count - MAX_SHOWN)
        }
        _ => list.join(","),
    }
}

/// Rules that stored slices may violate.
fn validate_ratcheted(slice: &EndpointSlice, errors: &mut Errors) {
    for (index, port) in slice.ports.iter().flatten().enumerate() {
        let path = format!("ports[{index}]");
        validate_port_identity(port.name.as_deref(), port.protocol.as_deref(), &path, errors);
    }
    if slice.address_type == "FQDN" {
        return;
    }
    for (endpoint_index, endpoint) in slice.endpoints.iter().flatten().enumerate() {
        for (index, address) in endpoint.addresses.iter().enumerate() {
            // Either family passes: the controller mirrors all Endpoints into IPv4 slices.
            if address.parse::<IpAddr>().is_err() {
                let path = format!("endpoints[{endpoint_index}].addresses[{index}]");
                errors.invalid(path, address, "must be a valid IP address, (e.g. 10.9.8.7)");
            }
        }
    }
}

#[cfg(test)]
#[path = "endpoint_slice_test.rs"]
mod tests;
