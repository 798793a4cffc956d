//! [`ServedKind`]: a kind in the API version of a request, and the conversions between that version
//! and the stored one. REST and gRPC share it.

use std::sync::Arc;

use quorate_objects::{FieldValidation, Kind, custom, decode_with};
use quorate_registry::{
    Consistency, Object, ObjectKey, PatchKind, Registry, RegistryError, Subresource, WriteOptions,
    apply_patch,
};
use serde_json::Value;

use crate::versions::Version;

/// Maximum attempts of a patch or apply that conflicts with concurrent writers.
pub(crate) const MAX_PATCH_ATTEMPTS: usize = 32;

type Result<T> = std::result::Result<T, RegistryError>;

/// A kind in one of its served versions.
#[derive(Clone, Copy)]
pub(crate) struct ServedKind {
    /// The kind in its storage version.
    pub stored: &'static Kind,
    /// Set if the client uses another version.
    pub version: Option<Version>,
}

impl ServedKind {
    /// Looks up a kind by apiVersion and name, such as `apps/v1` and `Deployment`.
    pub fn find(api_version: &str, kind: &str) -> Option<Self> {
        if let Some(stored) = Kind::by_gvk(api_version, kind) {
            return Some(Self { stored, version: None });
        }
        let mut all = Version::all().into_iter();
        all.find(|one| one.kind.kind == kind && one.api_version() == api_version).map(Self::from)
    }

    pub fn api_version(&self) -> String {
        self.version.as_ref().map_or_else(|| self.stored.api_version(), Version::api_version)
    }

