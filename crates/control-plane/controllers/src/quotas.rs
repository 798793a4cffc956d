//! ResourceQuota controller: recomputes quota usage after objects are deleted or changed. The
//! registry charges new objects to the quota at admission.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use k8s_openapi::api::core::v1::{Pod, ResourceQuota};
use quorate_objects::kinds;
use quorate_registry::{EventKind, Object, ObjectEvent, quota};

use crate::framework::{Context, Controller, ControllerError, Key, Requeue, key_of};

/// Delay before a new quota is recounted. Masters whose cache does not show it yet admit objects
/// without charging them.
const QUOTA_PROPAGATION_DELAY: Duration = Duration::from_secs(5);

pub struct Quotas {
    pub context: Arc<Context>,
}

/// Whether the event may have lowered the object's quota usage. The registry charges increases.
fn may_use_less(event: &ObjectEvent, object: &Object) -> bool {
    match event.kind {
        EventKind::Deleted => true,
        EventKind::Modified if *object.kind == kinds::POD => {
            // A resize raises the generation, and frees quota when the node reports it.
            matches!(object.field("status.phase"), Some("Succeeded" | "Failed"))
                || object.meta.generation > Some(1)
        }
        EventKind::Modified => {
            [&kinds::SERVICE, &kinds::PERSISTENT_VOLUME_CLAIM].contains(&object.kind)
        }
        EventKind::Added | EventKind::Bookmark => false,
    }
}

#[async_trait]
impl Controller for Quotas {
    fn name(&self) -> &'static str {
        "resourcequota"
    }

    fn keys_for_event(&self, event: &ObjectEvent) -> Vec<Key> {
        let Some(object) = &event.object else { return Vec::new() };
        if *object.kind == kinds::RESOURCE_QUOTA {
            return vec![key_of(object)];
        }
        if !object.kind.namespaced || *object.kind == kinds::EVENT || !may_use_less(event, object) {
            return Vec::new();
        }
        let cache = self.context.registry().cache();
        let quotas = cache.list(&kinds::RESOURCE_QUOTA, Some(object.namespace()));
        quotas.iter().map(|quota| key_of(quota)).collect()
    }

    fn all_keys(&self) -> Vec<Key> {
        self.context.keys(&kinds::RESOURCE_QUOTA)
    }

    async fn reconcile(&self, key: &Key) -> Result<Requeue, ControllerError> {
        // Decode the pods before locking the cache, to keep the lock short.
        let _pods = self.context.list::<Pod>(Some(&key.namespace));
        // Read the quota and its usage at one revision. Any later admission also updates the quota,
        // so the write below would fail with a conflict.
        let found = self.context.registry().cache().read(|view| {
            let object = view.get(&kinds::RESOURCE_QUOTA, &key.namespace, &key.name)?;
            let quota = object.typed::<ResourceQuota>().ok()?;
            let used = quota::counted_usage(view, &quota);
            Some((quota, used))
        });
        let Some((quota, used)) = found else { return Ok(Requeue::Done) };
        let status = quota::status(&quota, &used);
        let new = quota.status.as_ref().is_none_or(|status| status.used.is_none());
        if quota.status.as_ref() != Some(&status) {
            let mut updated = ResourceQuota::clone(&quota);
            updated.status = Some(status);
            self.context.update_status(&updated).await?;
        }
        Ok(if new { Requeue::After(QUOTA_PROPAGATION_DELAY) } else { Requeue::Done })
    }
}

#[cfg(test)]
#[path = "quotas_test.rs"]
mod tests;
