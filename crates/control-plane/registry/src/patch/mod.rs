//! PATCH handling: JSON patch, JSON merge patch and strategic merge patch.

pub(crate) mod apply;
mod strategic;

use std::sync::Arc;

use quorate_objects::{FieldError, Invalid, Kind};
use serde_json::Value;

use crate::error::RegistryError;
use crate::object::patch_operations::{operate, operations};
use crate::object::precondition::{self, MODIFIED_MESSAGE};
use crate::object::{Object, ObjectKey};
use crate::options::{PatchKind, Subresource, WriteOptions};
use crate::registry::Registry;

impl Registry {
    /// Patches an object. `body` is JSON: an object, or for [`PatchKind::Json`] a list.
    /// A metadata.resourceVersion that it sets is a precondition.
    ///
    /// # Errors
    /// [`RegistryError::BadRequest`] if the body is not a patch of this kind,
    /// [`RegistryError::Invalid`] if it does not apply or its result is invalid, and the errors of
    /// [`Registry::update`].
    #[expect(clippy::too_many_arguments, reason = "they are what a PATCH request carries")]
    pub async fn patch(
        &self,
        kind: &'static Kind,
        namespace: &str,
        name: &str,
        patch_kind: PatchKind,
        body: &[u8],
        subresource: Subresource,
        options: &WriteOptions,
    ) -> Result<Arc<Object>, RegistryError> {
        let key = ObjectKey::new(kind, namespace, name);
        let body: Value = serde_json::from_slice(body).map_err(|error| {
            RegistryError::BadRequest(format!("the patch is not valid JSON: {error}"))
        })?;
        self.edit(&key, subresource, options, &mut |old| {
            let patched = apply_patch(&key, patch_kind, &body, old.value())?;
            check_identity(&key, &patched, old)?;
            // The resourceVersion can differ only if the patch has set it.
            if precondition::revision(&key, &patched)?.is_some_and(|given| given != old.revision) {
                return Err(key.conflict(MODIFIED_MESSAGE));
            }
            Ok(Some(options.decode_patched(patched, kind)?.into()))
        })
        .await
    }
}

/// Applies a patch to a value; `key` is for error messages.
///
/// # Errors
/// [`RegistryError::BadRequest`] if the body is not a patch of this kind,
/// [`RegistryError::Invalid`] if it does not apply.
pub fn apply_patch(
    key: &ObjectKey,
    patch_kind: PatchKind,
    body: &Value,
    mut value: Value,
) -> Result<Value, RegistryError> {
    let bad = |message: String| RegistryError::BadRequest(message);
    match patch_kind {
        PatchKind::Json => {
            let patch = operations(body).map_err(bad)?;
            operate(&mut value, patch).map_err(|problem| {
                let message = format!("failed to apply the JSON patch: {problem}");
                let error = FieldError::invalid("", body, message);
                RegistryError::from(Invalid::new(key.kind, &key.name, vec![error]))
            })?;
        }
        PatchKind::Merge | PatchKind::Strategic | PatchKind::StrategicInPlace
            if !body.is_object() =>
        {
            return Err(bad("a merge patch must be an object".into()));
        }
        PatchKind::Merge => json_patch::merge(&mut value, body),
        PatchKind::Strategic | PatchKind::StrategicInPlace => {
            let keep_order = patch_kind == PatchKind::StrategicInPlace;
            strategic::merge(&mut value, body, keep_order).map_err(bad)?;
        }
    }
    // Callers rely on the result being an object with metadata.
    if value.get("metadata").is_some_and(Value::is_object) {
        return Ok(value);
    }
    let error =
        FieldError::invalid("metadata", "", "the patch result must be an object with metadata");
    Err(Invalid::new(key.kind, &key.name, vec![error]).into())
}

/// A patch may not rename or move its object, or start its deletion.
fn check_identity(key: &ObjectKey, patched: &Value, old: &Object) -> Result<(), RegistryError> {
    let text = |field: &str| patched["metadata"][field].as_str().unwrap_or_default();
    let (name, namespace) = (text("name"), text("namespace"));
    if name != key.name {
        return Err(RegistryError::BadRequest(format!(
            "the name of the object ({name}) does not match the name on the URL ({})",
            key.name
        )));
    }
    if key.kind.namespaced && !namespace.is_empty() && namespace != key.namespace {
        return Err(RegistryError::BadRequest(format!(
            "the namespace of the object ({namespace}) does not match the namespace on the URL ({})",
            key.namespace
        )));
    }
    let deleted = text("deletionTimestamp");
    if !deleted.is_empty() && old.meta.deletion_timestamp.is_none() {
        let message = "field is immutable; delete the object instead";
        let error = FieldError::invalid("metadata.deletionTimestamp", deleted, message);
        return Err(Invalid::new(key.kind, &key.name, vec![error]).into());
    }
    precondition::same_uid(key, patched, old)
}

#[cfg(test)]
#[path = "patch_test.rs"]
mod tests;
