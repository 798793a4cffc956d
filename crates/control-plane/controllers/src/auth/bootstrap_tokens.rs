//! Bootstrap token cleaner: deletes the Secrets of expired join tokens.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use k8s_openapi::api::core::v1::Secret;
use quorate_objects::bootstrap_token::{self, BootstrapToken};
use quorate_objects::{kinds, time};
use quorate_registry::{Object, ObjectEvent};

use crate::framework::{Context, Controller, ControllerError, Key, Requeue, key_of};

/// Deletes expired bootstrap token Secrets. Keys are the token Secrets.
pub struct BootstrapTokens {
    pub context: Arc<Context>,
}

#[async_trait]
impl Controller for BootstrapTokens {
    fn name(&self) -> &'static str {
        "bootstraptokens"
    }

    fn keys_for_event(&self, event: &ObjectEvent) -> Vec<Key> {
        event.object.iter().filter(|object| is_ours(object)).map(|object| key_of(object)).collect()
    }

    fn all_keys(&self) -> Vec<Key> {
        let cache = self.context.registry().cache();
        let secrets = cache.list(&kinds::SECRET, Some(bootstrap_token::NAMESPACE));
        secrets.iter().filter(|secret| is_ours(secret)).map(|secret| key_of(secret)).collect()
    }

    async fn reconcile(&self, key: &Key) -> Result<Requeue, ControllerError> {
        let cache = self.context.registry().cache();
        let found = cache.get(&kinds::SECRET, &key.namespace, &key.name);
        let Some(object) = found.filter(|object| is_ours(object) && !object.is_deleting()) else {
            return Ok(Requeue::Done);
        };
        let token = BootstrapToken::of(&*object.typed::<Secret>()?);
        let Some(expires) = token.and_then(|token| token.expires) else {
            return Ok(Requeue::Done);
        };
        let left = Duration::try_from(expires.duration_since(time::timestamp()));
        match left {
            Ok(left) if !left.is_zero() => Ok(Requeue::After(left)),
            _ => self.context.remove(&kinds::SECRET, &object.meta).await.map(|()| Requeue::Done),
        }
    }
}

fn is_ours(object: &Object) -> bool {
    *object.kind == kinds::SECRET
        && object.namespace() == bootstrap_token::NAMESPACE
        && object.field("type") == Some(bootstrap_token::TYPE)
}

#[cfg(test)]
#[path = "bootstrap_tokens_test.rs"]
mod tests;
