//! Write service: the one path from the REST and gRPC handlers to the registry.
//!
//! A write is authorized ([`Grant`]), converted to the storage version, admitted, stored, and
//! converted back. The handlers only decode requests and encode responses.
//!
//! Invariant: a [`Writer`] requires a [`Grant`] and passes the grant's user to admission, so no
//! route can skip authorization, policies or webhooks. `tests/api/deny_all.rs`.

mod apply;
mod grant;

use std::sync::Arc;

use quorate_registry::{
    DeleteOptions, Deleted, Object, ObjectKey, PatchKind, Registry, RegistryError, Subresource,
    WriteOptions,
};
use quorate_serve::auth::{Auth, User};
use serde_json::Value;

pub(crate) use self::grant::Grant;
use crate::served_kind::{MAX_PATCH_ATTEMPTS, ServedKind};

type Result<T> = std::result::Result<T, RegistryError>;

/// Adds the user and the requested API version to `options`, for admission.
pub(crate) fn client_options(user: &User, kind: ServedKind, options: WriteOptions) -> WriteOptions {
    WriteOptions {
        user: Some(user.admission_info()),
        request_version: kind.version.map(|version| (version.group, version.version)),
        ..options
    }
}

/// Executes one authorized write request. Input objects must have passed through
/// [`ServedKind::store`]; returned objects have passed through [`Registry::convert`].
pub(crate) struct Writer<'a> {
    pub registry: &'a Registry,
    pub kind: ServedKind,
    auth: &'a Arc<Auth>,
    grant: &'a Grant,
    options: WriteOptions,
}

impl<'a> Writer<'a> {
    /// `options` holds the options set by the request itself.
    pub fn new(
        registry: &'a Registry,
        auth: &'a Arc<Auth>,
        grant: &'a Grant,
        kind: ServedKind,
        options: WriteOptions,
    ) -> Self {
        Self { registry, kind, auth, grant, options: client_options(grant.user(), kind, options) }
    }

    /// The object that the request is authorized for.
    pub fn key(&self) -> ObjectKey {
        self.grant.key(self.kind.stored)
    }

    pub fn options(&self) -> &WriteOptions {
        &self.options
    }

    /// The current object in the client's API version, if it exists.
    pub async fn load(&self) -> Result<Option<Arc<Object>>> {
        match self.kind.load(self.registry, &self.key()).await {
            Err(error) if error.is_not_found() => Ok(None),
            found => found.map(Some),
        }
    }

    /// Runs `attempt` on the current object, or on `None` if there is none. Repeats it if it fails
    /// because another writer has changed, created or deleted the object.
    pub async fn retry_conflicts<T, F>(
        &self,
        attempt: impl Fn(Option<Arc<Object>>) -> F,
    ) -> Result<T>
    where
        F: Future<Output = Result<T>>,
    {
        let mut live = self.load().await?;
        let mut left = MAX_PATCH_ATTEMPTS;
        loop {
            left -= 1;
            let result = Box::pin(attempt(live.clone())).await;
            let error = match result {
                Err(
                    error @ (RegistryError::Conflict { .. }
                    | RegistryError::AlreadyExists { .. }
                    | RegistryError::NotFound { .. }),
                ) if left > 0 => error,
                done => return done,
            };
            let newer = self.load().await?;
            if newer.as_ref().map(|it| it.revision) == live.as_ref().map(|it| it.revision) {
                // The object is unchanged, so the error has another cause, such as a missing
                // namespace.
                return Err(error);
            }
            live = newer;
        }
    }

    pub async fn create(&self, value: Value) -> Result<Arc<Object>> {
        let value = self.for_storage(value, None).await?;
        let options = self.checked_options().await?;
        self.served(self.registry.create(value, &options).await?).await
    }

    /// Creates the missing target of an update or apply. This also requires the `create`
    /// permission.
    pub async fn create_missing(&self, value: Value) -> Result<Arc<Object>> {
        self.grant.require_create(self.auth)?;
        Box::pin(self.create(value)).await
    }

