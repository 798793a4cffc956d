//! EndpointSlice controller: lists the pods that back each Service, and derives the legacy
//! Endpoints object from the slices. For a Service without a selector, it mirrors user-written
//! Endpoints into slices.

#[cfg(test)]
mod lifecycle_test;
mod mirror;
mod readiness;
mod selectors;

use std::collections::{BTreeMap, HashMap, HashSet};
use std::net::Ipv4Addr;
use std::sync::Arc;

use async_trait::async_trait;
use k8s_openapi::api::core::v1::{
    Endpoints as Addresses, Node, ObjectReference, Pod, Service, ServicePort,
};
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointConditions, EndpointPort, EndpointSlice};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use parking_lot::Mutex;
use quorate_objects::{Selector, kinds, names, pod};
use quorate_registry::{Object, ObjectEvent};

use self::readiness::NodeState;
use self::selectors::SelectorIndex;
use crate::framework::{Context, Controller, ControllerError, Key, Requeue, key_of};

/// The label by which readers find a Service's slices.
pub const SERVICE_NAME: &str = "kubernetes.io/service-name";
/// The label that names the controller of a slice.
pub const MANAGED_BY: &str = "endpointslice.kubernetes.io/managed-by";
/// Its value on the slices of a Service with a selector.
pub const MANAGER: &str = "endpointslice-controller.k8s.io";
const MIRROR_MANAGER: &str = "endpointslicemirroring-controller.k8s.io";
/// Maximum endpoints per slice (Kubernetes' default).
const SLICE_MAX: usize = 100;

/// The EndpointSlice controller. Keys are Services.
pub struct Endpoints {
    context: Arc<Context>,
    /// The selector of each Service at its last reconcile.
    selectors: Mutex<SelectorIndex>,
}

impl Endpoints {
    #[must_use]
    pub fn new(context: Arc<Context>) -> Self {
        Self { context, selectors: Mutex::default() }
    }

    fn services_of<'a>(&self, pods: impl Iterator<Item = &'a Arc<Object>>) -> Vec<Key> {
        let selectors = self.selectors.lock();
        let keys: HashSet<&Key> =
            pods.flat_map(|one| selectors.matching(one.namespace(), one.labels())).collect();
        keys.into_iter().cloned().collect()
    }

    /// Writes the legacy Endpoints object, for clients that do not read slices.
    async fn write_addresses(&self, mut wanted: Addresses) -> Result<(), ControllerError> {
        let meta = &wanted.metadata;
        let (namespace, name) = (meta.namespace.as_deref(), meta.name.as_deref());
        let present =
            self.context.get::<Addresses>(namespace.unwrap_or_default(), name.unwrap_or_default());
        match present {
            None => self.context.create(&wanted).await?,
            Some(old)
                if old.subsets == wanted.subsets
                    && old.metadata.labels == wanted.metadata.labels =>
            {
                return Ok(());
            }
            Some(old) => {
                wanted.metadata.resource_version.clone_from(&old.metadata.resource_version);
                self.context.update(&wanted).await?
            }
        };
        Ok(())
    }

    /// Whether a Service's first slice gets the Service's own name. Clients look up the API's slice
    /// that way, but a user's slice may have the name already.
    fn takes_service_name(&self, key: &Key, present: &[Arc<EndpointSlice>]) -> bool {
        key.namespace == "default"
            && key.name == "kubernetes"
            && (present.iter().any(|slice| slice.metadata.name.as_ref() == Some(&key.name))
                || self.context.find::<EndpointSlice>(key).is_none())
    }

    /// Updates slices in place and deletes last, so a new manager or name interrupts no traffic.
    async fn write(
        &self,
        manager: &str,
        wanted: Vec<EndpointSlice>,
        present: Vec<Arc<EndpointSlice>>,
    ) -> Result<(), ControllerError> {
        let mut present: HashMap<_, _> =
            present.into_iter().map(|slice| (slice.metadata.name.clone(), slice)).collect();
        for mut slice in wanted {
            let labels = slice.metadata.labels.get_or_insert_default();
            labels.insert(MANAGED_BY.to_owned(), manager.to_owned());
            match present.remove(&slice.metadata.name) {
                None => {
                    self.context.create(&slice).await?;
                }
                Some(old) if same(&old, &slice) => {}
                Some(old) => {
                    slice.metadata.resource_version.clone_from(&old.metadata.resource_version);
                    self.context.update(&slice).await?;
                }
            }
        }
        for old in present.into_values() {
            self.context.remove(&kinds::ENDPOINT_SLICE, &old.metadata).await?;
        }
        Ok(())
    }
}

fn is_ours(labels: Option<&BTreeMap<String, String>>) -> bool {
    let manager = labels.and_then(|labels| labels.get(MANAGED_BY)).map(String::as_str);
    matches!(manager, Some(MANAGER | MIRROR_MANAGER))
}

