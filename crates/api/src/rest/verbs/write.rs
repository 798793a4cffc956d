//! Handlers for `create`, `update`, `patch` and server-side apply.

use std::sync::Arc;

use axum::http::StatusCode;
use axum::http::header::USER_AGENT;
use axum::response::Response;
use bytes::Bytes;
use quorate_objects::{Kind, rbac};
use quorate_registry::{
    Object, PatchKind, RegistryError, Subresource, WriteOptions, check_manager,
};
use quorate_serve::kubernetes_status::{Result, StatusError};
use serde_json::Value;

use super::field_validation::apply_failure;
use crate::rest::Call;
use crate::rest::request::body::{decode_with_duplicates, decode_yaml, media_type};
use crate::writes::{self, Writer};

/// The media type of server-side apply.
const APPLY: &str = "application/apply-patch+yaml";

impl Call {
    pub(in crate::rest) async fn create(&self, body: &[u8]) -> Result<Response> {
        if !self.request.name.is_empty() {
            return Err(StatusError::method_not_allowed());
        }
        let mut value = self.object(body)?;
        self.set_namespace(&mut value)?;
        // The registry reports those of built-in kinds, which reach it unpruned.
        let unknown = if self.kind.is_custom() { self.unknown_fields(&value)? } else { Vec::new() };
        let created = self.object_writer("CreateOptions.meta.k8s.io")?.create(value).await?;
        self.written(StatusCode::CREATED, &created, &unknown)
    }

    pub(in crate::rest) async fn update(&self, body: &[u8], part: Subresource) -> Result<Response> {
        let mut value = self.object(body)?;
        self.set_namespace(&mut value)?;
        self.check_name(&mut value)?;
        let unknown = self.unknown_fields(&value)?;
        self.require_resource_version(&value).await?;
        let writer = self.object_writer("UpdateOptions.meta.k8s.io")?;
        let creates = part == Subresource::Main && may_create_on_update(self.kind, &value);
        let new = creates.then(|| value.clone());
        let (code, object) = match (writer.update(value, part).await, new) {
            (Err(RegistryError::NotFound { resource, .. }), Some(new))
                if resource == self.kind.resource() =>
            {
                (StatusCode::CREATED, self.create_on_update(&writer, new).await?)
            }
            (repeated, _) if writer.options().has_created() => (StatusCode::CREATED, repeated?),
            (updated, _) => (StatusCode::OK, updated?),
        };
        self.written(code, &object, &unknown)
    }

    async fn create_on_update(&self, writer: &Writer<'_>, value: Value) -> Result<Arc<Object>> {
        writer.create_missing(value).await.map_err(|error| match error {
            RegistryError::Forbidden(_) => {
                StatusError::from(error).about(&self.kind.resource(), &self.request.name)
            }
            other => other.into(),
        })
    }

    pub(in crate::rest) async fn patch(&self, body: &Bytes, part: Subresource) -> Result<Response> {
        if media_type(&self.headers) == APPLY {
            return self.apply(body, part).await;
        }
        let how = self.patch_kind(body)?;
        self.check_patch_duplicates(body)?;
        let writer = self.object_writer("PatchOptions.meta.k8s.io")?;
        self.written(StatusCode::OK, &*writer.patch((how, body), part, None).await?, &[])
    }

    /// Handles server-side apply.
    async fn apply(&self, body: &[u8], part: Subresource) -> Result<Response> {
        let applied = decode_yaml(body)?;
        if !applied.is_object() {
            return Err(StatusError::bad_request("the applied configuration is not an object"));
        }
        let applied = self.stored(applied)?;
        let unknown = self.unknown_fields(&applied)?;
        let manager = self.query.get("fieldManager").unwrap_or_default().to_owned();
        let force = self.query.flag("force")?;
        let writer = self.object_writer("PatchOptions.meta.k8s.io")?;
        let done = writer.apply(applied, part, manager, force).await.map_err(apply_failure)?;
        let code = if done.created { StatusCode::CREATED } else { StatusCode::OK };
        self.written(code, &done.object, &unknown)
    }

    /// Determines the patch type from the `Content-Type`.
    pub(in crate::rest) fn patch_kind(&self, body: &[u8]) -> Result<PatchKind> {
        let list = || body.iter().find(|byte| !byte.is_ascii_whitespace()) == Some(&b'[');
        match media_type(&self.headers) {
            "application/json-patch+json" => Ok(PatchKind::Json),
            "application/merge-patch+json" => Ok(PatchKind::Merge),
            "application/strategic-merge-patch+json" if self.kind.is_custom() => {
                Err(StatusError::media_type(
                    "the body of the request was in an unknown format - accepted media types \
                     include: application/json-patch+json, application/merge-patch+json",
                ))
            }
            "application/strategic-merge-patch+json" => Ok(PatchKind::Strategic),
            // The Python client sends plain JSON or no `Content-Type`, so infer the patch type.
            "" | "application/json" if list() => Ok(PatchKind::Json),
            "" | "application/json" if self.kind.is_custom() => Ok(PatchKind::Merge),
            "" | "application/json" => Ok(PatchKind::Strategic),
            other => Err(StatusError::media_type(format!(
                "the body of the request was in an unknown format {other:?} - accepted media \
                 types include: application/json-patch+json, application/merge-patch+json, \
                 application/strategic-merge-patch+json, {APPLY}"
            ))),
        }
    }