    pub async fn update(&self, value: Value, part: Subresource) -> Result<Arc<Object>> {
        let value = self.for_storage(value, Some(part)).await?;
        let options = self.checked_options().await?;
        self.served(self.registry.replace(value, part, &options).await?).await
    }

    /// Patches the object in the client's API version. `revision`, if set, is a precondition.
    pub async fn patch(
        &self,
        patch: (PatchKind, &[u8]),
        part: Subresource,
        revision: Option<u64>,
    ) -> Result<Arc<Object>> {
        let options = WriteOptions { revision, ..self.checked_options().await? };
        self.served(self.kind.patch(self.registry, &self.key(), patch, part, &options).await?).await
    }

    /// Runs admission on a change to `object`'s Scale, then applies the merge patch that
    /// `patch_for` builds from the admitted Scale. The result is in the storage version.
    pub async fn scale<E: From<RegistryError>>(
        &self,
        object: &Object,
        old: &Value,
        mut new: Value,
        patch_for: impl FnOnce(&Value) -> std::result::Result<Value, E>,
    ) -> std::result::Result<Arc<Object>, E> {
        let (key, options) = (self.key(), self.checked_options().await?);
        let reviewed = self.registry.admit_scale(&key, old, &mut new, &options).await?;
        let patch = patch_for(&new)?.to_string();
        // As in Kubernetes, admission plugins see only the Scale, not the parent object.
        let revision = reviewed.then_some(object.revision);
        let options = WriteOptions { revision, skip_plugins: true, ..options };
        let ObjectKey { kind, namespace, name } = &key;
        let (how, body, part) = (PatchKind::Merge, patch.as_bytes(), Subresource::Main);
        Ok(self.registry.patch(kind, namespace, name, how, body, part, &options).await?)
    }

    /// Binds the pod; `uid` is a precondition unless it is empty.
    pub async fn bind(&self, uid: &str, node: &str) -> Result<Arc<Object>> {
        self.registry.bind(&self.key(), uid, node, &self.options).await
    }

    /// Deletes the object. The result stays in the storage version, because the response may not
    /// include it.
    pub async fn delete(&self, options: DeleteOptions) -> Result<Deleted> {
        let ObjectKey { kind, namespace, name } = self.key();
        self.registry.delete(kind, &namespace, &name, &self.delete_options(options)).await
    }

    /// Deletes one object of the collection that the request is authorized for.
    pub async fn delete_item(&self, item: &Object, options: DeleteOptions) -> Result<Deleted> {
        // The UID precondition protects a recreated object of the same name. A request ID covers
        // only one object, so it is dropped.
        let uid = Some(item.uid().to_owned());
        let options = DeleteOptions { uid, request_id: None, ..self.delete_options(options) };
        let ObjectKey { kind, namespace, .. } = self.key();
        self.registry.delete(kind, &namespace, item.name(), &options).await
    }

    pub async fn evict(&self, options: DeleteOptions) -> Result<Deleted> {
        let ObjectKey { namespace, name, .. } = self.key();
        self.registry.evict(&namespace, &name, &self.delete_options(options)).await
    }

    /// Prepares an object for the response, converting it if its CRD has a conversion webhook.
    pub async fn served(&self, object: Arc<Object>) -> Result<Arc<Object>> {
        self.registry.convert(object, self.kind.requested()).await
    }

    async fn for_storage(&self, value: Value, part: Option<Subresource>) -> Result<Value> {
        self.kind.for_storage(self.registry, value, part, self.options.field_validation).await
    }

    /// The write options plus the privilege escalation check.
    async fn checked_options(&self) -> Result<WriteOptions> {
        let admission = self.auth.admission(self.grant.user(), self.kind.stored).await?;
        Ok(WriteOptions { admission, ..self.options.clone() })
    }

    fn delete_options(&self, options: DeleteOptions) -> DeleteOptions {
        let WriteOptions { user, request_version, warnings, request_id, .. } = self.options.clone();
        DeleteOptions { user, request_version, warnings, request_id, ..options }
    }
}
