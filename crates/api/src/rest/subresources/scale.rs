//! Handler for the `scale` subresource, shared by all scalable kinds.

use std::collections::BTreeMap;

use axum::http::StatusCode;
use axum::response::Response;
use bytes::Bytes;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use quorate_objects::{FieldError, ScalePaths, Selector};
use quorate_registry::{Object, PatchKind, apply_patch};
use quorate_serve::kubernetes_status::{Result, StatusError};
use serde_json::{Value, json};

use crate::rest::Call;
use crate::rest::request::body::{decode, media_type};
use crate::rest::response::render::respond;
use crate::writes::Writer;

const KIND: &str = "Scale.autoscaling";
/// Maximum attempts of an update that conflicts because the object changed during admission.
const MAX_ATTEMPTS: usize = 32;

impl Call {
    pub(in crate::rest) async fn scale(&self, body: &Bytes) -> Result<Response> {
        let paths = self.kind.scale().ok_or_else(StatusError::no_resource)?;
        let mut object = self.load().await?;
        let accept = self.renderer()?.accept;
        let response =
            |scale: Value| respond(accept, StatusCode::OK, scale.to_string().into_bytes());
        if self.request.verb == "get" {
            return response(scale_of(&object, paths));
        }
        let writer = self.object_writer("UpdateOptions.meta.k8s.io")?;
        let mut left = MAX_ATTEMPTS;
        loop {
            left -= 1;
            let wanted = self.wanted_scale(&object, paths, body)?;
            match set_scale(&writer, &object, paths, &wanted).await {
                Ok(scale) => return response(scale),
                Err(error) if error.code == StatusCode::CONFLICT && left > 0 => {
                    let newer = self.load().await?;
                    if newer.revision == object.revision {
                        return Err(error);
                    }
                    object = newer;
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// The Scale that the client requests. It has a resourceVersion only if the client sent one.
    fn wanted_scale(&self, object: &Object, paths: ScalePaths, body: &Bytes) -> Result<Value> {
        match self.request.verb {
            "update" => decode(media_type(&self.headers), body),
            "patch" => {
                let patch: Value = serde_json::from_slice(body).map_err(|error| {
                    StatusError::bad_request(format!("the patch is not valid JSON: {error}"))
                })?;
                let how = match self.patch_kind(body)? {
                    // A Scale has no lists, so a strategic merge patch is a plain merge patch.
                    PatchKind::Strategic => PatchKind::Merge,
                    other => other,
                };
                let mut new = apply_patch(&object.key(), how, &patch, scale_of(object, paths))?;
                if patch["metadata"]["resourceVersion"].is_null() {
                    new["metadata"]["resourceVersion"] = Value::Null;
                }
                Ok(new)
            }
            _ => Err(StatusError::method_not_allowed()),
        }
    }
}

async fn set_scale(
    writer: &Writer<'_>,
    object: &Object,
    paths: ScalePaths,
    wanted: &Value,
) -> Result<Value> {
    let old = scale_of(object, paths);
    let mut new = old.clone();
    new["spec"]["replicas"] = replicas_of(wanted, object.name())?.into();
    let patch_for = |admitted: &Value| -> Result<Value> {
        let mut patch = nested(paths.spec_replicas, replicas_of(admitted, object.name())?.into());
        let revision = &wanted["metadata"]["resourceVersion"];
        if revision.as_str().is_some_and(|text| !text.is_empty()) {
            patch["metadata"] = json!({"resourceVersion": revision});
        }
        Ok(patch)
    };
    Ok(scale_of(&*writer.scale(object, &old, new, patch_for).await?, paths))
}

fn replicas_of(scale: &Value, name: &str) -> Result<i64> {
    let replicas = &scale["spec"]["replicas"];
    match replicas.as_i64() {
        None if replicas.is_null() => Ok(0),
        Some(number) if number >= 0 => Ok(number),
        _ => {
            let text = "must be greater than or equal to 0";
            let error = FieldError::invalid("spec.replicas", replicas, text);
            Err(StatusError::invalid(KIND, name, error))
        }
    }
}

/// Nests a value under a dotted path: `a.b` and 1 give `{"a": {"b": 1}}`.
fn nested(path: &str, value: Value) -> Value {
    path.trim_start_matches('.').rsplit('.').fold(value, |inner, part| json!({part: inner}))
}

fn at<'a>(value: &'a Value, path: &str) -> &'a Value {
    path.trim_start_matches('.').split('.').fold(value, |value, part| &value[part])
}

fn scale_of(object: &Object, paths: ScalePaths) -> Value {
    let value = object.value();
    let meta = &value["metadata"];
    let mut metadata = serde_json::Map::new();
    for field in ["name", "namespace", "uid", "resourceVersion", "creationTimestamp"] {
        if let Some(content) = meta.get(field) {
            metadata.insert(field.into(), content.clone());
        }
    }
    let number = |path: &str| at(&value, path).as_i64().unwrap_or(0);
    let mut scale = json!({
        "kind": "Scale", "apiVersion": "autoscaling/v1", "metadata": metadata,
        "spec": {"replicas": number(paths.spec_replicas)},
        "status": {"replicas": number(paths.status_replicas)},
    });
    if let Some(selector) = selector_text(at(&value, paths.selector)) {
        scale["status"]["selector"] = selector.into();
    }
    scale
}

fn selector_text(selector: &Value) -> Option<String> {
    if let Some(text) = selector.as_str() {
        return Some(text.to_owned());
    }
    let json = selector.to_string();
    // A ReplicationController's selector is a plain string map. A LabelSelector has no string
    // fields, so the two cannot be confused.
    if let Ok(labels) = serde_json::from_str::<BTreeMap<String, String>>(&json)
        && !labels.is_empty()
    {
        return Some(Selector::from_map(&labels).to_string());
    }
    let selector: LabelSelector = serde_json::from_str(&json).ok()?;
    Some(Selector::from_label_selector(&selector).ok()?.to_string())
}

#[cfg(test)]
#[path = "scale_test.rs"]
mod tests;