fn same(old: &EndpointSlice, new: &EndpointSlice) -> bool {
    let list = |slice: &EndpointSlice| slice.endpoints.clone().unwrap_or_default();
    let ports = |slice: &EndpointSlice| slice.ports.clone().unwrap_or_default();
    list(old) == list(new) && ports(old) == ports(new) && old.metadata.labels == new.metadata.labels
}

/// The slices of a Service; `node_state` is called with the names of the pods' nodes.
fn slices(
    service: &Service,
    pods: &[Arc<Pod>],
    node_state: impl Fn(&str) -> NodeState,
) -> Vec<EndpointSlice> {
    let spec = service.spec.clone().unwrap_or_default();
    let ports = spec.ports.unwrap_or_default();
    let early = spec.publish_not_ready_addresses.unwrap_or_default();
    // Pods may give one named port different numbers: each set of numbers has its own slices.
    let mut groups: BTreeMap<Vec<i32>, (Vec<EndpointPort>, Vec<Endpoint>)> = BTreeMap::new();
    let listed = pods.iter().filter(|one| !pod::is_terminal(one) && pod::pod_ip(one).is_some());
    let listed: Vec<(&Pod, NodeState)> = listed
        .map(|one| (&**one, pod::node_name(one).map_or(NodeState::Up, &node_state)))
        .collect();
    for ((object, _), conditions) in listed.iter().zip(readiness::conditions(&listed, early)) {
        let resolved: Vec<EndpointPort> =
            ports.iter().filter_map(|port| resolve(port, object)).collect();
        let numbers = resolved.iter().filter_map(|port| port.port).collect();
        let group = groups.entry(numbers).or_insert_with(|| (resolved, Vec::new()));
        group.1.push(endpoint(service, object, conditions));
    }
    let mut slices = Vec::new();
    for (ports, mut endpoints) in groups.into_values() {
        endpoints.sort_by(|a, b| a.addresses.cmp(&b.addresses));
        for chunk in endpoints.chunks(SLICE_MAX) {
            slices.push(slice(service, slices.len(), ports.clone(), chunk.to_vec()));
        }
    }
    if slices.is_empty() {
        // An empty slice distinguishes "no endpoints" from "not reconciled yet".
        slices.push(slice(service, 0, Vec::new(), Vec::new()));
    }
    slices
}

/// Drops what a Service, pod or Endpoints object may hold but an IPv4 slice may not, so that one
/// bad value cannot block the whole slice.
fn drop_invalid(ports: &mut Vec<EndpointPort>, endpoints: &mut Vec<Endpoint>) {
    let mut seen = HashSet::new();
    ports.retain(|port| seen.insert(port.name.clone().unwrap_or_default()));
    for port in ports {
        port.app_protocol.take_if(|name| names::label_key(name).is_err());
    }
    endpoints.retain(|one| one.addresses.iter().all(|ip| ip.parse::<Ipv4Addr>().is_ok()));
    for endpoint in endpoints {
        endpoint.hostname.take_if(|name| names::dns1123_label(name).is_err());
        endpoint.node_name.take_if(|name| names::dns1123_subdomain(name).is_err());
    }
}

fn slice(
    service: &Service,
    number: usize,
    mut ports: Vec<EndpointPort>,
    mut endpoints: Vec<Endpoint>,
) -> EndpointSlice {
    drop_invalid(&mut ports, &mut endpoints);
    let meta = &service.metadata;
    let name = meta.name.clone().unwrap_or_default();
    let uid = meta.uid.clone().unwrap_or_default();
    let short: String = uid.chars().filter(char::is_ascii_alphanumeric).take(5).collect();
    let mut labels = meta.labels.clone().unwrap_or_default();
    labels.insert(SERVICE_NAME.to_owned(), name.clone());
    EndpointSlice {
        address_type: "IPv4".to_owned(),
        endpoints: Some(endpoints),
        ports: Some(ports),
        metadata: ObjectMeta {
            // The UID prefix avoids collisions with the slices of an earlier Service of the same
            // name.
            name: Some(if number == 0 {
                format!("{name}-{short}")
            } else {
                format!("{name}-{short}-{number}")
            }),
            namespace: meta.namespace.clone(),
            labels: Some(labels),
            owner_references: Some(vec![pod::controller_reference(service)]),
            ..ObjectMeta::default()
        },
    }
}

fn endpoint(service: &Service, object: &Pod, conditions: EndpointConditions) -> Endpoint {
    let spec = object.spec.as_ref();
    let in_domain = spec.is_some_and(|s| s.subdomain == service.metadata.name);
    Endpoint {
        addresses: pod::pod_ip(object).map(str::to_owned).into_iter().collect(),
        conditions: Some(conditions),
        hostname: spec.and_then(|s| s.hostname.clone()).filter(|_| in_domain),
        node_name: pod::node_name(object).map(str::to_owned),
        target_ref: Some(ObjectReference {
            kind: Some("Pod".to_owned()),
            namespace: object.metadata.namespace.clone(),
            name: object.metadata.name.clone(),
            uid: object.metadata.uid.clone(),
            ..ObjectReference::default()
        }),
        ..Endpoint::default()
    }
}

