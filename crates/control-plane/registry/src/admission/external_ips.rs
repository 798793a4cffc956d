//! Admission of a Service's `externalIPs`. Nodes redirect traffic for those addresses, so a Service
//! on one of the cluster's own ports could cut off the API that is needed to delete it.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use k8s_openapi::api::core::v1::Node;
use quorate_objects::load_balancer::RESERVED_PORTS;
use quorate_objects::{FieldError, Invalid, kinds, node};
use serde_json::Value;

use crate::error::RegistryError;
use crate::registry::Registry;

/// Checks only the IPs and ports that a write adds, so that an existing Service stays editable.
pub(crate) fn check(
    registry: &Registry,
    old: Option<&Value>,
    new: &Value,
) -> Result<(), RegistryError> {
    if external_ips(new).next().is_none() {
        return Ok(());
    }
    let old = old.unwrap_or(&Value::Null);
    let (known_ips, known_ports): (BTreeSet<_>, _) = (external_ips(old).collect(), ports(old));
    let (ports, used) = (ports(new), used_ports(registry));
    let error = external_ips(new).enumerate().find_map(|(index, ip)| {
        let path = format!("spec.externalIPs[{index}]");
        let is_known = known_ips.contains(ip);
        if registry.inner.options.deny_external_ips && !is_known {
            let text = "this cluster does not allow new external IPs; use a LoadBalancer Service";
            return Some(FieldError::forbidden(path, text));
        }
        let of_ip = used.range((ip.to_owned(), 0, "")..).take_while(|(host, ..)| host == ip);
        let (port, protocol) = of_ip
            .map(|(_, port, protocol)| (*port, *protocol))
            .find(|port| ports.contains(port) && !(is_known && known_ports.contains(port)))?;
        let text =
            format!("the cluster itself uses port {port}/{protocol} there; choose another port");
        Some(FieldError::invalid(path, ip, text))
    });
    let name = new["metadata"]["name"].as_str().unwrap_or_default();
    error.map_or(Ok(()), |error| Err(Invalid::new(&kinds::SERVICE, name, vec![error]).into()))
}

fn external_ips(service: &Value) -> impl Iterator<Item = &str> {
    service["spec"]["externalIPs"].as_array().into_iter().flatten().filter_map(Value::as_str)
}

fn ports(service: &Value) -> BTreeSet<(u16, &str)> {
    let all = service["spec"]["ports"].as_array().into_iter().flatten();
    all.filter_map(|port| {
        Some((u16::try_from(port["port"].as_u64()?).ok()?, port["protocol"].as_str()?))
    })
    .collect()
}

/// The (address, port, protocol) of each master's listeners and each machine's reserved ports.
fn used_ports(registry: &Registry) -> BTreeSet<(String, u16, &'static str)> {
    let members = registry.inner.store.status().members;
    let urls = members.iter().flat_map(|it| [&it.member.client_url, &it.member.peer_url]);
    let listeners = urls.filter_map(|url| {
        let address: SocketAddr = url.split_once("://")?.1.trim_end_matches('/').parse().ok()?;
        Some((address.ip().to_string(), address.port(), "TCP"))
    });
    let mut used: BTreeSet<_> = listeners.collect();
    let mut hosts: Vec<String> = used.iter().map(|(host, ..)| host.clone()).collect();
    for object in registry.cache().list(&kinds::NODE, None) {
        let Ok(object) = object.typed::<Node>() else { continue };
        hosts.extend(node::address(&object, "InternalIP").map(str::to_owned));
    }
    for host in hosts {
        used.extend(RESERVED_PORTS.map(|(port, protocol)| (host.clone(), port, protocol)));
    }
    used
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use serde_json::json;

    use super::*;
    use crate::RegistryOptions;
    use crate::testing::{fixture, fixture_with};

    fn service(ips: &[&str], port: u16) -> Value {
        json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "s", "namespace": "default"},
            "spec": {"externalIPs": ips, "ports": [{"port": port, "protocol": "TCP"}]}})
    }

    #[tokio::test]
    async fn rejects_new_external_ip_on_reserved_port() {
        let f = fixture().await;
        let node = json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n1"},
            "status": {"addresses": [{"type": "InternalIP", "address": "192.0.2.1"}]}});
        f.create(node.clone()).await.unwrap();
        f.registry.update_status(node, &Default::default()).await.unwrap();
        f.sync().await;

        let capturing = service(&["192.0.2.9", "192.0.2.1"], 7101);
        let error = f.create(capturing.clone()).await.unwrap_err().to_string();
        assert!(error.contains("externalIPs[1]") && error.contains("7101/TCP"), "{error}");
        assert!(check(&f.registry, Some(&capturing), &capturing).is_ok());
        assert!(check(&f.registry, Some(&service(&["192.0.2.1"], 80)), &capturing).is_err());
        f.create(service(&["192.0.2.1"], 80)).await.unwrap();
    }

    #[tokio::test]
    async fn deny_external_ips_rejects_only_new_addresses() {
        let f =
            fixture_with(RegistryOptions { deny_external_ips: true, ..Default::default() }).await;
        let (one, two) = (service(&["192.0.2.1"], 80), service(&["192.0.2.1", "192.0.2.2"], 80));
        assert!(f.create(one.clone()).await.is_err());
        assert!(check(&f.registry, Some(&one), &two).is_err());
        assert!(check(&f.registry, Some(&two), &one).is_ok());
    }
}
