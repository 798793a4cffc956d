//! Namespace controller: deletes the contents of a terminating namespace before the namespace is
//! removed, and what a restore has left in a namespace that it deleted.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use quorate_objects::{OnRestore, kinds};
use quorate_registry::{EventKind, Object, ObjectEvent};

use crate::framework::{Context, Controller, ControllerError, Key, Requeue, key_of};

/// How often a terminating namespace is checked while its pods shut down.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

pub struct Namespaces {
    pub context: Arc<Context>,
}

impl Namespaces {
    /// The objects that have no namespace any more, because a restore does not touch their kind.
    fn left_behind(&self, namespace: Option<&str>) -> Vec<Arc<Object>> {
        let cache = self.context.registry().cache();
        let kept = kinds()
            .into_iter()
            .filter(|kind| kind.namespaced && kind.on_restore == OnRestore::Keep);
        kept.flat_map(|kind| cache.list(kind, namespace))
            .filter(|object| cache.get(&kinds::NAMESPACE, "", object.namespace()).is_none())
            .filter(|object| !object.is_deleting())
            .collect()
    }
}

/// Whether the namespace is polled already. Reacting to its changing conditions would be a busy
/// loop.
fn is_being_emptied(namespace: &Object) -> bool {
    let value = namespace.value();
    let conditions = value["status"]["conditions"].as_array();
    conditions.is_some_and(|all| all.iter().any(|one| one["type"] == "NamespaceContentRemaining"))
}

#[async_trait]
impl Controller for Namespaces {
    fn name(&self) -> &'static str {
        "namespaces"
    }

    fn keys_for_event(&self, event: &ObjectEvent) -> Vec<Key> {
        let object = event.object.as_ref().filter(|object| *object.kind == kinds::NAMESPACE);
        let begins = |object: &Object| object.is_deleting() && !is_being_emptied(object);
        let object = object.filter(|object| event.kind == EventKind::Deleted || begins(object));
        object.map(|object| key_of(object)).into_iter().collect()
    }

    fn all_keys(&self) -> Vec<Key> {
        let mut keys = self.context.keys(&kinds::NAMESPACE);
        let left = self.left_behind(None);
        keys.extend(left.iter().map(|object| Key::new(&kinds::NAMESPACE, "", object.namespace())));
        keys.dedup();
        keys
    }

    async fn reconcile(&self, key: &Key) -> Result<Requeue, ControllerError> {
        if !self.context.is_terminating(&key.name) {
            for object in self.left_behind(Some(&key.name)) {
                self.context.remove(object.kind, &object.meta).await?;
            }
            return Ok(Requeue::Done);
        }
        let registry = self.context.registry();
        let gone = registry.purge_namespace(&key.name, Some(self.context.term())).await?;
        Ok(if gone { Requeue::Done } else { Requeue::After(POLL_INTERVAL) })
    }
}

#[cfg(test)]
#[path = "namespaces_test.rs"]
mod tests;
