//! Operation controller: wakes the runner, and deletes old operations.

use std::sync::Arc;

use async_trait::async_trait;
use quorate_objects::own::operation::{KIND, Operation};
use quorate_objects::time;
use quorate_registry::ObjectEvent;
use tokio::sync::Notify;

use crate::framework::{Context, Controller, ControllerError, Key, Requeue};

/// How many finished operations of each type stay in a namespace.
const KEPT: usize = 10;
/// A command has this long to read the result.
const MIN_AGE_SECONDS: u64 = 60;

/// Keys are namespaces.
pub(super) struct History {
    pub context: Arc<Context>,
    pub changed: Arc<Notify>,
}

#[async_trait]
impl Controller for History {
    fn name(&self) -> &'static str {
        "operation"
    }

    fn keys_for_event(&self, event: &ObjectEvent) -> Vec<Key> {
        if event.object.as_ref().is_some_and(|object| *object.kind == KIND) {
            self.changed.notify_one();
        }
        Vec::new()
    }

    fn all_keys(&self) -> Vec<Key> {
        self.changed.notify_one();
        let keys = self.context.keys(&KIND).into_iter();
        keys.map(|key| Key { name: String::new(), ..key }).collect()
    }

    async fn reconcile(&self, key: &Key) -> Result<Requeue, ControllerError> {
        let (context, now) = (&self.context, time::timestamp().as_second());
        let ended =
            |one: &Operation| one.status.completion_time.as_ref().map_or(0, |at| at.0.as_second());
        let mut all = context.list::<Operation>(Some(&key.namespace));
        // One with a name of its own may be in a manifest, and would run again if it were deleted.
        all.retain(|one| one.status.phase.is_finished() && one.metadata.generate_name.is_some());
        all.sort_by_key(|one| (one.spec.work.type_().map(|type_| type_ as u8), -ended(one)));
        let groups = all.chunk_by(|a, b| a.spec.work.type_() == b.spec.work.type_());
        let surplus: Vec<_> = groups.flat_map(|alike| alike.iter().skip(KEPT)).collect();
        for old in surplus {
            if now.abs_diff(ended(old)) >= MIN_AGE_SECONDS {
                context.remove(&KIND, &old.metadata).await?;
            }
        }
        Ok(Requeue::Done)
    }
}
