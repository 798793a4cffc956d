//! `Objects.Apply`: creates an object, or merges a manifest into it as `kubectl apply` does.

use std::sync::Arc;

use quorate_objects::last_applied;
use quorate_proto::v1::apply_response::Change;
use quorate_registry::{
    Object, ObjectKey, PatchKind, Registry, RegistryError, Subresource, WriteEffect, WriteOptions,
};
use serde_json::Value;

use crate::served_kind::{MAX_PATCH_ATTEMPTS, ServedKind};

/// The object in the client's version, and what happened to it.
type Applied = (Arc<Object>, Change);

/// One authorized apply.
pub(super) struct Apply<'a> {
    pub registry: &'a Registry,
    pub kind: ServedKind,
    pub key: ObjectKey,
    pub manifest: Value,
    pub options: &'a WriteOptions,
    /// Set if the caller may not create the object.
    pub deny_create: Option<RegistryError>,
}

impl Apply<'_> {
    /// Applies the manifest, unless an earlier attempt of the request has.
    pub async fn run(&self) -> Result<Applied, RegistryError> {
        let Self { registry, kind, key, options, .. } = self;
        let (mut object, change) = self.merge().await?;
        let Some(id) = &options.request_id else { return Ok((object, change)) };
        // Without a difference, nothing has looked for an earlier attempt.
        if id.effect().is_none()
            && let Some((first, _)) = Box::pin(registry.recall(id, key.kind)).await?
        {
            object = registry.convert(first, kind.requested()).await?;
        }
        let change = match id.effect() {
            None => change,
            Some(WriteEffect::Created) => Change::Created,
            Some(_) => Change::Configured,
        };
        Ok((object, change))
    }

    /// Reads, merges and writes, and starts over if another writer comes in between.
    async fn merge(&self) -> Result<Applied, RegistryError> {
        let mut live = self.load().await?;
        let mut left = MAX_PATCH_ATTEMPTS;
        loop {
            left -= 1;
            let result = match &live {
                Some(live) => Box::pin(self.update(live)).await,
                None => Box::pin(self.create()).await,
            };
            let error = match result {
                Err(
                    error @ (RegistryError::Conflict { .. }
                    | RegistryError::AlreadyExists { .. }
                    | RegistryError::NotFound { .. }),
                ) if left > 0 => error,
                done => return done,
            };
            let newer = self.load().await?;
            let revision = |object: &Option<Arc<Object>>| object.as_ref().map(|o| o.revision);
            if revision(&newer) == revision(&live) {
                // The error is about something else, such as the namespace.
                return Err(error);
            }
            live = newer;
        }
    }

    async fn load(&self) -> Result<Option<Arc<Object>>, RegistryError> {
        match self.kind.load(self.registry, &self.key).await {
            Err(error) if error.is_not_found() => Ok(None),
            found => found.map(Some),
        }
    }

    async fn create(&self) -> Result<Applied, RegistryError> {
        if let Some(denied) = &self.deny_create {
            return Err(denied.clone());
        }
        let Self { registry, kind, options, .. } = self;
        let mut value = last_applied::annotated(&self.manifest);
        kind.store(&mut value);
        let value = kind.for_storage(registry, value, None, options.field_validation).await?;
        let created = registry.create(value, options).await?;
        Ok((registry.convert(created, kind.requested()).await?, Change::Created))
    }

    async fn update(&self, live: &Arc<Object>) -> Result<Applied, RegistryError> {
        let Self { registry, kind, key, manifest, .. } = self;
        let Some(patch) = last_applied::patch(kind.requested(), &kind.value(live), manifest) else {
            return Ok((Arc::clone(live), Change::Unchanged));
        };
        // The patch contains whole lists, merged from this revision.
        let options = WriteOptions { revision: Some(live.revision), ..self.options.clone() };
        let patch = patch.to_string();
        let patch = (PatchKind::Merge, patch.as_bytes());
        let written = kind.patch(registry, key, patch, Subresource::Main, &options).await?;
        let written = registry.convert(written, kind.requested()).await?;
        // A dry run keeps the revision even if the object changes.
        let same = written.revision == live.revision && written.json == live.json;
        Ok((written, if same { Change::Unchanged } else { Change::Configured }))
    }
}
