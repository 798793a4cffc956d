//! Write preparation: sets server-managed fields on create, and preserves the fields that an update
//! may not change.

use quorate_objects::{FieldError, Invalid, Kind, count, kinds, semantic};
use serde_json::Value;

use super::{
    extended_resources, own_keys, resize, signing_request, status_metadata, status_quantities,
    strategy,
};
use crate::error::RegistryError;
use crate::object::{metadata_mut, now_text};
use crate::options::{Subresource, WriteOptions};

/// Sets the server-managed fields of a new object. Returns the name prefix if a name must be
/// generated.
pub(crate) fn prepare_create(kind: &Kind, value: &mut Value) -> Option<String> {
    if kind.has_status
        && let Some(object) = value.as_object_mut()
    {
        object.remove("status");
    }
    let meta = metadata_mut(value);
    if !kind.namespaced {
        // Helm charts set a namespace even on cluster-scoped objects.
        meta.remove("namespace");
    }
    for field in ["resourceVersion", "deletionTimestamp", "deletionGracePeriodSeconds", "selfLink"]
    {
        meta.remove(field);
    }
    meta.insert("uid".into(), uuid::Uuid::new_v4().to_string().into());
    meta.insert("creationTimestamp".into(), now_text().into());
    meta.insert("generation".into(), 1.into());
    let named = meta.get("name").and_then(Value::as_str).is_some_and(|name| !name.is_empty());
    let prefix = meta.get("generateName").and_then(Value::as_str).map(str::to_owned);
    // With the 5-character suffix, the name fits in a label value.
    prefix.filter(|_| !named).map(|prefix| prefix.chars().take(58).collect())
}

/// Whether an update is one of the control plane's status writes or bindings. These are so frequent
/// that they use only [`take_part`], without copying or comparing the rest of the object.
pub(super) fn is_plain_part(
    kind: &Kind,
    new: &Value,
    subresource: Subresource,
    options: &WriteOptions,
) -> bool {
    matches!(subresource, Subresource::Status | Subresource::Bind)
        && !kind.is_custom()
        && *kind != kinds::CERTIFICATE_SIGNING_REQUEST
        && (*kind != kinds::NODE || options.user.is_none())
        && options.field_manager.is_none()
        && !options.status_metadata
        && new["metadata"]["managedFields"].is_null()
}

