//! Namespace controller: deletes the contents of a terminating namespace before the namespace is
//! removed.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use quorate_objects::kinds;
use quorate_registry::{EventKind, Object, ObjectEvent};

use crate::framework::context::{Context, key_of};
use crate::framework::controller::{Controller, Requeue};
use crate::framework::error::ControllerError;
use crate::framework::queue::Key;

/// How often a terminating namespace is checked while its pods shut down.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

pub struct Namespaces {
    context: Arc<Context>,
}

impl Namespaces {
    #[must_use]
    pub fn new(context: Arc<Context>) -> Self {
        Self { context }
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
        let object = object.filter(|object| event.kind != EventKind::Deleted && begins(object));
        object.map(|object| key_of(object)).into_iter().collect()
    }

    fn all_keys(&self) -> Vec<Key> {
        self.context.keys(&kinds::NAMESPACE)
    }

    async fn reconcile(&self, key: &Key) -> Result<Requeue, ControllerError> {
        if !self.context.is_terminating(&key.name) {
            return Ok(Requeue::Done);
        }
        let registry = self.context.registry();
        let gone = registry.purge_namespace(&key.name, Some(self.context.term())).await?;
        Ok(if gone { Requeue::Done } else { Requeue::After(POLL_INTERVAL) })
    }
}
