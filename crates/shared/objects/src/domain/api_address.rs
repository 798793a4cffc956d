//! The API address: a floating address that leads to a healthy master. The leader publishes it as a
//! load balancer Service, which agents serve like any other.

use std::net::Ipv4Addr;

use k8s_openapi::api::core::v1::Service;

use crate::load_balancer::{SPECIAL_NETWORKS, floating_address};
use crate::net::Ipv4Net;

/// Namespace of the Service.
pub const NAMESPACE: &str = "kube-system";
/// Name of the Service.
pub const NAME: &str = "quorate-api";
/// Its `loadBalancerClass`, for which the load balancer controller of every release skips it.
pub const CLASS: &str = "quorate.dev/api-address";
/// The port that clients connect to.
pub const PORT: u16 = 7001;
const FLAG: &str = "--api-address=";

/// An address that cannot be the API address.
#[derive(Debug, thiserror::Error)]
#[error("--api-address {address} {reason}; choose an unused address in the masters' subnet")]
pub struct Unusable {
    /// The rejected address.
    pub address: Ipv4Addr,
    /// Completes a sentence that begins with the address.
    pub reason: String,
}

/// Parses the value of the flag.
///
/// # Errors
/// A message for the argument parser.
pub fn parse(text: &str) -> Result<Ipv4Addr, &'static str> {
    text.parse().map_err(|_| "must be an IPv4 address without a port or prefix, such as 192.0.2.10")
}

/// Checks that a machine on a LAN could have the address.
///
/// # Errors
/// When it is in a special-purpose network or one of the cluster's CIDRs.
pub fn check(address: Ipv4Addr, pod_cidr: Ipv4Net, service_cidr: Ipv4Net) -> Result<(), Unusable> {
    let special =
        SPECIAL_NETWORKS.map(|(ip, prefix)| ("special-purpose network", Ipv4Net::new(ip, prefix)));
    let mut networks =
        special.into_iter().chain([("pod CIDR", pod_cidr), ("Service CIDR", service_cidr)]);
    match networks.find(|(_, network)| network.contains(address)) {
        Some((what, network)) => {
            Err(Unusable { address, reason: format!("is in the {what} {network}") })
        }
        None => Ok(()),
    }
}

/// The flag that gives a master the address.
#[must_use]
pub fn option(address: Ipv4Addr) -> String {
    format!("{FLAG}{address}")
}

/// The address among the flags that a master reports.
#[must_use]
pub fn from_options(options: &[String]) -> Option<Ipv4Addr> {
    options.iter().find_map(|option| option.strip_prefix(FLAG)?.parse().ok())
}

/// The URL of the API at the address.
#[must_use]
pub fn url(address: Ipv4Addr) -> String {
    format!("https://{address}:{PORT}")
}

/// Whether this is the Service of the API address.
#[must_use]
pub fn is_service(service: &Service) -> bool {
    service.metadata.name.as_deref() == Some(NAME)
        && service.metadata.namespace.as_deref() == Some(NAMESPACE)
        && service.spec.as_ref().and_then(|spec| spec.load_balancer_class.as_deref()) == Some(CLASS)
}

/// The API address, if this Service publishes it.
#[must_use]
pub fn published(service: &Service) -> Option<Ipv4Addr> {
    if is_service(service) { floating_address(service) } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reserved_networks_are_refused_by_name() {
        let (pods, services) = ("10.144.0.0/16".parse().unwrap(), "10.208.0.0/16".parse().unwrap());
        let check = |text| check(parse(text).unwrap(), pods, services);
        assert!(check("192.0.2.10").is_ok());
        for (text, reason) in [
            ("127.0.0.2", "special-purpose"),
            ("255.255.255.255", "special-purpose"),
            ("10.144.3.1", "pod CIDR"),
            ("10.208.0.9", "Service CIDR"),
        ] {
            let error = check(text).unwrap_err().to_string();
            assert!(error.starts_with("--api-address") && error.contains(reason), "{error}");
        }
    }
}
