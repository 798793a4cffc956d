//! ClusterIP, NodePort and health check port allocator for Services, and the guard of host names.
//!
//! Each allocation is a store key of its own, created and deleted in the transaction that writes
//! the Service, so two Services never hold the same address or port.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::ops::RangeInclusive;

use bytes::Bytes;
use quorate_objects::{FieldError, Invalid, kinds};
use quorate_store::{Consistency, RangeRequest};
use serde_json::Value;

use crate::admission::hosts::{self, Claim};
use crate::error::RegistryError;
use crate::object::ObjectKey;
use crate::registry::Registry;
use crate::txn::{Found, TxnBuilder};

/// Random picks before the range is searched sequentially.
const RANDOM_ATTEMPTS: usize = 64;
const HEALTH_PORT: &str = "healthCheckNodePort";

struct Allocation {
    key: Bytes,
    /// The field path and value, if the user requested this specific IP or port.
    asked_at: Option<(String, Value)>,
    what: &'static str,
}

/// The IPs and ports that a write allocates and releases.
#[derive(Default)]
pub(crate) struct Allocations {
    take: Vec<Allocation>,
    release: Vec<Bytes>,
    /// The revision of [`hosts::GUARD_KEY`] at which the write's hosts were free.
    hosts_checked_at: Option<u64>,
}

impl Allocations {
    /// Allocates the IP and ports that `new` needs beyond those that `old` holds. `old` is null for
    /// a new Service.
    pub fn choose(
        registry: &Registry,
        new: &mut Value,
        old: &Value,
    ) -> Result<Self, RegistryError> {
        let mut allocations = Self::default();
        let held = held_keys(old);
        allocations.address(registry, new, &held)?;
        allocations.ports(registry, new, &held)?;
        allocations.health_port(registry, new, old, &held)?;
        let kept: BTreeSet<Bytes> = held_keys(new);
        allocations.release = held.difference(&kept).cloned().collect();
        Ok(allocations)
    }

    /// Checks a claim of hosts, and makes the write conditional on no other claim since.
    pub async fn claim_hosts(
        &mut self,
        registry: &Registry,
        claim: Claim<'_>,
    ) -> Result<(), RegistryError> {
        let request = RangeRequest::key(hosts::GUARD_KEY);
        let guard = registry.inner.store.range(request, Consistency::Linearizable).await?;
        self.hosts_checked_at = Some(guard.kvs.first().map_or(0, |record| record.mod_revision));
        registry.sync_cache(Consistency::Linearizable).await?;
        claim.check(registry.cache())
    }

    pub fn add_to(&self, txn: &mut TxnBuilder, owner: &ObjectKey) {
        if let Some(revision) = self.hosts_checked_at {
            txn.expect(hosts::GUARD_KEY, revision);
            txn.put(hosts::GUARD_KEY, Bytes::from_static(b"claimed"));
        }
        for taken in &self.take {
            txn.expect(taken.key.clone(), 0);
            txn.put(taken.key.clone(), owner.store_key());
        }
        for key in &self.release {
            txn.delete(key.clone());
        }
    }

    /// Fails if an IP or port that the user requested is taken. An automatically chosen one is
    /// picked again on retry.
    pub fn check_conflicts(&self, key: &ObjectKey, found: &Found) -> Result<(), RegistryError> {
        let mut errors = Vec::new();
        for taken in &self.take {
            if let (Some((path, value)), Some(_)) = (&taken.asked_at, found.get(&taken.key)) {
                let message = format!("provided {} is already allocated", taken.what);
                errors.push(FieldError::invalid(path.clone(), value, message));
            }
        }
        if errors.is_empty() {
            return Ok(());
        }
        Err(Invalid::new(key.kind, &key.name, errors).into())
    }