/// Applies defaults and field ownership to `new`, and restores from `old` the fields that this
/// update may not change.
pub(super) fn merge_update(
    kind: &'static Kind,
    mut new: Value,
    old: &Value,
    subresource: Subresource,
    manager: Option<&str>,
    options: &WriteOptions,
) -> Result<Value, RegistryError> {
    count::check_update(kind, &new, old)?;
    let managed = managed_fields(&new, old);
    // A template that the update does not touch gets no new defaults: a leader of the previous
    // release, during an upgrade or after a rollback, would roll the workload.
    let untouched = old.pointer("/spec/template").filter(|template| {
        kind.group == "apps" && new.pointer("/spec/template") == Some(*template)
    });
    match subresource {
        Subresource::Status if *kind == kinds::CERTIFICATE_SIGNING_REQUEST => {
            new = signing_request::merge(&new, old, subresource, options);
        }
        Subresource::Approval => new = signing_request::merge(&new, old, subresource, options),
        Subresource::Status | Subresource::Bind => {
            let mut whole = old.clone();
            if subresource == Subresource::Status && options.status_metadata {
                status_metadata::take(kind, &mut whole, &new, &options.warnings);
            }
            take_part(&mut whole, &mut new, subresource);
            new = whole;
            quorate_objects::custom::fill_defaults(kind, &mut new);
        }
        Subresource::EphemeralContainers => {
            new = add_ephemeral(kind, &new, old)?;
            kind.default(&mut new)?;
        }
        Subresource::Resize => {
            new = resize::merge(&new, old)?;
            kind.default(&mut new)?;
        }
        Subresource::Finalize => {
            let finalizers = new["spec"]["finalizers"].take();
            new = old.clone();
            new["spec"]["finalizers"] = finalizers;
        }
        Subresource::Main => {
            // The leader changes this spec together with its record of having done so.
            let sets_status = options.user.is_none() && *kind == kinds::own::cluster_config::KIND;
            if kind.has_status && !sets_status {
                set_or_remove(&mut new, "status", old.get("status").cloned());
            }
            keep_metadata(&mut new, old);
            kind.default(&mut new)?;
            strategy::of(kind).keep(&mut new, old);
            if options.user.is_some() {
                own_keys::protect(kind, &mut new, old, &options.warnings);
                own_keys::check(kind, &new, old)?;
            }
        }
    }
    if let Some(meta) = new.get_mut("metadata") {
        set_or_remove(meta, "managedFields", managed);
    }
    if let Some(manager) = manager {
        // A manager must not take over a field that only defaulting has changed, such as a stored
        // quantity that becomes canonical: its owner's next apply would conflict.
        let mut defaulted = None;
        if !kind.is_custom() && new["spec"] != old["spec"] {
            kind.default(defaulted.insert(old.clone()))?;
        }
        let old = defaulted.as_ref().unwrap_or(old);
        crate::patch::apply::record(kind, &mut new, old, manager, subresource);
    }
    // After the fields are recorded, so that the writer does not come to own `allocatable`.
    if *kind == kinds::NODE && subresource == Subresource::Status {
        extended_resources::follow_capacity(&mut new, old);
    }
    if let Some(template) = untouched {
        new["spec"]["template"].clone_from(template);
    }
    Ok(new)
}

/// Sets the generation of a merged update and validates it; `None` if nothing changed.
pub(super) fn finish_update(
    kind: &'static Kind,
    mut new: Value,
    old: &Value,
    subresource: Subresource,
) -> Result<Option<Value>, RegistryError> {
    let old_meta = &old["metadata"];
    let generation = old_meta["generation"].as_i64().unwrap_or(1);
    let changed = content(kind, &new) != content(kind, old);
    let writes_spec = matches!(
        subresource,
        Subresource::Main | Subresource::Resize | Subresource::EphemeralContainers
    );
    let bump = i64::from(changed && writes_spec);
    let meta = metadata_mut(&mut new);
    meta.insert("generation".into(), (generation + bump).into());
    meta.insert("resourceVersion".into(), old_meta["resourceVersion"].clone());
    if new == *old {
        return Ok(None);
    }
    match subresource {
        Subresource::Main => kind.validate_update(&new, old)?,
        Subresource::EphemeralContainers => validate_spec_change(kind, &new, old)?,
        Subresource::Resize => {
            resize::validate(&new, old)?;
            validate_spec_change(kind, &new, old)?;
        }
        // Built-in kinds were checked during decoding; a custom resource needs its schema.
        Subresource::Status if kind.is_custom() => kind.validate_update(&new, old)?,
        Subresource::Status => {
            status_metadata::validate(kind, &new, old)?;
            status_quantities::validate(kind, &new, old)?;
        }
        Subresource::Approval | Subresource::Finalize | Subresource::Bind => {}
    }
    Ok(Some(new))
}

/// Moves the status and, for a binding, the node name from `new` to `old`. Returns whether `old`
/// changed.
pub(super) fn take_part(old: &mut Value, new: &mut Value, subresource: Subresource) -> bool {
    let mut changed = take_over(old, "status", new);
    if subresource == Subresource::Bind {
        changed |= take_over(&mut old["spec"], "nodeName", &mut new["spec"]);
    }
    changed
}

/// Moves `field` from `from` to `to`. Returns whether `to` changed.
fn take_over(to: &mut Value, field: &str, from: &mut Value) -> bool {
    let content = from.as_object_mut().and_then(|from| from.remove(field));
    if to.get(field) == content.as_ref() {
        return false;
    }
    set_or_remove(to, field, content);
    true
}

