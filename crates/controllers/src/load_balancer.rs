//! Load balancer controller: publishes the addresses of the ready nodes in the status of each Service of
//! type LoadBalancer. Agents serve the Service's ports on those addresses, so two Services cannot
//! share a port; the one that has it keeps it.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use async_trait::async_trait;
use k8s_openapi::api::core::v1::{
    LoadBalancerIngress, LoadBalancerStatus, Node, Service, ServiceSpec,
};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use quorate_objects::{kinds, node, time};
use quorate_registry::{EventType, ObjectEvent};

use crate::endpoints::SERVICE_NAME;
use crate::framework::context::Context;
use crate::framework::controller::{Controller, Requeue};
use crate::framework::error::ControllerError;
use crate::framework::queue::Key;

/// The condition that marks a Service's status as this controller's.
const CONDITION: &str = "quorate.dev/LoadBalancerReady";
/// Kubernetes' label for nodes that load balancers leave out.
const EXCLUDED: &str = "node.kubernetes.io/exclude-from-external-load-balancers";
/// The default ports of masters and of the overlay, which must never be redirected.
const RESERVED: [(i32, &str); 3] = [(7001, "TCP"), (7101, "TCP"), (7201, "UDP")];

/// The controller.
pub struct LoadBalancers {
    context: Arc<Context>,
}

impl LoadBalancers {
    /// The controller, over its context.
    #[must_use]
    pub fn new(context: Arc<Context>) -> Self {
        Self { context }
    }

    /// The addresses at which a Service is served.
    fn addresses(&self, service: &Service, spec: &ServiceSpec) -> BTreeSet<String> {
        let with_endpoints = is_local(spec).then(|| self.nodes_with_endpoints(service));
        let nodes = self.context.list::<Node>(None);
        let eligible = nodes.iter().filter(|this| {
            let name = this.metadata.name.as_deref().unwrap_or_default();
            node::is_ready(this)
                && this.metadata.labels.as_ref().is_none_or(|labels| !labels.contains_key(EXCLUDED))
                && with_endpoints.as_ref().is_none_or(|names| names.contains(name))
        });
        eligible.filter_map(|this| node::address(this, "InternalIP")).map(str::to_owned).collect()
    }

    fn nodes_with_endpoints(&self, service: &Service) -> BTreeSet<String> {
        let slices = self.context.list::<EndpointSlice>(service.metadata.namespace.as_deref());
        let own =
            slices.iter().filter(|slice| service_of(slice) == service.metadata.name.as_deref());
        let serving = own.flat_map(|slice| slice.endpoints.iter().flatten()).filter(|endpoint| {
            endpoint.conditions.as_ref().and_then(|c| c.serving.or(c.ready)).unwrap_or(true)
        });
        serving.filter_map(|endpoint| endpoint.node_name.clone()).collect()
    }

    /// Writes the status, if it differs. `outcome` is `None` for a Service that is no longer ours.
    async fn publish(
        &self,
        service: &Service,
        outcome: Option<Result<BTreeSet<String>, String>>,
    ) -> Result<(), ControllerError> {
        let mut new = service.clone();
        let status = new.status.get_or_insert_default();
        let conditions = status.conditions.get_or_insert_default();
        conditions.retain(|condition| condition.type_ != CONDITION);
        conditions.extend(outcome.as_ref().map(|outcome| next_condition(service, outcome)));
        status.conditions.take_if(|conditions| conditions.is_empty());
        let addresses = outcome.iter().flatten().flatten();
        let ingress: Vec<_> = addresses
            .map(|ip| LoadBalancerIngress {
                ip: Some(ip.clone()),
                // Keeps each node from intercepting traffic to the others' addresses.
                ip_mode: Some("Proxy".to_owned()),
                ..LoadBalancerIngress::default()
            })
            .collect();
        let ingress = Some(ingress).filter(|ingress| !ingress.is_empty());
        status.load_balancer = Some(LoadBalancerStatus { ingress });
        if new.status == service.status {
            return Ok(());
        }
        self.context.update_status(&new).await?;
        if let Some(Err(conflict)) = outcome {
            self.context.event(service, EventType::Warning, "PortConflict", &conflict);
        }
        Ok(())
    }
}

fn is_local(spec: &ServiceSpec) -> bool {
    spec.external_traffic_policy.as_deref() == Some("Local")
}

