//! Server-side apply: merges a field manager's configuration into the live object, and records that
//! the manager owns those fields.
//!
//! ```text
//!  live object ───┐
//!  configuration ─┼─ merge ─ prune dropped fields ─ decode ─ check conflicts ─ record owners
//!  managedFields ─┘
//! ```
//!
//! `set.rs`, `shape.rs`, `merge.rs` and `defaults.rs` are pure algorithms, `managed.rs` maintains
//! managedFields, and `last_applied.rs` handles migration from client-side apply. This file
//! performs the write; `converted.rs` merges for CRDs with a conversion webhook.

mod converted;
mod defaults;
mod last_applied;
mod managed;
mod merge;
mod set;
mod shape;

use std::sync::Arc;

use quorate_objects::{Kind, decode_with};
use serde_json::{Value, json};

use crate::error::RegistryError;
use crate::object::precondition;
use crate::object::{Object, ObjectKey, metadata_mut, now_text};
use crate::options::{Subresource, WriteOptions};
use crate::registry::Registry;
use crate::write::status_metadata;

use managed::{ApplyError, Writer};
use shape::SchemaCursor;

/// Maximum length of a field manager's name, in bytes.
const MANAGER_MAX: usize = 128;

/// Options of a server-side apply.
#[derive(Clone, Debug, Default)]
pub struct ApplyOptions {
    /// The field manager; must not be empty.
    pub manager: String,
    /// Take over fields of other managers instead of failing.
    pub force: bool,
    /// If set, a missing object is not created, and the apply fails with this error.
    pub deny_create: Option<RegistryError>,
    /// The general write options. Their `field_manager` is ignored.
    pub write: WriteOptions,
}

/// The result of an apply.
#[derive(Clone, Debug)]
pub struct Applied {
    pub object: Arc<Object>,
    pub created: bool,
}

/// The root schema cursor of a kind. Only custom resources have a `structure`.
fn top(structure: Option<&Value>) -> SchemaCursor<'_> {
    structure.map_or(SchemaCursor::TOP, SchemaCursor::CustomTop)
}

/// Checks the name of a field manager.
///
/// # Errors
/// [`RegistryError::BadRequest`] if the name is too long or contains control characters.
pub fn check_manager(name: &str) -> Result<(), RegistryError> {
    if name.len() > MANAGER_MAX {
        let text = format!("fieldManager may not be more than {MANAGER_MAX} bytes");
        return Err(RegistryError::BadRequest(text));
    }
    if name.chars().any(char::is_control) {
        let text = "fieldManager should only contain printable characters";
        return Err(RegistryError::BadRequest(text.into()));
    }
    Ok(())
}

/// Records a plain write in `new`'s managedFields.
pub(crate) fn record(
    kind: &Kind,
    new: &mut Value,
    old: &Value,
    manager: &str,
    subresource: Subresource,
) {
    let (now, api_version, structure) = (now_text(), kind.api_version(), kind.structure());
    managed::record_update(
        new,
        old,
        &Writer {
            manager,
            apply: false,
            api_version: &api_version,
            subresource,
            has_status: kind.has_status,
            place: top(structure.as_deref()),
            now: &now,
        },
    );
}

impl Registry {
    /// Applies a configuration, creating the object if it does not exist.
    ///
    /// # Errors
    /// [`RegistryError::ApplyConflict`] if other managers own fields that would change;
    /// [`RegistryError::BadRequest`] if the manager is empty or the configuration names another
    /// object; and the errors of [`Registry::update`] and [`Registry::create`].
    pub async fn apply(
        &self,
        kind: &'static Kind,
        namespace: &str,
        name: &str,
        applied: &Value,
        subresource: Subresource,
        options: &ApplyOptions,
    ) -> Result<Applied, RegistryError> {
        let key = ObjectKey::new(kind, namespace, name);
        let applied = check(&key, applied, options)?;
        // Decode the configuration alone, so that errors refer to what the user sent. The merged
        // object is checked again below.
        decode_with(applied.clone(), kind, options.write.field_validation)?;
        let given = precondition::revision(&key, &applied)?;
        let write = WriteOptions {
            revision: options.write.revision.or(given),
            field_manager: None,
            ..options.write.clone()
        };
        loop {
            let mut change = |live: &Object| {
                precondition::same_uid(&key, &applied, live)?;
                let merged = merged(&key, kind, &live.value(), &applied, subresource, options)?;
                Ok(Some(merged.into()))
            };
            match self.edit(&key, subresource, &write, &mut change).await {
                Err(error) if error.is_not_found() && subresource == Subresource::Main => {}
                other => return Ok(Applied { object: other?, created: write.has_created() }),
            }
            check_create(&key, &applied, write.revision, options)?;
            let new = merged(&key, kind, &Value::Null, &applied, subresource, options)?;
            match self.create(new, &write).await {
                // The object was created concurrently; retry as an update.
                Err(RegistryError::AlreadyExists { .. }) if !write.dry_run => {}
                other => return Ok(Applied { object: other?, created: true }),
            }
        }
    }
}

