//! `Objects.Apply`: creates an object, or merges a manifest into it as `kubectl apply` does.

use std::sync::Arc;

use quorate_objects::last_applied;
use quorate_proto::v1::apply_response::Change;
use quorate_registry::{Object, PatchKind, RegistryError, Subresource, WriteEffect};
use serde_json::Value;

use crate::served_kind::MAX_PATCH_ATTEMPTS;
use crate::writes::Writer;

/// The object in the client's version, and what happened to it.
type Applied = (Arc<Object>, Change);

/// One authorized apply.
pub(super) struct Apply<'a> {
    pub writer: &'a Writer<'a>,
    pub manifest: Value,
}

impl Apply<'_> {
    /// Applies the manifest, unless an earlier attempt of the request has.
    pub async fn run(&self) -> Result<Applied, RegistryError> {
        let writer = self.writer;
        let (mut object, change) = self.merge().await?;
        let Some(id) = &writer.options().request_id else { return Ok((object, change)) };
        // Without a difference, nothing has looked for an earlier attempt.
        if id.effect().is_none()
            && let Some((first, _)) =
                Box::pin(writer.registry.recall(id, writer.kind.stored)).await?
        {
            object = writer.served(first).await?;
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
        match self.writer.kind.load(self.writer.registry, &self.writer.key()).await {
            Err(error) if error.is_not_found() => Ok(None),
            found => found.map(Some),
        }
    }

    async fn create(&self) -> Result<Applied, RegistryError> {
        let mut value = last_applied::annotated(&self.manifest);
        self.writer.kind.store(&mut value);
        Ok((self.writer.create_missing(value).await?, Change::Created))
    }

    async fn update(&self, live: &Arc<Object>) -> Result<Applied, RegistryError> {
        let (kind, manifest) = (self.writer.kind, &self.manifest);
        let Some(patch) = last_applied::patch(kind.requested(), &kind.value(live), manifest) else {
            return Ok((Arc::clone(live), Change::Unchanged));
        };
        let patch = patch.to_string();
        let patch = (PatchKind::Merge, patch.as_bytes());
        // The patch contains whole lists, merged from this revision.
        let written = self.writer.patch(patch, Subresource::Main, Some(live.revision)).await?;
        // A dry run keeps the revision even if the object changes.
        let same = written.revision == live.revision && written.json == live.json;
        Ok((written, if same { Change::Unchanged } else { Change::Configured }))
    }
}
