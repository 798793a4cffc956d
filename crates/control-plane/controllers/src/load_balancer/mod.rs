//! Load balancer controller: gives each Service of type LoadBalancer the addresses of the ready nodes
//! or, with a pool, a floating address and a node that announces it.

pub mod api_address;
mod plan;
mod pool;
mod status;

use std::collections::{BTreeSet, HashMap};
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use async_trait::async_trait;
use k8s_openapi::api::core::v1::{ConfigMap, Endpoints, Node, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use parking_lot::Mutex;
use quorate_objects::kinds;
use quorate_objects::load_balancer::{condition, floating_address};
use quorate_objects::net::Ipv4Net;
use quorate_registry::{EventType, ObjectEvent};

use self::plan::{Decision, Inputs, affects_plan, is_local};
use self::pool::{InUse, Pool};
use self::status::{Outcome, READY, managed};
use crate::endpoints::SERVICE_NAME;
use crate::framework::{Context, Controller, ControllerError, Key, Requeue};

/// The version of a Service that a write was based on.
struct Version {
    uid: String,
    resource_version: Option<String>,
}

impl Version {
    fn of(service: &Service) -> Self {
        let meta = &service.metadata;
        Self {
            uid: meta.uid.clone().unwrap_or_default(),
            resource_version: meta.resource_version.clone(),
        }
    }
}

/// The load balancer controller.
///
/// Invariant: no two Services have the same floating address. A single worker assigns addresses,
/// fencing stops a deposed leader, and `in_flight` covers writes that are not in the cache yet.
pub struct LoadBalancers {
    context: Arc<Context>,
    pod_cidr: Ipv4Net,
    /// Addresses sent in a status write. They stay reserved until the Service's resourceVersion
    /// changes, because even a write that failed may still take effect.
    in_flight: Mutex<HashMap<Ipv4Addr, Version>>,
    /// The last pool error reported as an Event, to avoid repeating it.
    reported: Mutex<Option<String>>,
    /// Whether the last reconcile found no pool and no load balancer, so that nodes do not matter.
    is_idle: AtomicBool,
}

impl LoadBalancers {
    /// `pod_cidr` applies unless the cluster has stored a different one.
    #[must_use]
    pub fn new(context: Arc<Context>, pod_cidr: Ipv4Net) -> Self {
        Self {
            context,
            pod_cidr,
            in_flight: Mutex::default(),
            reported: Mutex::default(),
            is_idle: AtomicBool::new(false),
        }
    }

    /// Parses the address pool. `None` if its ConfigMap does not exist.
    async fn pool(
        &self,
        machines: &BTreeSet<Ipv4Addr>,
    ) -> Result<Option<Result<Pool, String>>, ControllerError> {
        let Some(config) = self.context.get::<ConfigMap>(pool::NAMESPACE, pool::NAME) else {
            *self.reported.lock() = None;
            return Ok(None);
        };
        let registry = self.context.registry();
        let pod_cidr = registry.pod_cidr(self.pod_cidr).await?;
        let service_cidr = registry.service_cidr().await?;
        let parsed = Pool::parse(&config, &InUse { pod_cidr, service_cidr, machines });
        let error = parsed.as_ref().err().cloned();
        let before = std::mem::replace(&mut *self.reported.lock(), error.clone());
        if let Some(error) = error.filter(|error| before.as_ref() != Some(error)) {
            self.context.event(&*config, EventType::Warning, "InvalidPool", &error);
        }
        Ok(Some(parsed))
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

    fn decide(
        &self,
        pool: Option<&Result<Pool, String>>,
        nodes: &[Arc<Node>],
        machines: &BTreeSet<Ipv4Addr>,
    ) -> Vec<Decision> {
        let services = self.context.list::<Service>(None);
        let in_flight: HashMap<Ipv4Addr, String> = {
            let versions: HashMap<&str, &Option<String>> = services
                .iter()
                .filter_map(|s| Some((s.metadata.uid.as_deref()?, &s.metadata.resource_version)))
                .collect();
            let mut sent = self.in_flight.lock();
            sent.retain(|_, base| {
                versions.get(base.uid.as_str()).is_some_and(|now| **now == base.resource_version)
            });
            sent.iter().map(|(ip, base)| (*ip, base.uid.clone())).collect()
        };
        plan::plan(&Inputs {
            pool,
            services: &services,
            nodes,
            machines,
            in_flight: &in_flight,
            endpoint_nodes: &|service: &Service| self.nodes_with_endpoints(service),
        })
    }

    async fn publish(
        &self,
        service: &Service,
        outcome: Option<&Outcome>,
    ) -> Result<(), ControllerError> {
        let new = status::with_outcome(service, outcome);
        if let Some(ip) = floating_address(&new).filter(|_| new.status != service.status) {
            self.in_flight.lock().insert(ip, Version::of(service));
        }
        write_status(&self.context, service, &new, READY).await
    }
}

/// Writes the status, if it differs, and records a new message of the condition `summary` as an event.
async fn write_status(
    context: &Context,
    old: &Service,
    new: &Service,
    summary: &str,
) -> Result<(), ControllerError> {
    if new.status == old.status {
        return Ok(());
    }
    context.update_status(new).await?;
    let before = condition(old, summary).map(|it| &it.message);
    if let Some(now) = condition(new, summary).filter(|now| before != Some(&now.message)) {
        let kind = if now.status == "True" { EventType::Normal } else { EventType::Warning };
        context.event(old, kind, &now.reason, &now.message);
    }
    Ok(())
}

/// The addresses of nodes and masters.
fn machines(context: &Context, nodes: &[Arc<Node>]) -> BTreeSet<Ipv4Addr> {
    let statuses = nodes.iter().filter_map(|node| node.status.as_ref());
    let of_nodes =
        statuses.flat_map(|status| status.addresses.iter().flatten()).map(|a| &a.address);
    let api = context.get::<Endpoints>("default", "kubernetes");
    let subsets = api.iter().flat_map(|api| api.subsets.iter().flatten());
    let of_masters = subsets.flat_map(|subset| subset.addresses.iter().flatten()).map(|a| &a.ip);
    of_nodes.chain(of_masters).filter_map(|ip| ip.parse().ok()).collect()
}

fn service_of(slice: &EndpointSlice) -> Option<&str> {
    slice.metadata.labels.as_ref()?.get(SERVICE_NAME).map(String::as_str)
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
        } else if *object.kind == kinds::CONFIG_MAP {
            object.namespace() == pool::NAMESPACE && object.name() == pool::NAME
        } else if *object.kind == kinds::SERVICE {
            let mut versions = event.previous.iter().chain([object]);
            versions.any(|one| one.typed::<Service>().is_ok_and(|service| affects_plan(&service)))
        } else {
            *object.kind == kinds::NODE && !self.is_idle.load(Ordering::SeqCst)
        };
        if matters { self.all_keys() } else { Vec::new() }
    }

    /// One key for all Services, because they compete for ports and addresses.
    fn all_keys(&self) -> Vec<Key> {
        vec![Key::new(&kinds::SERVICE, "", "*")]
    }

    fn workers(&self) -> Option<usize> {
        Some(1)
    }

    async fn reconcile(&self, _key: &Key) -> Result<Requeue, ControllerError> {
        // Before the nodes are read, so that no later change of them is ignored.
        self.is_idle.store(false, Ordering::SeqCst);
        let nodes = self.context.list::<Node>(None);
        let mut machines = machines(&self.context, &nodes);
        machines.extend(api_address::recorded(&self.context));
        let pool = self.pool(&machines).await?;
        let decisions = self.decide(pool.as_ref(), &nodes, &machines);
        self.is_idle.store(pool.is_none() && decisions.is_empty(), Ordering::SeqCst);
        let mut failure = None;
        for (service, outcome) in decisions {
            // A conflict on one Service must not block the others.
            failure = self.publish(&service, outcome.as_ref()).await.err().or(failure);
        }
        failure.map_or(Ok(Requeue::Done), Err)
    }
}