    fn address(
        &mut self,
        registry: &Registry,
        new: &mut Value,
        held: &BTreeSet<Bytes>,
    ) -> Result<(), RegistryError> {
        if is_external(new) {
            return Ok(());
        }
        let asked = new["spec"]["clusterIP"].as_str().unwrap_or_default().to_owned();
        if asked.is_empty() {
            let address = free_address(registry).ok_or_else(|| exhausted("a ClusterIP"))?;
            self.take.push(Allocation {
                key: address_key(&address.to_string()),
                asked_at: None,
                what: "IP",
            });
            set_address(new, &address.to_string());
            return Ok(());
        }
        set_address(new, &asked);
        let key = address_key(&asked);
        if asked == "None" || held.contains(&key) {
            return Ok(());
        }
        let network = registry.known_service_cidr();
        // The validation that follows rejects a string that is not an IP address.
        if asked.parse::<Ipv4Addr>().is_ok_and(|address| !network.contains(address)) {
            let message = format!("the provided IP is not in the valid range {network}");
            let name = new["metadata"]["name"].as_str().unwrap_or_default();
            let error = FieldError::invalid("spec.clusterIP", asked, message);
            return Err(Invalid::new(&kinds::SERVICE, name, vec![error]).into());
        }
        let asked_at = Some(("spec.clusterIP".to_owned(), Value::from(asked)));
        self.take.push(Allocation { key, asked_at, what: "IP" });
        Ok(())
    }

    fn ports(
        &mut self,
        registry: &Registry,
        new: &mut Value,
        held: &BTreeSet<Bytes>,
    ) -> Result<(), RegistryError> {
        if !has_node_ports(new) {
            return Ok(());
        }
        let range = registry.inner.options.node_ports.clone();
        let name = new["metadata"]["name"].as_str().unwrap_or_default().to_owned();
        let mut used = used_ports(registry);
        used.append(&mut node_ports(new));
        used.extend(health_port(new));
        let only_requested = new["spec"]["type"] == "LoadBalancer"
            && new["spec"]["allocateLoadBalancerNodePorts"] == false;
        let Some(ports) = new["spec"]["ports"].as_array_mut() else { return Ok(()) };
        for (index, port) in ports.iter_mut().enumerate() {
            let protocol = port["protocol"].as_str().unwrap_or("TCP").to_owned();
            let asked = node_port(port);
            let number = match asked {
                Some(number) => number,
                None if only_requested => continue,
                None => {
                    let free = free_port(&range, &used).ok_or_else(|| exhausted("a NodePort"))?;
                    used.insert(free);
                    port["nodePort"] = free.into();
                    free
                }
            };
            let key = port_key(&protocol, number);
            if held.contains(&key) || self.take.iter().any(|taken| taken.key == key) {
                continue;
            }
            let path = format!("spec.ports[{index}].nodePort");
            if !range.contains(&number) {
                let error = FieldError::invalid(path, number, out_of_range(&range));
                return Err(Invalid::new(&kinds::SERVICE, &name, vec![error]).into());
            }
            let asked_at = asked.map(|number| (path, Value::from(number)));
            self.take.push(Allocation { key, asked_at, what: "port" });
        }
        Ok(())
    }

    /// The health check port is a TCP NodePort that belongs to no port of the Service.
    fn health_port(
        &mut self,
        registry: &Registry,
        new: &mut Value,
        old: &Value,
        held: &BTreeSet<Bytes>,
    ) -> Result<(), RegistryError> {
        let range = &registry.inner.options.node_ports;
        let Some(asked) = new["spec"][HEALTH_PORT].as_i64().filter(|number| *number != 0) else {
            if needs_health_port(new) {
                let mut used = used_ports(registry);
                used.append(&mut node_ports(new));
                let free =
                    free_port(range, &used).ok_or_else(|| exhausted("a health check NodePort"))?;
                new["spec"][HEALTH_PORT] = free.into();
                self.take.push(Allocation {
                    key: port_key("TCP", free),
                    asked_at: None,
                    what: "port",
                });
            }
            return Ok(());
        };
        // An existing Service stays writable, even if its port was never validated.
        let unchanged =
            old["spec"][HEALTH_PORT] == asked && needs_health_port(old) == needs_health_port(new);
        if unchanged && node_ports(old) == node_ports(new) {
            return Ok(());
        }
        let path = format!("spec.{HEALTH_PORT}");
        let message = match u16::try_from(asked) {
            _ if !needs_health_port(new) => {
                "may only be set when `type` is 'LoadBalancer' and `externalTrafficPolicy` is 'Local'".to_owned()
            }
            Ok(number) if node_ports(new).contains(&number) => "provided port is already allocated".to_owned(),
            Ok(number) if held.contains(&port_key("TCP", number)) => return Ok(()),
            Ok(number) if range.contains(&number) => {
                let asked_at = Some((path, Value::from(number)));
                self.take.push(Allocation { key: port_key("TCP", number), asked_at, what: "port" });
                return Ok(());
            }
            _ => out_of_range(range),
        };
        let name = new["metadata"]["name"].as_str().unwrap_or_default();
        let error = FieldError::invalid(path, asked, message);
        Err(Invalid::new(&kinds::SERVICE, name, vec![error]).into())
    }
}