/// Resolves a Service port to the pod's port. `None` if the pod lacks the named target port.
fn resolve(port: &ServicePort, object: &Pod) -> Option<EndpointPort> {
    let protocol = port.protocol.clone().unwrap_or_else(|| "TCP".to_owned());
    let number = match &port.target_port {
        Some(IntOrString::Int(number)) if *number > 0 => *number,
        Some(IntOrString::String(name)) => {
            let containers = object.spec.iter().flat_map(|spec| spec.containers.iter());
            let mut ports = containers.flat_map(|container| container.ports.iter().flatten());
            let named = ports.find(|candidate| {
                candidate.name.as_ref() == Some(name)
                    && candidate.protocol.as_deref().unwrap_or("TCP") == protocol
            });
            named.map(|port| port.container_port).or_else(|| name.parse().ok())?
        }
        _ => port.port,
    };
    Some(EndpointPort {
        name: Some(port.name.clone().unwrap_or_default()),
        port: Some(number),
        protocol: Some(protocol),
        app_protocol: port.app_protocol.clone(),
    })
}

fn selector_of(service: &Service) -> Option<&BTreeMap<String, String>> {
    service.spec.as_ref()?.selector.as_ref().filter(|map| !map.is_empty())
}

#[async_trait]
impl Controller for Endpoints {
    fn name(&self) -> &'static str {
        "endpoints"
    }

    fn keys_for_event(&self, event: &ObjectEvent) -> Vec<Key> {
        let Some(object) = &event.object else { return Vec::new() };
        if *object.kind == kinds::SERVICE {
            return vec![key_of(object)];
        }
        if *object.kind == kinds::ENDPOINTS {
            return vec![Key { kind: &kinds::SERVICE, ..key_of(object) }];
        }
        if *object.kind == kinds::POD {
            // With its previous labels, for the Services that no longer select it.
            return self.services_of(event.previous.iter().chain([object]));
        }
        if *object.kind == kinds::ENDPOINT_SLICE {
            let ours = is_ours(Some(object.labels()));
            let name = object.labels().get(SERVICE_NAME).filter(|_| ours);
            return Vec::from_iter(
                name.map(|name| Key::new(&kinds::SERVICE, object.namespace(), name)),
            );
        }
        if *object.kind != kinds::NODE {
            return Vec::new();
        }
        let pods = self.context.registry().cache().pods_on(object.name());
        self.services_of(pods.iter())
    }

    fn all_keys(&self) -> Vec<Key> {
        self.context.keys(&kinds::SERVICE)
    }

    async fn reconcile(&self, key: &Key) -> Result<Requeue, ControllerError> {
        let service = self.context.live::<Service>(key);
        // Before the pods are read, so that any later change of them triggers this Service.
        self.selectors.lock().set(key, service.as_deref().and_then(selector_of));
        let Some(service) = service else {
            // The garbage collector deletes the slices of a deleted Service.
            return Ok(Requeue::Done);
        };
        let mut present = self.context.owned::<EndpointSlice>(&service.metadata);
        present.retain(|slice| is_ours(slice.metadata.labels.as_ref()));
        let Some(selector) = selector_of(&service).map(Selector::from_map) else {
            // Without a selector, users supply the backends, as Endpoints or as their own slices.
            let given = self.context.find::<Addresses>(key);
            let given = given.filter(|given| !mirror::is_ours(given));
            let mut wanted =
                given.map(|given| mirror::slices(&service, &given)).unwrap_or_default();
            if self.takes_service_name(key, &present)
                && let Some(first) = wanted.first_mut()
            {
                first.metadata.name = Some(key.name.clone());
            }
            self.write(MIRROR_MANAGER, wanted, present).await?;
            return Ok(Requeue::Done);
        };
        let all = self.context.registry().cache().list(&kinds::POD, Some(&key.namespace));
        let matching = all.iter().filter(|object| selector.matches(object.labels()));
        let pods: Vec<Arc<Pod>> = matching.filter_map(|object| object.typed().ok()).collect();
        let node_state = |name: &str| NodeState::of(self.context.get::<Node>("", name).as_deref());
        let wanted = slices(&service, &pods, node_state);
        let addresses = mirror::addresses(&service, &wanted);
        self.write(MANAGER, wanted, present).await?;
        self.write_addresses(addresses).await?;
        Ok(Requeue::Done)
    }
}

#[cfg(test)]
#[path = "endpoints_test.rs"]
mod tests;
