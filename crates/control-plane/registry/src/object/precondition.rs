//! Write preconditions: the `resourceVersion` and `uid` that a request expects the stored object to
//! have.

use quorate_objects::{FieldError, Invalid};
use serde_json::Value;

use crate::error::RegistryError;
use crate::object::{Object, ObjectKey};

pub(crate) const MODIFIED_MESSAGE: &str =
    "the object has been modified; please apply your changes to the latest version and try again";

/// The revision in `metadata.resourceVersion`; `None` for an unconditional write.
pub(crate) fn revision(key: &ObjectKey, value: &Value) -> Result<Option<u64>, RegistryError> {
    match value["metadata"]["resourceVersion"].as_str().unwrap_or_default() {
        "" | "0" => Ok(None),
        text => text.parse().map(Some).map_err(|_| {
            let error = FieldError::invalid("metadata.resourceVersion", text, "must be a number");
            Invalid::new(key.kind, &key.name, vec![error]).into()
        }),
    }
}

/// The uid that the request expects, if any.
pub(crate) fn uid(value: &Value) -> Option<&str> {
    value["metadata"]["uid"].as_str().filter(|uid| !uid.is_empty())
}

/// Rejects a patch or applied configuration whose uid differs from the stored one, such as the uid
/// of a deleted object with the same name.
pub(crate) fn same_uid(key: &ObjectKey, value: &Value, old: &Object) -> Result<(), RegistryError> {
    match uid(value) {
        Some(uid) if uid != old.uid() => {
            let error = FieldError::invalid("metadata.uid", uid, "field is immutable");
            Err(Invalid::new(key.kind, &key.name, vec![error]).into())
        }
        _ => Ok(()),
    }
}

pub(crate) fn uid_mismatch(wanted: &str, found: &str) -> String {
    format!("Precondition failed: UID in precondition: {wanted}, UID in object meta: {found}")
}