    /// Decodes the object in the body and passes it through [`Self::stored`].
    fn object(&self, body: &[u8]) -> Result<Value> {
        let (value, duplicates) = decode_with_duplicates(media_type(&self.headers), body)?;
        let value = self.stored(value)?;
        self.check_duplicates(duplicates, Some(&value))?;
        Ok(value)
    }

    /// Fills in apiVersion and kind, and converts a built-in kind to its storage version.
    fn stored(&self, mut value: Value) -> Result<Value> {
        let kind = self.served_kind();
        complete(self.kind.kind, &kind.api_version(), &mut value)?;
        kind.store(&mut value);
        Ok(value)
    }

    /// Sets the object's namespace from the path, or removes it for a cluster-scoped kind.
    fn set_namespace(&self, value: &mut Value) -> Result<()> {
        if !value["metadata"].is_object() {
            value["metadata"] = Value::Object(serde_json::Map::new());
        }
        if !self.kind.namespaced {
            if let Some(metadata) = value["metadata"].as_object_mut() {
                metadata.remove("namespace");
            }
            return Ok(());
        }
        let namespace = self.request.namespace.as_str();
        match value["metadata"]["namespace"].as_str() {
            Some(given) if !given.is_empty() && !namespace.is_empty() && given != namespace => {
                Err(StatusError::bad_request(
                    "the namespace of the provided object does not match the namespace sent on \
                     the request",
                ))
            }
            _ if namespace.is_empty() => Ok(()),
            _ => {
                value["metadata"]["namespace"] = namespace.into();
                Ok(())
            }
        }
    }

    fn check_name(&self, value: &mut Value) -> Result<()> {
        let name = self.request.name.as_str();
        let given = value["metadata"]["name"].as_str().unwrap_or_default();
        if given.is_empty() {
            value["metadata"]["name"] = name.into();
            return Ok(());
        }
        if given == name {
            return Ok(());
        }
        Err(StatusError::bad_request(format!(
            "the name of the object ({given}) does not match the name on the URL ({name})"
        )))
    }

    /// The field manager: the `fieldManager` parameter, or else the product name from `User-Agent`.
    fn field_manager(&self) -> Result<String> {
        let agent = self.headers.get(USER_AGENT).and_then(|value| value.to_str().ok());
        let agent = agent.and_then(|agent| agent.split('/').next()).unwrap_or_default();
        let given = self.query.get("fieldManager").filter(|name| !name.is_empty());
        let manager = given.unwrap_or(if agent.is_empty() { "unknown" } else { agent });
        check_manager(manager)?;
        Ok(manager.to_owned())
    }

    /// A writer for create, update or patch. `kind` is the options type to name in errors.
    pub(in crate::rest) fn object_writer(&self, kind: &str) -> Result<Writer<'_>> {
        Ok(self.writer(WriteOptions {
            dry_run: self.query.dry_run(kind)?,
            field_validation: self.query.validation()?,
            field_manager: Some(self.field_manager()?),
            // Labels decide what runs on a node and which traffic reaches its pods.
            status_metadata: !self.grant.user().is_agent(),
            ..WriteOptions::default()
        }))
    }

    pub(in crate::rest) fn writer(&self, options: WriteOptions) -> Writer<'_> {
        let (warnings, request_id) = (self.warnings.clone(), self.request_id.get().cloned());
        let options = WriteOptions { warnings, request_id, ..options };
        Writer::new(&self.rest.registry, &self.rest.auth, &self.grant, self.served_kind(), options)
    }

    /// Admission options for a connect request: the client's identity and the warning collector.
    pub(in crate::rest) fn client_options(&self) -> WriteOptions {
        let options = WriteOptions { warnings: self.warnings.clone(), ..WriteOptions::default() };
        writes::client_options(&self.user, self.served_kind(), options)
    }

    /// Builds the response to a write. Warnings about `unknown` fields follow the admission
    /// warnings.
    fn written(&self, code: StatusCode, object: &Object, unknown: &[String]) -> Result<Response> {
        let renderer = self.renderer()?;
        let response = renderer.response(code, renderer.object(object)?)?;
        for text in unknown {
            self.warnings.add(text);
        }
        Ok(response)
    }
}

/// Whether a PUT creates this object if it does not exist. An object with a uid or resourceVersion
/// is never created, because it refers to a deleted one.
pub(in crate::rest) fn may_create_on_update(kind: &Kind, value: &Value) -> bool {
    const KINDS: [&str; 6] =
        ["Endpoints", "Event", "Lease", "LimitRange", "RuntimeClass", "Service"];
    let unset = |field: &str| value["metadata"][field].as_str().is_none_or(str::is_empty);
    !kind.is_custom()
        && (kind.group == rbac::GROUP || KINDS.contains(&kind.kind))
        && unset("uid")
        && unset("resourceVersion")
}

/// Fills in a missing apiVersion or kind, and rejects a mismatch.
pub(in crate::rest) fn complete(kind: &str, api_version: &str, value: &mut Value) -> Result<()> {
    for (field, what, want) in [("apiVersion", "API version", api_version), ("kind", "kind", kind)]
    {
        match value.get(field).and_then(Value::as_str).filter(|text| !text.is_empty()) {
            None => value[field] = want.into(),
            Some(given) if given == want => {}
            Some(given) => {
                return Err(StatusError::bad_request(format!(
                    "the {what} in the data ({given}) does not match the expected {what} ({want})"
                )));
            }
        }
    }
    Ok(())
}
