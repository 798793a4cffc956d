//! Rules for host ports, host names and DNS.

use std::collections::BTreeSet;
use std::net::IpAddr;

use k8s_openapi::api::core::v1::{Container, PodDNSConfig, PodSpec};

use super::path::{Path, count, indexed};
use crate::error::Errors;
use crate::validation::names::{self, Check};

const MAX_NAMESERVERS: usize = 3;
const MAX_SEARCHES: usize = 32;
const MAX_SEARCH_BYTES: usize = 2048;

pub(super) fn check(spec: &PodSpec, path: Path<'_>, errors: &mut Errors) {
    path.field("hostname").optional(&spec.hostname, names::dns1123_label, errors);
    path.field("subdomain").optional(&spec.subdomain, names::dns1123_label, errors);
    for (index, alias) in indexed(&spec.host_aliases) {
        let path = path.item("hostAliases", index);
        path.field("ip").check(&alias.ip, ip_address, errors);
        for (index, name) in indexed(&alias.hostnames) {
            path.item("hostnames", index).check(name, names::dns1123_subdomain, errors);
        }
    }
    let path = path.field("dnsConfig");
    let custom = spec.dns_policy.as_deref() == Some("None");
    match &spec.dns_config {
        None if custom => {
            errors.required(path, "must provide `dnsConfig` when `dnsPolicy` is None")
        }
        None => {}
        Some(config) if custom && count(&config.nameservers) == 0 => {
            let text = "must provide at least one DNS nameserver when `dnsPolicy` is None";
            errors.required(path.field("nameservers"), text);
        }
        Some(config) => check_dns(config, path, errors),
    }
}

fn check_dns(config: &PodDNSConfig, path: Path<'_>, errors: &mut Errors) {
    if count(&config.nameservers) > MAX_NAMESERVERS {
        let text = format!("must not have more than {MAX_NAMESERVERS} nameservers");
        errors.invalid(path.field("nameservers"), &config.nameservers, text);
    }
    for (index, server) in indexed(&config.nameservers) {
        path.item("nameservers", index).check(server, ip_address, errors);
    }
    if count(&config.searches) > MAX_SEARCHES {
        let text = format!("must not have more than {MAX_SEARCHES} search paths");
        errors.invalid(path.field("searches"), &config.searches, text);
    }
    let bytes: usize = config.searches.iter().flatten().map(|search| search.len() + 1).sum();
    if bytes > MAX_SEARCH_BYTES + 1 {
        let text = format!(
            "must not have more than {MAX_SEARCH_BYTES} characters (including spaces) in the search list"
        );
        errors.invalid(path.field("searches"), &config.searches, text);
    }
    for (index, search) in indexed(&config.searches) {
        path.item("searches", index).check(search, search_domain, errors);
    }
    for (index, option) in indexed(&config.options) {
        if option.name.as_deref().unwrap_or_default().is_empty() {
            errors.required(path.item("options", index), "must not be empty");
        }
    }
}

/// A subdomain that may contain underscores and end in a dot, or the root domain.
fn search_domain(text: &str) -> Check {
    if text == "." {
        return Ok(());
    }
    let labels = text.strip_suffix('.').unwrap_or(text).split('.');
    let labels: Vec<_> = labels.map(|label| label.strip_prefix('_').unwrap_or(label)).collect();
    names::dns1123_subdomain(&labels.join(".").replace('_', "-"))
}

fn ip_address(text: &str) -> Check {
    match text.parse::<IpAddr>() {
        Ok(_) => Ok(()),
        Err(_) => Err("must be a valid IP address, (e.g. 10.9.8.7 or 2001:db8::ffff)".to_owned()),
    }
}

/// Checks a container's host ports. `taken` holds the protocol, address and port of those that
/// are in use at the same time.
pub(super) fn check_ports<'a>(
    container: &'a Container,
    spec: &PodSpec,
    taken: &mut BTreeSet<(&'a str, &'a str, i32)>,
    path: Path<'_>,
    errors: &mut Errors,
) {
    let host_network = spec.host_network == Some(true);
    for (index, port) in indexed(&container.ports) {
        let Some(host_port) = port.host_port.filter(|port| *port != 0) else { continue };
        let path = path.item("ports", index);
        let protocol = port.protocol.as_deref().unwrap_or("TCP");
        let address = port.host_ip.as_deref().unwrap_or_default();
        if !taken.insert((protocol, address, host_port)) {
            let value = format!("{address}/{protocol}/{host_port}");
            errors.duplicate(path.field("hostPort"), value);
        }
        if host_network && host_port != port.container_port {
            let text = "must match `containerPort` when `hostNetwork` is true";
            errors.invalid(path.field("hostPort"), host_port, text);
        }
    }
}
