//! Conversion of a request's objects to the API version that a webhook or policy has matched.

use std::sync::Arc;

use quorate_objects::{Kind, custom};
use serde_json::Value;

use super::matching;
use super::request::AdmissionRequest;
use crate::object::conversion::convert_value;
use crate::remote::Remote;

/// A request as one plugin sees it. An object that does not exist is null.
pub(super) struct Versioned {
    /// An `AdmissionRequest` of `admission.k8s.io` without its uid and objects.
    pub attributes: Value,
    pub object: Value,
    pub old: Value,
    /// Whether the objects are in another version than the stored one.
    pub converted: bool,
}

impl Versioned {
    /// Converts custom resources to `version`. Built-in kinds stay in their stored version.
    pub async fn new(
        remote: Option<Arc<dyn Remote>>,
        request: &AdmissionRequest<'_>,
        object: Option<&Value>,
        version: &'static str,
    ) -> Result<Self, String> {
        let kind = request.kind;
        let version = if kind.is_custom() { version } else { kind.version };
        let mut object = object.cloned().unwrap_or_default();
        let mut old = request.old.cloned().unwrap_or_default();
        let converted = version != kind.version && request.subresource != "scale";
        if converted {
            convert(remote.clone(), kind, version, &mut object).await?;
            convert(remote, kind, version, &mut old).await?;
        }
        Ok(Self { attributes: matching::request_json(request, version), object, old, converted })
    }
}

/// Converts a custom resource, unless it is null, to one of its kind's versions.
pub(super) async fn convert(
    remote: Option<Arc<dyn Remote>>,
    stored: &'static Kind,
    version: &str,
    object: &mut Value,
) -> Result<(), String> {
    if object.is_null() {
        return Ok(());
    }
    let others = custom::other_versions();
    let other = others.iter().find(|it| it.stored == stored && it.kind.version == version);
    let to = other.map_or(stored, |other| other.kind);
    let converted = Box::pin(convert_value(remote, object.take(), to)).await;
    *object = converted.map_err(|error| error.to_string())?;
    Ok(())
}