/// Carries over the allocated IP and ports that an update omits, if the new Service type uses them.
pub(super) fn keep(new: &mut Value, old: &Value) {
    drop_useless(new, old);
    let empty = new["spec"]["clusterIP"].as_str().unwrap_or_default().is_empty();
    if empty && !is_external(new) && !is_external(old) {
        for field in ["clusterIP", "clusterIPs"] {
            if let Some(value) = old["spec"].get(field) {
                new["spec"][field] = value.clone();
            }
        }
    }
    if has_node_ports(new) {
        keep_node_ports(new, old);
    }
    let left_out = needs_health_port(new) && new["spec"][HEALTH_PORT].as_i64().unwrap_or(0) == 0;
    if let Some(number) = health_port(old).filter(|_| left_out) {
        new["spec"][HEALTH_PORT] = number.into();
    }
}

/// Clears allocated or defaulted fields that the new Service type does not use. Values that the
/// update changes are left for validation to reject.
fn drop_useless(new: &mut Value, old: &Value) {
    let mut fields = Vec::new();
    if is_external(new) {
        fields.extend(["clusterIP", "clusterIPs", "ipFamilies", "ipFamilyPolicy"]);
        if !is_external(old) {
            fields.push("internalTrafficPolicy");
        }
    }
    if !needs_health_port(new) {
        fields.push(HEALTH_PORT);
    }
    if new["spec"]["type"] != "LoadBalancer" {
        fields.extend(["allocateLoadBalancerNodePorts", "loadBalancerClass"]);
    }
    if !has_node_ports(new) {
        if is_external(new) || new["spec"]["externalIPs"][0].is_null() {
            fields.push("externalTrafficPolicy");
        }
        let known = node_ports(old);
        if node_ports(new).is_subset(&known) {
            for port in ports_mut(new).filter_map(Value::as_object_mut) {
                port.remove("nodePort");
            }
        }
    }
    let Some(spec) = new.get_mut("spec").and_then(Value::as_object_mut) else { return };
    for field in fields {
        if spec.get(field) == old["spec"].get(field) {
            spec.remove(field);
        }
    }
}

/// Carries over NodePorts. Ports are matched by name, as in Kubernetes, and renamed ports by number
/// and protocol.
fn keep_node_ports(new: &mut Value, old: &Value) {
    fn same_name(a: &Value, b: &Value) -> bool {
        a["name"].as_str().unwrap_or_default() == b["name"].as_str().unwrap_or_default()
    }
    fn same_number(a: &Value, b: &Value) -> bool {
        a["port"] == b["port"] && a["protocol"] == b["protocol"]
    }
    let mut used = node_ports(new);
    for same in [same_name, same_number] {
        for port in ports_mut(new) {
            if node_port(port).is_some() {
                continue;
            }
            let mut before = old["spec"]["ports"].as_array().into_iter().flatten();
            let before = before.find(|before| same(before, port)).and_then(node_port);
            if let Some(number) = before.filter(|number| used.insert(*number)) {
                port["nodePort"] = number.into();
            }
        }
    }
}

fn is_external(service: &Value) -> bool {
    service["spec"]["type"] == "ExternalName"
}

fn set_address(value: &mut Value, address: &str) {
    value["spec"]["clusterIP"] = address.into();
    value["spec"]["clusterIPs"] = vec![address].into();
}