/// Validates a pod's update, except for the rule that `spec` is immutable.
fn validate_spec_change(kind: &Kind, new: &Value, old: &Value) -> Result<(), Invalid> {
    let Err(mut invalid) = kind.validate_update(new, old) else { return Ok(()) };
    invalid.errors.retain(|error| error.path != "spec");
    if invalid.errors.is_empty() { Ok(()) } else { Err(invalid) }
}

/// `old` with the ephemeral containers of `new`. Existing ones may not be changed or removed.
fn add_ephemeral(kind: &Kind, new: &Value, old: &Value) -> Result<Value, RegistryError> {
    const FIELD: &str = "ephemeralContainers";
    let list = |value: &Value| value["spec"][FIELD].as_array().cloned().unwrap_or_default();
    let wanted = list(new);
    // Names are unique, so match by name to avoid a deep comparison of every pair.
    let stays = |one: &Value| {
        let named = wanted.iter().find(|other| other["name"] == one["name"]);
        named.is_some_and(|other| semantic::same(one, other))
    };
    if !list(old).iter().all(stays) {
        let text = "existing ephemeral containers may not be changed or removed";
        let error = FieldError::forbidden(format!("spec.{FIELD}"), text);
        let name = old["metadata"]["name"].as_str().unwrap_or_default();
        return Err(Invalid::new(kind, name, vec![error]).into());
    }
    let mut value = old.clone();
    value["spec"][FIELD] = wanted.into();
    Ok(value)
}

/// The fields that affect the generation: the spec or, for custom resources, all but the
/// metadata and a status subresource.
fn content<'a>(kind: &Kind, value: &'a Value) -> Vec<(&'a String, &'a Value)> {
    let counts = |field: &str| match field {
        "apiVersion" | "kind" | "metadata" => false,
        "spec" => true,
        "status" => kind.is_custom() && !kind.has_status,
        _ => kind.is_custom(),
    };
    value.as_object().into_iter().flatten().filter(|(field, _)| counts(field)).collect()
}

/// The `managedFields` that an update starts from: those in the request, which clients set when
/// migrating between apply modes, or else the stored ones. A single empty entry clears them.
fn managed_fields(new: &Value, old: &Value) -> Option<Value> {
    let given = &new["metadata"]["managedFields"];
    match given.as_array().map(Vec::as_slice) {
        None | Some([]) => old["metadata"].get("managedFields").cloned(),
        Some([one]) if one.get("fieldsV1").is_none() => None,
        Some(_) => Some(given.clone()),
    }
}

/// Restores the server-managed metadata fields, which users cannot write.
pub(super) fn keep_metadata(new: &mut Value, old: &Value) {
    let meta = metadata_mut(new);
    for field in [
        "name",
        "namespace",
        "uid",
        "creationTimestamp",
        "generation",
        "generateName",
        "deletionTimestamp",
        "deletionGracePeriodSeconds",
        "selfLink",
    ] {
        match old["metadata"].get(field) {
            Some(value) => meta.insert(field.into(), value.clone()),
            None => meta.remove(field),
        };
    }
}

pub(super) fn set_or_remove(value: &mut Value, field: &str, content: Option<Value>) {
    if let Some(object) = value.as_object_mut() {
        match content {
            Some(content) => object.insert(field.into(), content),
            None => object.remove(field),
        };
    }
}

/// Whether an object in this state is to be removed from the store now.
pub(crate) fn can_delete(kind: &Kind, value: &Value) -> bool {
    let meta = &value["metadata"];
    meta["deletionTimestamp"].is_string()
        && meta["deletionGracePeriodSeconds"].as_u64().unwrap_or(0) == 0
        && meta["finalizers"].as_array().is_none_or(Vec::is_empty)
        && !strategy::of(kind).is_held(value)
}
