//! Writes the `Available` condition of APIServices from the leader's probes of extension servers.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use k8s_openapi::kube_aggregator::pkg::apis::apiregistration::v1::{
    APIService, APIServiceCondition,
};
use quorate_objects::{kinds, time};
use quorate_registry::ObjectEvent;

use crate::framework::{Context, Controller, ControllerError, Key, Requeue, key_of};

/// Probe results are kept in memory, and no watch event reports them.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const AVAILABLE: &str = "Available";

pub(crate) struct ApiAvailability {
    pub context: Arc<Context>,
}

#[async_trait]
impl Controller for ApiAvailability {
    fn name(&self) -> &'static str {
        "apiavailability"
    }

    fn keys_for_event(&self, event: &ObjectEvent) -> Vec<Key> {
        let Some(object) = &event.object else { return Vec::new() };
        if *object.kind == kinds::API_SERVICE { vec![key_of(object)] } else { Vec::new() }
    }

    fn all_keys(&self) -> Vec<Key> {
        self.context.keys(&kinds::API_SERVICE)
    }

    async fn reconcile(&self, key: &Key) -> Result<Requeue, ControllerError> {
        let Some(service) = self.context.find::<APIService>(key) else {
            return Ok(Requeue::Done);
        };
        let aggregator = self.context.registry().aggregator();
        let Some(found) = aggregator.and_then(|aggregator| aggregator.availability(&service))
        else {
            return Ok(Requeue::After(POLL_INTERVAL));
        };
        let status = if found.available { "True" } else { "False" };
        let mut updated = APIService::clone(&service);
        let conditions = updated.status.get_or_insert_default().conditions.get_or_insert_default();
        let old = conditions.iter().find(|one| one.type_ == AVAILABLE && one.status == status);
        // The message of a failure can differ with each probe, which is not worth a write.
        let current = old.is_some_and(|old| same_cause(old.message.as_deref(), &found.message));
        if !current {
            let since = old.and_then(|old| old.last_transition_time.clone());
            conditions.retain(|one| one.type_ != AVAILABLE);
            conditions.push(APIServiceCondition {
                type_: AVAILABLE.to_owned(),
                status: status.to_owned(),
                reason: Some(found.reason.to_owned()),
                message: Some(found.message),
                last_transition_time: Some(since.unwrap_or_else(time::now)),
            });
            self.context.update_status(&updated).await?;
        }
        Ok(Requeue::After(POLL_INTERVAL))
    }
}

/// Compares messages without their numbers, such as addresses and times.
fn same_cause(old: Option<&str>, new: &str) -> bool {
    let words = |text: &str| text.replace(|c: char| c.is_ascii_digit(), "");
    old.is_some_and(|old| words(old) == words(new))
}