    /// The requested version, if it is a custom resource version other than the storage version.
    pub fn custom_version(&self) -> Option<&'static Kind> {
        self.version.map(|version| version.shown).filter(|kind| kind.is_custom())
    }

    /// The request's kind. For a custom resource, the kind in the requested version.
    pub fn requested(&self) -> &'static Kind {
        self.custom_version().unwrap_or(self.stored)
    }

    /// The object's JSON in the requested version. `object` must have passed through
    /// [`Registry::convert`].
    pub fn value(&self, object: &Object) -> Value {
        let mut value = object.value();
        if let Some(version) = &self.version {
            version.serve(&mut value);
        }
        value
    }

    /// Converts a client's object of a built-in kind; [`Self::for_storage`] converts custom ones.
    pub fn store(&self, value: &mut Value) {
        if let Some(version) = &self.version {
            version.store(value);
        }
    }

    /// Validates a custom resource in the requested version and converts it to the storage version.
    /// `part` is the subresource being updated, or `None` for a create.
    pub async fn for_storage(
        &self,
        registry: &Registry,
        value: Value,
        part: Option<Subresource>,
        validation: FieldValidation,
    ) -> Result<Value> {
        let Some(version) = self.custom_version() else { return Ok(value) };
        let mut value = decode_with(value, version, validation)?;
        version.default(&mut value)?;
        // The registry validates against the storage version's schema.
        if version.structure() != self.stored.structure() {
            Box::pin(self.validate_version(registry, &value, part)).await?;
        }
        Box::pin(registry.convert_value(value, self.stored)).await
    }

    /// [`Self::for_storage`] for an apply configuration. Not for a CRD with a conversion webhook,
    /// which cannot be expected to convert a partial object.
    pub async fn applied_for_storage(
        &self,
        registry: &Registry,
        mut applied: Value,
        validation: FieldValidation,
    ) -> Result<Value> {
        let Some(version) = self.custom_version() else { return Ok(applied) };
        decode_with(applied.clone(), version, validation)?;
        custom::prune(version, &mut applied);
        Box::pin(registry.convert_value(applied, self.stored)).await
    }

    /// Validates the object that would result from the write against the requested version's
    /// schema.
    async fn validate_version(
        &self,
        registry: &Registry,
        value: &Value,
        part: Option<Subresource>,
    ) -> Result<()> {
        let mut old = None;
        if part.is_some() {
            old = Some(self.value(&*self.load(registry, &self.key_of(value)).await?));
        }
        let (mut new, status) = match &old {
            Some(old) if part == Some(Subresource::Status) => (old.clone(), value.get("status")),
            _ if self.stored.has_status => {
                (value.clone(), old.as_ref().and_then(|o| o.get("status")))
            }
            _ => (value.clone(), value.get("status")),
        };
        if let Some(fields) = new.as_object_mut() {
            fields.remove("status");
            fields.extend(status.map(|status| ("status".to_owned(), status.clone())));
        }
        Ok(custom::validate_content(self.requested(), &new, old.as_ref())?)
    }

    /// Builds the key from an object's metadata.
    pub fn key_of(&self, value: &Value) -> ObjectKey {
        let text = |field: &str| value["metadata"][field].as_str().unwrap_or_default();
        ObjectKey::new(self.stored, text("namespace"), text("name"))
    }

    /// Reads the current object, converted if its CRD has a webhook.
    pub async fn load(&self, registry: &Registry, key: &ObjectKey) -> Result<Arc<Object>> {
        let read = registry.get(self.stored, &key.namespace, &key.name, Consistency::Linearizable);
        registry.convert(read.await?, self.requested()).await
    }

    /// Patches the object in the requested version. Retries after a conflict with another writer,
    /// unless the patch sets a resourceVersion.
    pub async fn patch(
        &self,
        registry: &Registry,
        key: &ObjectKey,
        (how, body): (PatchKind, &[u8]),
        part: Subresource,
        options: &WriteOptions,
    ) -> Result<Arc<Object>> {
        if self.version.is_none() {
            let ObjectKey { kind, namespace, name } = key;
            return registry.patch(kind, namespace, name, how, body, part, options).await;
        }
        let patch: Value = serde_json::from_slice(body).map_err(|error| {
            RegistryError::BadRequest(format!("the patch is not valid JSON: {error}"))
        })?;
        let mut old = self.load(registry, key).await?;
        let mut left = MAX_PATCH_ATTEMPTS;
        loop {
            left -= 1;
            let value = self.patched(key, &old, how, &patch)?;
            let value = options.decode_patched(value, self.requested())?;
            let value = self.for_storage(registry, value, Some(part), options.field_validation);
            match Box::pin(registry.replace(value.await?, part, options)).await {
                Err(error) if error.is_conflict() && left > 0 => {
                    let newer = self.load(registry, key).await?;
                    if newer.revision == old.revision {
                        // There was no other writer, so the request's precondition has failed.
                        return Err(error);
                    }
                    old = newer;
                }
                done => return done,
            }
        }
    }

    /// Applies the patch to `old`. The result keeps the resourceVersion of `old` as its
    /// precondition, unless the patch sets another.
    fn patched(
        &self,
        key: &ObjectKey,
        old: &Object,
        how: PatchKind,
        patch: &Value,
    ) -> Result<Value> {
        let mut value = apply_patch(key, how, patch, self.value(old))?;
        // The patch must not redirect the write to another object.
        let named = self.key_of(&value);
        for (field, got, want) in
            [("name", &named.name, &key.name), ("namespace", &named.namespace, &key.namespace)]
        {
            if !got.is_empty() && got != want {
                return Err(RegistryError::BadRequest(format!(
                    "the {field} of the object ({got}) does not match the {field} on the URL ({want})"
                )));
            }
            value["metadata"][field] = Some(want.as_str()).filter(|want| !want.is_empty()).into();
        }
        if value["kind"] != self.stored.kind {
            let text = format!("a patch cannot change the kind of a {}", self.stored.kind);
            return Err(RegistryError::BadRequest(text));
        }
        self.store(&mut value);
        let revision = &mut value["metadata"]["resourceVersion"];
        if revision.is_null() || matches!(revision.as_str(), Some("" | "0")) {
            *revision = old.revision.to_string().into();
        }
        Ok(value)
    }
}

impl From<Version> for ServedKind {
    fn from(version: Version) -> Self {
        Self { stored: version.kind, version: Some(version) }
    }
}
