//! Server-side apply in the API version of a request.

use std::sync::Arc;

use quorate_objects::custom;
use quorate_registry::{Applied, ApplyOptions, Object, ObjectKey, Subresource, WriteOptions};
use serde_json::Value;

use super::{Result, Writer};

impl Writer<'_> {
    /// Applies a configuration, creating the object if it does not exist.
    pub async fn apply(
        &self,
        applied: Value,
        part: Subresource,
        manager: String,
        force: bool,
    ) -> Result<Applied> {
        let deny_create = self.grant.require_create(self.auth).err();
        let options =
            ApplyOptions { manager, force, deny_create, write: self.checked_options().await? };
        if custom::converts_by_webhook(self.kind.stored) {
            return Box::pin(self.apply_converted(&applied, part, &options)).await;
        }
        let validation = self.options.field_validation;
        let applied = self.kind.applied_for_storage(self.registry, applied, validation).await?;
        let ObjectKey { kind, namespace, name } = self.key();
        self.registry.apply(kind, &namespace, &name, &applied, part, &options).await
    }

    /// Reads, merges, converts and writes the object, retrying if a concurrent write conflicts.
    async fn apply_converted(
        &self,
        applied: &Value,
        part: Subresource,
        options: &ApplyOptions,
    ) -> Result<Applied> {
        // A repeated request must not conflict with what was written after its first attempt.
        if let Some(id) = &self.options.request_id
            && let Some((first, _)) = Box::pin(self.registry.recall(id, self.kind.stored)).await?
        {
            let created = self.options.has_created();
            return Ok(Applied { object: self.served(first).await?, created });
        }
        self.retry_conflicts(|live| self.apply_once(live, applied, part, options)).await
    }

    async fn apply_once(
        &self,
        live: Option<Arc<Object>>,
        applied: &Value,
        part: Subresource,
        options: &ApplyOptions,
    ) -> Result<Applied> {
        let (key, version, live) = (self.key(), self.kind.requested(), live.as_deref());
        let value =
            self.registry.merge_applied(&key, version, live, applied, part, options).await?;
        // The merge has recorded the owners.
        let unmanaged = WriteOptions { field_manager: None, ..self.options.clone() };
        let writer = Writer { options: unmanaged, ..*self };
        let object = if live.is_some() {
            Box::pin(writer.update(value, part)).await?
        } else {
            Box::pin(writer.create(value)).await?
        };
        Ok(Applied { object, created: live.is_none() })
    }
}
