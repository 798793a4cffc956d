//! ServiceCIDR controller: maintains the `kubernetes` ServiceCIDR, and the `Ready` condition of all.

use std::sync::Arc;

use async_trait::async_trait;
use k8s_openapi::api::networking::v1::{ServiceCIDR, ServiceCIDRSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, ObjectMeta};
use quorate_objects::{Kind, kinds, time};
use quorate_registry::ObjectEvent;

use crate::api_access::created;
use crate::framework::{Context, Controller, ControllerError, Key, Requeue, key_of};

static KIND: &Kind = &kinds::SERVICE_CIDR;
/// The ServiceCIDR that shows the cluster's CIDR.
const DEFAULT: &str = "kubernetes";
const READY: &str = "Ready";

pub(crate) struct ServiceCidrs {
    pub context: Arc<Context>,
}

#[async_trait]
impl Controller for ServiceCidrs {
    fn name(&self) -> &'static str {
        "servicecidr"
    }

    fn keys_for_event(&self, event: &ObjectEvent) -> Vec<Key> {
        Vec::from_iter(event.object.as_deref().filter(|object| object.kind == KIND).map(key_of))
    }

    fn all_keys(&self) -> Vec<Key> {
        let mut keys = self.context.keys(KIND);
        keys.push(Key::new(KIND, "", DEFAULT));
        keys
    }

    async fn reconcile(&self, key: &Key) -> Result<Requeue, ControllerError> {
        let cidr = self.context.registry().service_cidr().await?.to_string();
        let spec = Some(ServiceCIDRSpec { cidrs: Some(vec![cidr.clone()]) });
        let is_default = key.name == DEFAULT;
        match self.context.find::<ServiceCIDR>(key) {
            None if is_default => {
                let metadata =
                    ObjectMeta { name: Some(DEFAULT.to_owned()), ..ObjectMeta::default() };
                created(self.context.create(&ServiceCIDR { metadata, spec, status: None }).await)?;
            }
            None => {}
            // The spec is immutable. The deletion triggers the creation of the right one.
            Some(present) if is_default && present.spec != spec => {
                self.context.remove(KIND, &present.metadata).await?;
            }
            Some(present) => {
                if let Some(updated) = with_condition(&present, is_default, &cidr) {
                    self.context.update_status(&updated).await?;
                }
            }
        }
        Ok(Requeue::Done)
    }
}

/// Returns the object with an updated `Ready` condition, or `None` if nothing changed.
fn with_condition(object: &ServiceCIDR, is_default: bool, cidr: &str) -> Option<ServiceCIDR> {
    let (status, reason, message) = if is_default {
        ("True", "ClusterServiceCIDR", "ClusterIPs are allocated from this CIDR".to_owned())
    } else {
        (
            "False",
            "NotSupported",
            format!("ClusterIPs are allocated only from the cluster's CIDR, {cidr}"),
        )
    };
    let mut updated = object.clone();
    let conditions = updated.status.get_or_insert_default().conditions.get_or_insert_default();
    if conditions.iter().any(|one| one.type_ == READY && one.status == status) {
        return None;
    }
    conditions.retain(|one| one.type_ != READY);
    conditions.push(Condition {
        type_: READY.to_owned(),
        status: status.to_owned(),
        reason: reason.to_owned(),
        message,
        last_transition_time: time::now(),
        observed_generation: None,
    });
    Some(updated)
}