/// Validates the configuration, and fills in its name and namespace.
fn check(key: &ObjectKey, applied: &Value, options: &ApplyOptions) -> Result<Value, RegistryError> {
    let bad = |text: String| Err(RegistryError::BadRequest(text));
    if options.manager.is_empty() {
        return bad("fieldManager is required for apply patch".into());
    }
    check_manager(&options.manager)?;
    let Some(map) = applied.as_object() else {
        return bad("the applied configuration must be an object".into());
    };
    let mut applied = Value::Object(map.clone());
    let meta = metadata_mut(&mut applied);
    if meta.get("managedFields").is_some_and(|fields| !fields.is_null()) {
        return bad("metadata.managedFields must be nil".into());
    }
    if !key.kind.namespaced {
        meta.remove("namespace");
    }
    for (field, want) in [("name", &key.name), ("namespace", &key.namespace)] {
        match meta.get(field).and_then(Value::as_str).filter(|text| !text.is_empty()) {
            Some(got) if got != want => {
                return bad(format!(
                    "the {field} of the object ({got}) does not match the {field} on the URL \
                     ({want})"
                ));
            }
            Some(_) => {}
            None if want.is_empty() => {}
            None => {
                meta.insert(field.to_owned(), want.as_str().into());
            }
        }
    }
    Ok(applied)
}

/// Checks that the configuration may create its object. `revision` is the request's precondition.
fn check_create(
    key: &ObjectKey,
    applied: &Value,
    revision: Option<u64>,
    options: &ApplyOptions,
) -> Result<(), RegistryError> {
    if let Some(denied) = &options.deny_create {
        return Err(denied.clone());
    }
    if revision.is_some() {
        let text = "cannot apply to a given resourceVersion: the object does not exist";
        return Err(key.conflict(text));
    }
    if let Some(uid) = precondition::uid(applied) {
        return Err(key.conflict(format!(
            "uid mismatch: the provided object specified uid {uid}, and no existing object was found"
        )));
    }
    Ok(())
}

fn failed(error: ApplyError) -> RegistryError {
    match error {
        ApplyError::Merge(error) => RegistryError::BadRequest(format!(
            "failed to create manager for existing fields: {error}"
        )),
        ApplyError::Conflicts(causes) => {
            RegistryError::ApplyConflict { message: managed::conflict_text(&causes), causes }
        }
    }
}

/// `kind` is the kind of `key` in the version of `live` and `applied`.
fn merged(
    key: &ObjectKey,
    kind: &Kind,
    live: &Value,
    applied: &Value,
    subresource: Subresource,
    options: &ApplyOptions,
) -> Result<Value, RegistryError> {
    let (now, api_version, structure) = (now_text(), kind.api_version(), kind.structure());
    let writer = Writer {
        manager: &options.manager,
        apply: true,
        api_version: &api_version,
        subresource,
        has_status: key.kind.has_status,
        place: top(structure.as_deref()),
        now: &now,
    };
    let start = if live.is_null() { json!({}) } else { live.clone() };
    let mut applied = applied;
    let mut restricted;
    let writes_status = matches!(subresource, Subresource::Status | Subresource::Approval);
    if writes_status {
        restricted = applied.clone();
        status_metadata::restrict(key.kind, &mut restricted, options.write.status_metadata);
        applied = &restricted;
    }
    let applying = managed::begin(&start, applied, &writer).map_err(failed)?;
    let decoded =
        decode_with(applying.merged.clone(), kind, quorate_objects::FieldValidation::Ignore)?;
    let mut new = applying.finish(&start, decoded, &writer, options.force).map_err(failed)?;
    if !writes_status {
        last_applied::remember(&mut new, applied, &writer);
    }
    Ok(new)
}

#[cfg(test)]
#[path = "apply_test.rs"]
mod tests;
