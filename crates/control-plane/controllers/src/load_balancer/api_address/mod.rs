//! API address controller: keeps `--api-address` on the machine of a healthy master.
//!
//! It maintains a load balancer Service whose floating address is announced by that machine's agent,
//! and whose only endpoint is that master.

mod health;
mod placement;

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use k8s_openapi::api::core::v1::{Node, Service, ServicePort};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use parking_lot::Mutex;
use quorate_objects::api_address::{CLASS, NAME, NAMESPACE, PORT, Unusable, is_service};
use quorate_objects::load_balancer::{announcer, condition};
use quorate_objects::node_features::{Feature, supports};
use quorate_objects::{kinds, node};
use quorate_registry::ObjectEvent;
use quorate_store::Member;

pub use self::health::ApiAddressHealth;
use self::health::{Health, PROBE_INTERVAL};
use self::placement::{Candidate, Placement};
use super::plan::{HOLLOW, has_label};
use super::status::{self, Addresses, DRAINING, NO_NODES, Outcome, Problem};
use super::{machines, write_status};
use crate::api_access::{self, created, meta, set_endpoints};
use crate::framework::{Context, Controller, ControllerError, Key, Requeue};

/// Not [`status::READY`], which would make the load balancer controller clear the status.
const ASSIGNED: &str = "quorate.dev/ApiAddressAssigned";

/// The API address controller. The only key is its Service.
pub struct ApiAddress {
    context: Arc<Context>,
    health: Arc<ApiAddressHealth>,
    placement: Mutex<Placement>,
}

impl ApiAddress {
    /// An unresponsive master keeps the address for half of `node_grace`: a wrong move costs only a
    /// reconnection.
    #[must_use]
    pub fn new(context: Arc<Context>, health: Arc<ApiAddressHealth>, node_grace: Duration) -> Self {
        Self { context, health, placement: Mutex::new(Placement::new(node_grace / 2)) }
    }

    /// Chooses the master that holds the address. Returns the Service's status and that master's
    /// URL.
    fn decide(
        &self,
        service: &Service,
        ip: Ipv4Addr,
        masters: &[(Member, Health)],
    ) -> (Outcome, Option<String>) {
        let nodes = self.context.list::<Node>(None);
        // Reject a machine's own IP: agents block all other ports of a floating address, which
        // would cut that machine off.
        if machines(&self.context, &nodes).contains(&ip) {
            let error = Unusable { address: ip, reason: "belongs to a node or master".to_owned() };
            let problem = Some(Problem::new("AddressUnavailable", error.to_string()));
            return (Outcome { addresses: Addresses::Pending, problem }, None);
        }
        let candidates: Vec<_> =
            masters.iter().filter_map(|master| candidate(master, &nodes)).collect();
        let present = announcer(service);
        let holder = self.placement.lock().choose(&candidates, present, Instant::now());
        let node = holder.map(|holder| holder.node);
        let recorded = condition(service, DRAINING).map(|draining| draining.message.as_str());
        let draining = candidates.iter().find(|one| {
            let was_holder = Some(one.node) == present || Some(one.node_address) == recorded;
            was_holder && Some(one.node) != node && one.is_draining()
        });
        let draining = draining.map(|one| one.node_address.to_owned());
        let message = "no master can hold the address; that takes a healthy master with \
                       --api-address, and a ready agent that runs as root at the master's IP address";
        let outcome = Outcome {
            addresses: Addresses::Floating {
                ip,
                node: node.map(str::to_owned),
                draining,
                command: None,
            },
            problem: holder.is_none().then(|| Problem::new(NO_NODES, message)),
        };
        (outcome, holder.map(|holder| holder.url.to_owned()))
    }

    async fn remove(&self) -> Result<(), ControllerError> {
        for kind in [&kinds::ENDPOINTS, &kinds::SERVICE] {
            self.context.remove(kind, &meta(NAMESPACE, NAME)).await?;
        }
        Ok(())
    }
}

/// The API address stored in the Service's spec.
pub(super) fn recorded(context: &Context) -> Option<Ipv4Addr> {
    let service = context.get::<Service>(NAMESPACE, NAME).filter(|service| is_service(service))?;
    service.spec.as_ref()?.load_balancer_ip.as_ref()?.parse().ok()
}

