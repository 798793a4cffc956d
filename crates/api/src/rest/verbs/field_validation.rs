//! The `fieldValidation` parameter: errors and warnings about unknown and duplicate fields.
//!
//! The registry refuses unknown fields. Duplicates exist only in the text of a body, so they are
//! refused here.

use quorate_objects::{
    FieldError, FieldErrorKind, FieldValidation, Invalid, decode_with, manifest,
};
use quorate_registry::RegistryError;
use quorate_serve::kubernetes_status::{Result, StatusError};
use serde_json::Value;

use crate::rest::Call;

impl Call {
    /// Warnings for the object's unknown fields. Empty unless `fieldValidation` is `Warn`.
    pub(super) fn unknown_fields(&self, value: &Value) -> Result<Vec<String>> {
        if self.query.validation()? != FieldValidation::Warn {
            return Ok(Vec::new());
        }
        Ok(self.find_unknown(value).iter().map(ToString::to_string).collect())
    }

    fn find_unknown(&self, value: &Value) -> Vec<FieldError> {
        let decoded = decode_with(value.clone(), self.requested_kind(), FieldValidation::Strict);
        let mut errors = decoded.err().map(|invalid| invalid.errors).unwrap_or_default();
        errors.retain(|error| error.kind == FieldErrorKind::UnknownField);
        errors
    }

    /// Refuses or warns about a body's duplicate fields. A refusal also names the unknown fields of
    /// `object`, if the body is one.
    pub(super) fn check_duplicates(
        &self,
        duplicates: Vec<FieldError>,
        object: Option<&Value>,
    ) -> Result<()> {
        match self.query.validation()? {
            FieldValidation::Strict if !duplicates.is_empty() => {
                let mut errors = object.map(|value| self.find_unknown(value)).unwrap_or_default();
                errors.extend(duplicates);
                let invalid = Invalid::new(self.requested_kind(), &self.request.name, errors);
                return Err(RegistryError::from(invalid).into());
            }
            FieldValidation::Warn => {
                for error in duplicates {
                    self.warnings.add(&error.to_string());
                }
            }
            FieldValidation::Strict | FieldValidation::Ignore => {}
        }
        Ok(())
    }

    /// [`Self::check_duplicates`] for a JSON, merge or strategic merge patch.
    pub(super) fn check_patch_duplicates(&self, body: &[u8]) -> Result<()> {
        // The registry reports a patch that is not JSON.
        let Ok((_, duplicates)) = manifest::parse_json_with_duplicates(body) else { return Ok(()) };
        self.check_duplicates(duplicates, None)
    }
}

/// The response to a failed server-side apply, for which Kubernetes has another wording of unknown
/// fields.
pub(super) fn apply_failure(error: RegistryError) -> StatusError {
    let unknown = error.fields().iter().filter(|error| error.kind == FieldErrorKind::UnknownField);
    let unknown: Vec<String> =
        unknown.map(|error| format!(".{}: field not declared in schema", error.path)).collect();
    let mut failure = StatusError::from(error);
    if !unknown.is_empty() {
        failure.message = format!("{} ({})", failure.message, unknown.join(", "));
    }
    failure
}
