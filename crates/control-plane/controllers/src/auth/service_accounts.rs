//! ServiceAccount controller: ensures that every namespace has the `default` service account.

use std::sync::Arc;

use async_trait::async_trait;
use k8s_openapi::api::core::v1::ServiceAccount;
use quorate_objects::kinds;
use quorate_registry::{DEFAULT_SERVICE_ACCOUNT, EventKind, ObjectEvent};

use crate::api_access::{created, meta};
use crate::framework::{Context, Controller, ControllerError, Key, Requeue, key_of};

/// Creates the `default` service accounts. Keys are namespaces.
pub struct ServiceAccounts {
    pub context: Arc<Context>,
}

#[async_trait]
impl Controller for ServiceAccounts {
    fn name(&self) -> &'static str {
        "serviceaccount"
    }

    fn keys_for_event(&self, event: &ObjectEvent) -> Vec<Key> {
        let Some(object) = &event.object else { return Vec::new() };
        if *object.kind == kinds::NAMESPACE {
            return vec![key_of(object)];
        }
        let ours = *object.kind == kinds::SERVICE_ACCOUNT
            && event.kind == EventKind::Deleted
            && object.name() == DEFAULT_SERVICE_ACCOUNT;
        Vec::from_iter(ours.then(|| Key::new(&kinds::NAMESPACE, "", object.namespace())))
    }

    fn all_keys(&self) -> Vec<Key> {
        self.context.keys(&kinds::NAMESPACE)
    }

    async fn reconcile(&self, key: &Key) -> Result<Requeue, ControllerError> {
        let cache = self.context.registry().cache();
        let namespace = cache.get(&kinds::NAMESPACE, "", &key.name);
        let present = cache.get(&kinds::SERVICE_ACCOUNT, &key.name, DEFAULT_SERVICE_ACCOUNT);
        if present.is_some() || namespace.is_none_or(|namespace| namespace.is_deleting()) {
            return Ok(Requeue::Done);
        }
        let metadata = meta(&key.name, DEFAULT_SERVICE_ACCOUNT);
        created(self.context.create(&ServiceAccount { metadata, ..Default::default() }).await)?;
        Ok(Requeue::Done)
    }
}
