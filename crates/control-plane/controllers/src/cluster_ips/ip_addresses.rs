//! IPAddress controller: one IPAddress for each ClusterIP. It costs one write when an address is
//! allocated and one when it is released.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use async_trait::async_trait;
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::networking::v1::{IPAddress, IPAddressSpec, ParentReference};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use quorate_objects::{Kind, kinds};
use quorate_registry::ObjectEvent;

use crate::api_access::created;
use crate::framework::{Context, Controller, ControllerError, Key, Requeue, key_of};

static KIND: &Kind = &kinds::IP_ADDRESS;
const MANAGED_BY: &str = "ipaddress.kubernetes.io/managed-by";
const ALLOCATOR: &str = "ipallocator.k8s.io";
const FAMILY: &str = "ipaddress.kubernetes.io/ip-family";

/// Keys are Services, which may lack their IPAddress, and IPAddresses, which may be stale.
pub(crate) struct IpAddresses {
    pub context: Arc<Context>,
}

impl IpAddresses {
    fn cluster_ip_of(&self, service: &Key) -> Option<String> {
        cluster_ip(&*self.context.get::<Service>(&service.namespace, &service.name)?)
    }

    /// Whether this controller manages the IPAddress, and its Service no longer has the address.
    fn is_stale(&self, address: &IPAddress) -> bool {
        service_of(address)
            .is_some_and(|service| self.cluster_ip_of(&service) != address.metadata.name)
    }

    async fn publish(&self, service: &Key) -> Result<(), ControllerError> {
        let Some(ip) = self.cluster_ip_of(service) else { return Ok(()) };
        if let Some(present) = self.context.get::<IPAddress>("", &ip) {
            if service_of(&present).as_ref() == Some(service) {
                return Ok(());
            }
            // It is a user's, or that of the address's previous Service; its parent is immutable.
            self.remove(&present).await?;
        }
        created(self.context.create(&address_for(service, ip)).await)
    }

    async fn remove(&self, address: &IPAddress) -> Result<(), ControllerError> {
        self.context.remove(KIND, &address.metadata).await
    }
}

#[async_trait]
impl Controller for IpAddresses {
    fn name(&self) -> &'static str {
        "ipaddress"
    }

    fn keys_for_event(&self, event: &ObjectEvent) -> Vec<Key> {
        let Some(object) = &event.object else { return Vec::new() };
        let related = if *object.kind == kinds::SERVICE {
            object.typed::<Service>().ok().and_then(|service| cluster_ip(&service)).map(address_key)
        } else if object.kind == KIND {
            object.typed::<IPAddress>().ok().and_then(|address| service_of(&address))
        } else {
            return Vec::new();
        };
        related.into_iter().chain([key_of(object)]).collect()
    }

    /// The resync also finds the address of a Service that has become an ExternalName.
    fn all_keys(&self) -> Vec<Key> {
        let addresses = self.context.list::<IPAddress>(None);
        let stale = addresses.iter().filter(|address| self.is_stale(address));
        let mut keys = self.context.keys(&kinds::SERVICE);
        keys.extend(stale.filter_map(|address| address.metadata.name.clone()).map(address_key));
        keys
    }

    async fn reconcile(&self, key: &Key) -> Result<Requeue, ControllerError> {
        if *key.kind == kinds::SERVICE {
            self.publish(key).await?;
        } else if let Some(address) = self.context.find::<IPAddress>(key)
            && self.is_stale(&address)
        {
            self.remove(&address).await?;
        }
        Ok(Requeue::Done)
    }
}

fn cluster_ip(service: &Service) -> Option<String> {
    service.spec.as_ref()?.cluster_ip.clone().filter(|ip| ip.parse::<IpAddr>().is_ok())
}

fn address_key(ip: String) -> Key {
    Key { kind: KIND, namespace: String::new(), name: ip }
}

/// The Service of an IPAddress that this controller manages.
fn service_of(address: &IPAddress) -> Option<Key> {
    let parent = &address.spec.parent_ref;
    let manager = address.metadata.labels.as_ref()?.get(MANAGED_BY)?;
    let is_service = parent.group.as_deref().is_none_or(str::is_empty)
        && parent.resource == kinds::SERVICE.plural;
    (manager == ALLOCATOR && is_service).then(|| Key {
        kind: &kinds::SERVICE,
        namespace: parent.namespace.clone().unwrap_or_default(),
        name: parent.name.clone(),
    })
}

fn address_for(service: &Key, ip: String) -> IPAddress {
    let labels = [(MANAGED_BY, ALLOCATOR), (FAMILY, "IPv4")];
    let labels = BTreeMap::from(labels.map(|(key, value)| (key.to_owned(), value.to_owned())));
    let parent_ref = ParentReference {
        group: None,
        resource: kinds::SERVICE.plural.to_owned(),
        namespace: Some(service.namespace.clone()),
        name: service.name.clone(),
    };
    IPAddress {
        metadata: ObjectMeta { name: Some(ip), labels: Some(labels), ..ObjectMeta::default() },
        spec: IPAddressSpec { parent_ref },
    }
}