fn service_of(slice: &EndpointSlice) -> Option<&str> {
    slice.metadata.labels.as_ref()?.get(SERVICE_NAME).map(String::as_str)
}

fn condition(service: &Service) -> Option<&Condition> {
    service
        .status
        .as_ref()?
        .conditions
        .as_ref()?
        .iter()
        .find(|condition| condition.type_ == CONDITION)
}

/// The spec of a Service that is this controller's: it names no class, and has no address from another
/// controller.
fn managed(service: &Service) -> Option<&ServiceSpec> {
    let spec = service.spec.as_ref()?;
    let ingress = service.status.as_ref().and_then(|s| s.load_balancer.as_ref()?.ingress.as_ref());
    let ours = condition(service).is_some() || ingress.is_none_or(Vec::is_empty);
    (spec.type_.as_deref() == Some("LoadBalancer") && spec.load_balancer_class.is_none() && ours)
        .then_some(spec)
}

fn next_condition(service: &Service, outcome: &Result<BTreeSet<String>, String>) -> Condition {
    let (status, reason, message) = match outcome {
        Ok(addresses) if addresses.is_empty() => {
            ("False", "NoNodes", "no ready node can serve the Service")
        }
        Ok(_) => ("True", "NodeAddresses", "served on the addresses of the ready nodes"),
        Err(conflict) => ("False", "PortConflict", conflict.as_str()),
    };
    let since = condition(service).filter(|old| old.status == status);
    Condition {
        type_: CONDITION.to_owned(),
        status: status.to_owned(),
        reason: reason.to_owned(),
        message: message.to_owned(),
        last_transition_time: since
            .map_or_else(|| Time(time::timestamp()), |old| old.last_transition_time.clone()),
        observed_generation: None,
    }
}

#[async_trait]
impl Controller for LoadBalancers {
    fn name(&self) -> &'static str {
        "load-balancers"
    }

    fn keys_for_event(&self, event: &ObjectEvent) -> Vec<Key> {
        let Some(object) = &event.object else { return Vec::new() };
        let matters = if *object.kind == kinds::ENDPOINT_SLICE {
            let slice = object.typed::<EndpointSlice>().ok();
            let service = slice.and_then(|slice| {
                self.context
                    .get::<Service>(slice.metadata.namespace.as_deref()?, service_of(&slice)?)
            });
            service.is_some_and(|service| managed(&service).is_some_and(is_local))
        } else {
            *object.kind == kinds::SERVICE || *object.kind == kinds::NODE
        };
        if matters { self.all_keys() } else { Vec::new() }
    }

    /// One key for all Services, because they compete for ports.
    fn all_keys(&self) -> Vec<Key> {
        vec![Key { kind: &kinds::SERVICE, namespace: String::new(), name: "*".to_owned() }]
    }

    fn workers(&self) -> Option<usize> {
        Some(1)
    }

    async fn reconcile(&self, _key: &Key) -> Result<Requeue, ControllerError> {
        let mut services = self.context.list::<Service>(None);
        services.retain(|service| managed(service).is_some() || condition(service).is_some());
        services.sort_by_key(|service| {
            let waits =
                condition(service).is_none_or(|condition| condition.reason == "PortConflict");
            (waits, service.metadata.creation_timestamp.clone(), service.metadata.uid.clone())
        });
        let mut owners: HashMap<(i32, &str), String> =
            RESERVED.iter().map(|port| (*port, "Quorate itself".to_owned())).collect();
        let mut failure = None;
        for service in &services {
            let outcome = managed(service).map(|spec| {
                let ports = || spec.ports.iter().flatten().map(|p| (p.port, p.protocol.as_deref().unwrap_or("TCP")));
                if let Some(((port, protocol), owner)) = ports().find_map(|port| owners.get_key_value(&port)) {
                    return Err(format!("port {port}/{protocol} of the nodes is used by {owner}; choose another port"));
                }
                let namespace = service.metadata.namespace.as_deref().unwrap_or_default();
                let name = service.metadata.name.as_deref().unwrap_or_default();
                owners.extend(ports().map(|port| (port, format!("Service {namespace}/{name}"))));
                Ok(self.addresses(service, spec))
            });
            // The others do not wait for one that has changed meanwhile.
            failure = self.publish(service, outcome).await.err().or(failure);
        }
        failure.map_or(Ok(Requeue::Done), Err)
    }
}
