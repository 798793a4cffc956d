//! Rejection of Service settings that nodes cannot serve: SCTP and IPv6. Values that the stored
//! object already has are accepted.

use std::net::IpAddr;

use k8s_openapi::api::core::v1::Service;

use crate::error::Errors;
use crate::validation::ratchet;

const IPV4_ONLY: &str = "this cluster supports only IPv4";

/// Checks a Service's protocols, IP families and addresses.
pub(crate) fn validate_service(new: &Service, old: Option<&Service>, errors: &mut Errors) {
    ratchet::validate(new, old, check_service, errors);
}

fn check_service(service: &Service, errors: &mut Errors) {
    let Some(spec) = &service.spec else { return };
    for (index, port) in spec.ports.iter().flatten().enumerate() {
        if port.protocol.as_deref() == Some("SCTP") {
            let text = format!("SCTP is not supported; use TCP or UDP for port {}", port.port);
            errors.invalid(format!("spec.ports[{index}].protocol"), "SCTP", text);
        }
    }
    match spec.ip_family_policy.as_deref() {
        Some(policy @ "RequireDualStack") => {
            let text = format!("{IPV4_ONLY}; use SingleStack or PreferDualStack");
            errors.invalid("spec.ipFamilyPolicy", policy, text);
        }
        policy => errors.one_of("spec.ipFamilyPolicy", policy, &["PreferDualStack", "SingleStack"]),
    }
    for (index, family) in spec.ip_families.iter().flatten().enumerate() {
        let path = format!("spec.ipFamilies[{index}]");
        if family == "IPv6" {
            errors.invalid(path, family, format!("{IPV4_ONLY}; list only IPv4, or omit the field"));
        } else {
            errors.one_of(path, Some(family.as_str()), &["IPv4"]);
        }
    }
    for (path, address) in
        [("spec.clusterIP", &spec.cluster_ip), ("spec.loadBalancerIP", &spec.load_balancer_ip)]
    {
        reject_ipv6(path.to_owned(), address.as_deref().unwrap_or_default(), errors);
    }
    for (index, address) in spec.cluster_ips.iter().flatten().enumerate() {
        reject_ipv6(format!("spec.clusterIPs[{index}]"), address, errors);
    }
    for (index, address) in spec.external_ips.iter().flatten().enumerate() {
        let path = format!("spec.externalIPs[{index}]");
        if address.parse::<IpAddr>().is_ok() {
            reject_ipv6(path, address, errors);
        } else {
            errors.invalid(path, address, "must be a valid IP address, (e.g. 10.9.8.7)");
        }
    }
}

fn reject_ipv6(path: String, address: &str, errors: &mut Errors) {
    if address.parse::<IpAddr>().is_ok_and(|address| address.is_ipv6()) {
        errors.invalid(
            path,
            address,
            format!("{IPV4_ONLY}; use an IPv4 address, or remove this one"),
        );
    }
}

#[cfg(test)]
#[path = "unsupported_test.rs"]
mod tests;