fn has_node_ports(value: &Value) -> bool {
    matches!(value["spec"]["type"].as_str(), Some("NodePort" | "LoadBalancer"))
}

fn needs_health_port(service: &Value) -> bool {
    service["spec"]["type"] == "LoadBalancer" && service["spec"]["externalTrafficPolicy"] == "Local"
}

fn health_port(service: &Value) -> Option<u16> {
    let number = u16::try_from(service["spec"][HEALTH_PORT].as_u64()?).ok()?;
    (number != 0 && needs_health_port(service)).then_some(number)
}

fn node_port(port: &Value) -> Option<u16> {
    u16::try_from(port["nodePort"].as_u64()?).ok().filter(|port| *port != 0)
}

fn ports_mut(service: &mut Value) -> impl Iterator<Item = &mut Value> {
    service.pointer_mut("/spec/ports").and_then(Value::as_array_mut).into_iter().flatten()
}

fn node_ports(service: &Value) -> BTreeSet<u16> {
    service["spec"]["ports"].as_array().into_iter().flatten().filter_map(node_port).collect()
}

/// The store keys of a Service's ClusterIP and NodePorts. Their value is the Service's store key.
#[must_use]
pub fn held_keys(service: &Value) -> BTreeSet<Bytes> {
    let mut keys = BTreeSet::new();
    let address = service["spec"]["clusterIP"].as_str().unwrap_or_default();
    if !address.is_empty() && address != "None" && !is_external(service) {
        keys.insert(address_key(address));
    }
    if has_node_ports(service) {
        for port in service["spec"]["ports"].as_array().into_iter().flatten() {
            let protocol = port["protocol"].as_str().unwrap_or("TCP");
            keys.extend(node_port(port).map(|number| port_key(protocol, number)));
        }
    }
    keys.extend(health_port(service).map(|number| port_key("TCP", number)));
    keys
}

fn address_key(address: &str) -> Bytes {
    format!("/registry-alloc/clusterip/{address}").into()
}

fn port_key(protocol: &str, port: u16) -> Bytes {
    format!("/registry-alloc/nodeport/{protocol}/{port}").into()
}

fn out_of_range(range: &RangeInclusive<u16>) -> String {
    let (start, end) = (range.start(), range.end());
    format!("provided port is not in the valid range. The range of valid ports is {start}-{end}")
}

fn exhausted(what: &str) -> RegistryError {
    RegistryError::unavailable(format!("failed to allocate {what}: range is full"))
}

fn free_address(registry: &Registry) -> Option<Ipv4Addr> {
    let used: BTreeSet<String> = registry.inner.cache.read(|view| {
        let services = view.iter(&kinds::SERVICE, None);
        services.filter_map(|s| s.field("spec.clusterIP")).map(str::to_owned).collect()
    });
    let network = registry.known_service_cidr();
    // Skip the network address, the first host (reserved for the API) and the broadcast address.
    let last = network.size().saturating_sub(2);
    if last < 2 {
        return None;
    }
    let random = (0..RANDOM_ATTEMPTS).map(|_| rand::random_range(2..=last));
    random
        .chain(2..=last)
        .filter_map(|offset| network.nth(offset))
        .find(|address| !used.contains(&address.to_string()))
}

fn used_ports(registry: &Registry) -> BTreeSet<u16> {
    registry.inner.cache.read(|view| {
        let services = view.iter(&kinds::SERVICE, None);
        let with_ports = services.filter(|s| s.field("spec.type") != Some("ClusterIP"));
        let mut used = BTreeSet::new();
        for service in with_ports {
            let value = service.value();
            used.extend(node_ports(&value));
            used.extend(health_port(&value));
        }
        used
    })
}

fn free_port(range: &RangeInclusive<u16>, used: &BTreeSet<u16>) -> Option<u16> {
    let random = (0..RANDOM_ATTEMPTS).map(|_| rand::random_range(range.clone()));
    random.chain(range.clone()).find(|port| !used.contains(port))
}

#[cfg(test)]
#[path = "allocation_test.rs"]
mod tests;