fn candidate<'a>(
    (member, health): &'a (Member, Health),
    nodes: &'a [Arc<Node>],
) -> Option<Candidate<'a>> {
    let url = member.client_url.as_str();
    let socket: SocketAddr = url.split_once("://")?.1.trim_end_matches('/').parse().ok()?;
    let host = socket.ip().to_string();
    let able = nodes
        .iter()
        .filter(|this| supports(this, Feature::FloatingAddresses) && !has_label(this, HOLLOW));
    let on_machine = able.filter_map(|this| {
        Some(Candidate {
            url,
            health: *health,
            priority: member.leader_priority,
            node_address: node::address(this, "InternalIP").filter(|own| *own == host)?,
            node: this.metadata.name.as_deref()?,
            node_ready: node::is_ready(this),
        })
    });
    // A machine that rejoined under another name may have left its old Node behind.
    on_machine.max_by_key(|one| one.node_ready)
}

/// Sets the Service fields that this controller owns, and preserves the others, such as source
/// ranges.
fn with_spec(mut service: Service, ip: Ipv4Addr) -> Service {
    let spec = service.spec.get_or_insert_default();
    spec.type_ = Some("LoadBalancer".to_owned());
    spec.load_balancer_class = Some(CLASS.to_owned());
    spec.load_balancer_ip = Some(ip.to_string());
    spec.allocate_load_balancer_node_ports = Some(false);
    spec.external_traffic_policy = Some("Cluster".to_owned());
    spec.health_check_node_port = None;
    spec.selector = None;
    spec.ports = Some(vec![ServicePort {
        name: Some(api_access::PORT.0.to_owned()),
        port: PORT.into(),
        protocol: Some("TCP".to_owned()),
        target_port: Some(IntOrString::Int(PORT.into())),
        node_port: spec.ports.iter().flatten().find_map(|port| port.node_port),
        ..ServicePort::default()
    }]);
    service
}

#[async_trait]
impl Controller for ApiAddress {
    fn name(&self) -> &'static str {
        "api-address"
    }

    /// This controller polls, because no watch event reports the health of a master.
    fn keys_for_event(&self, _: &ObjectEvent) -> Vec<Key> {
        Vec::new()
    }

    fn all_keys(&self) -> Vec<Key> {
        vec![Key::new(&kinds::SERVICE, NAMESPACE, NAME)]
    }

    fn workers(&self) -> Option<usize> {
        Some(1)
    }

    async fn reconcile(&self, _: &Key) -> Result<Requeue, ControllerError> {
        // While the flag is rolled out, a leader without it maintains the address for the others.
        let Some(ip) = self.health.address.or_else(|| recorded(&self.context)) else {
            return Ok(Requeue::Done);
        };
        let masters = self.health.probe(ip).await;
        if masters.iter().all(|(_, health)| *health == Health::Unconfigured) {
            self.remove().await?;
        } else if let Some(service) = self.context.get::<Service>(NAMESPACE, NAME) {
            let wanted = with_spec(Service::clone(&service), ip);
            if wanted.spec == service.spec {
                let (outcome, url) = self.decide(&service, ip, &masters);
                set_endpoints(&self.context, NAMESPACE, NAME, url.as_slice()).await?;
                let new = status::with_summary(&service, Some(&outcome), ASSIGNED);
                write_status(&self.context, &service, &new, ASSIGNED).await?;
            } else {
                self.context.update(&wanted).await?;
            }
        } else {
            let service = Service { metadata: meta(NAMESPACE, NAME), ..Service::default() };
            created(self.context.create(&with_spec(service, ip)).await)?;
        }
        Ok(Requeue::After(PROBE_INTERVAL))
    }
}

#[cfg(test)]
mod tests {
    use quorate_objects::api_address::published;

    use super::*;
    use crate::fake::Cluster;

    #[tokio::test]
    async fn service_is_stable_and_ignored_by_lb_controller() {
        let cluster = Cluster::new(0).await;
        let context = cluster.context();
        let ip = Ipv4Addr::new(192, 0, 2, 10);
        let service = Service { metadata: meta(NAMESPACE, NAME), ..Service::default() };
        let stored = context.create(&with_spec(service, ip)).await.unwrap();
        let stored = stored.typed::<Service>().unwrap();
        assert_eq!(with_spec(Service::clone(&stored), ip).spec, stored.spec);

        let addresses =
            Addresses::Floating { ip, node: Some("a".to_owned()), draining: None, command: None };
        let outcome = Outcome { addresses, problem: None };
        let assigned = status::with_summary(&stored, Some(&outcome), ASSIGNED);
        let stored = context.update_status(&assigned).await.unwrap().typed::<Service>().unwrap();
        assert_eq!(status::with_summary(&stored, Some(&outcome), ASSIGNED).status, stored.status);
        assert_eq!((published(&stored), announcer(&stored)), (Some(ip), Some("a")));
        assert!(status::managed(&stored).is_none() && condition(&stored, status::READY).is_none());
    }
}
