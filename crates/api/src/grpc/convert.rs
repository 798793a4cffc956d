//! Conversions between `quorate.v1` protobuf messages and registry types.

use bytes::Bytes;
use prost_types::Struct;
use quorate_objects::{FieldSelector, FieldValidation, Selector};
use quorate_proto::v1;
use quorate_registry::{
    Consistency, ConvertedSelector, Object, PatchKind, Propagation, RegistryError, Subresource,
};
use quorate_serve::error::{bad_request, registry_status};
use quorate_serve::messages::{json, object};
use serde_json::Value;
use tonic::Status;

use super::structured;
use crate::served_kind::ServedKind;

/// The object or patch in a request, as JSON.
pub(super) struct Body {
    pub json: Bytes,
    /// Whether the client sent a protobuf Struct instead of JSON text.
    structured: bool,
}

impl Body {
    /// `field` names the request field that holds `json`, for error messages.
    pub fn new(
        field: &str,
        json: Bytes,
        content: Option<prost_types::Value>,
    ) -> Result<Self, Status> {
        match (content, json.is_empty()) {
            (None, false) => Ok(Self { json, structured: false }),
            (Some(content), true) => {
                let value = structured::to_json(content).map_err(|e| bad_request(e.to_string()))?;
                Ok(Self { json: value.to_string().into(), structured: true })
            }
            _ => Err(bad_request(format!("exactly one of {field} and content must be set"))),
        }
    }

    pub fn of_object(json: Bytes, content: Option<Struct>) -> Result<Self, Status> {
        let kind = content.map(prost_types::value::Kind::StructValue);
        Self::new("json", json, kind.map(|kind| prost_types::Value { kind: Some(kind) }))
    }

    pub fn parse(&self) -> Result<Value, Status> {
        json(&self.json, "the object")
    }

    /// An encoder that responds in the request's format: JSON text or Struct.
    pub fn encoder(&self, kind: ServedKind) -> Encoder {
        Encoder { kind, structured: self.structured }
    }
}

/// Encodes objects in the API version and format (JSON text or Struct) that the client requested.
#[derive(Clone, Copy)]
pub(super) struct Encoder {
    pub kind: ServedKind,
    pub structured: bool,
}

impl Encoder {
    /// Whether objects are sent as they are cached, without being parsed.
    pub fn is_verbatim(&self) -> bool {
        !self.structured && self.kind.version.is_none()
    }

    pub fn object(&self, stored: &Object) -> v1::Object {
        quorate_serve::auth::Target::note_response(stored.name());
        let mut message = object(stored);
        if self.is_verbatim() {
            return message;
        }
        let value = self.kind.value(stored);
        if self.kind.version.is_some() {
            message.kind = Some(kind_of(&value));
            message.json = value.to_string().into();
        }
        if self.structured
            && let Some(content) = structured::from_json(value)
        {
            (message.content, message.json) = (Some(content), Bytes::new());
        }
        message
    }
}

/// The kind given by an object's `apiVersion` and `kind` fields.
pub(super) fn kind_of(value: &Value) -> v1::KindRef {
    let text = |field: &str| value[field].as_str().unwrap_or_default().to_owned();
    v1::KindRef { api_version: text("apiVersion"), kind: text("kind") }
}

pub(crate) fn consistency(stale: bool) -> Consistency {
    if stale { Consistency::Serializable } else { Consistency::Linearizable }
}

pub(crate) fn labels(text: &str) -> Result<Selector, Status> {
    Selector::parse(text).map_err(|e| registry_status(RegistryError::from(e)))
}

/// Parses a field selector and splits it into the parts for stored and for converted objects.
pub(super) fn fields(
    kind: ServedKind,
    text: &str,
) -> Result<(FieldSelector, ConvertedSelector), Status> {
    let stored = kind.version.map(|version| version.field_selector(text));
    let mut fields = FieldSelector::parse(stored.as_deref().unwrap_or(text))
        .map_err(|e| registry_status(RegistryError::from(e)))?;
    let converted =
        ConvertedSelector::take(kind.requested(), &mut fields).map_err(registry_status)?;
    Ok((fields, converted))
}

pub(super) fn subresource(name: &str) -> Result<Subresource, Status> {
    match name {
        "" => Ok(Subresource::Main),
        "status" => Ok(Subresource::Status),
        other => Err(bad_request(format!("unknown subresource {other:?}; supported: \"status\""))),
    }
}

pub(super) fn patch_kind(wanted: v1::patch_request::Type) -> Result<PatchKind, Status> {
    match wanted {
        v1::patch_request::Type::Json => Ok(PatchKind::Json),
        v1::patch_request::Type::Merge => Ok(PatchKind::Merge),
        v1::patch_request::Type::Strategic => Ok(PatchKind::StrategicInPlace),
        v1::patch_request::Type::Unspecified => Err(bad_request("patch type is required")),
    }
}

pub(super) fn propagation(text: &str) -> Result<Propagation, Status> {
    match text {
        "" | "Background" => Ok(Propagation::Background),
        "Foreground" => Ok(Propagation::Foreground),
        "Orphan" => Ok(Propagation::Orphan),
        other => Err(bad_request(format!(
            "invalid propagation {other:?}: must be Background, Foreground or Orphan"
        ))),
    }
}

pub(crate) fn field_validation(wanted: v1::FieldValidation) -> FieldValidation {
    match wanted {
        v1::FieldValidation::Unspecified | v1::FieldValidation::Strict => FieldValidation::Strict,
        v1::FieldValidation::Ignore => FieldValidation::Ignore,
    }
}

/// Maps protobuf's default, the empty string, to `None`.
pub(crate) fn some(text: String) -> Option<String> {
    Some(text).filter(|text| !text.is_empty())
}

/// Maps protobuf's default, 0, to `None`.
pub(crate) fn some_revision(revision: u64) -> Option<u64> {
    Some(revision).filter(|revision| *revision != 0)
}
