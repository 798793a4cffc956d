//! Handlers for `create`, `update`, `patch` and server-side apply.

use std::sync::Arc;

use axum::http::StatusCode;
use axum::http::header::USER_AGENT;
use axum::response::Response;
use bytes::Bytes;
use quorate_objects::{FieldErrorKind, FieldValidation, Kind, decode_with, manifest, rbac};
use quorate_registry::{
    ApplyOptions, Object, ObjectKey, PatchKind, RegistryError, Subresource, WriteOptions,
    check_manager,
};
use serde_json::Value;

use super::Call;
use super::body::{decode, media_type};
use super::query::Validation;
use super::status::{Result, StatusError};

/// The media type of configurations that are applied.
const APPLY: &str = "application/apply-patch+yaml";

impl Call {
    pub(super) async fn create(&self, body: &[u8]) -> Result<Response> {
        if !self.request.name.is_empty() {
            return Err(StatusError::method_not_allowed());
        }
        let mut value = self.object(body)?;
        self.set_namespace(&mut value)?;
        let unknown = self.unknown_fields(&value)?;
        let value = self.for_storage(value, None).await?;
        let options = self.write_options("CreateOptions.meta.k8s.io").await?;
        let created = self.rest.registry.create(value, &options).await?;
        let created = self.served(created).await?;
        self.written(StatusCode::CREATED, &created, &unknown)
    }

    pub(super) async fn update(&self, body: &[u8], part: Subresource) -> Result<Response> {
        let mut value = self.object(body)?;
        self.set_namespace(&mut value)?;
        self.check_name(&mut value)?;
        let unknown = self.unknown_fields(&value)?;
        self.require_resource_version(&value).await?;
        let value = self.for_storage(value, Some(part)).await?;
        let options = self.write_options("UpdateOptions.meta.k8s.io").await?;
        let creates = part == Subresource::Main && may_create_on_update(self.kind, &value);
        let new = creates.then(|| value.clone());
        let (code, object) = match (self.rest.registry.replace(value, part, &options).await, new) {
            (Err(RegistryError::NotFound { resource, .. }), Some(new))
                if resource == self.kind.resource() =>
            {
                (StatusCode::CREATED, Box::pin(self.create_on_update(new, &options)).await?)
            }
            (repeated, _) if options.has_created() => (StatusCode::CREATED, repeated?),
            (updated, _) => (StatusCode::OK, updated?),
        };
        let object = self.served(object).await?;
        self.written(code, &object, &unknown)
    }

    /// Creates the object of a PUT, which needs the `create` permission as well.
    async fn create_on_update(&self, value: Value, options: &WriteOptions) -> Result<Arc<Object>> {
        self.require_create().map_err(|denied| {
            StatusError::from(denied).about(&self.kind.resource(), &self.request.name)
        })?;
        Ok(self.rest.registry.create(value, options).await?)
    }

    fn require_create(&self) -> std::result::Result<(), RegistryError> {
        self.rest.auth.require_create(&self.user, self.request.attributes(&self.query))
    }

    pub(super) async fn patch(&self, body: &Bytes, part: Subresource) -> Result<Response> {
        if media_type(&self.headers) == APPLY {
            return self.apply(body, part).await;
        }
        let how = self.patch_kind(body)?;
        let options = self.write_options("PatchOptions.meta.k8s.io").await?;
        let key = ObjectKey::new(self.kind, &self.request.namespace, &self.request.name);
        let kind = self.served_kind();
        let patched = kind.patch(&self.rest.registry, &key, (how, body), part, &options).await?;
        self.written(StatusCode::OK, &*self.served(patched).await?, &[])
    }

    /// Server-side apply.
    async fn apply(&self, body: &[u8], part: Subresource) -> Result<Response> {
        let applied = manifest::parse_yaml(body)
            .map_err(|error| StatusError::bad_request(format!("error decoding YAML: {error}")))?;
        if !applied.is_object() {
            return Err(StatusError::bad_request("the applied configuration is not an object"));
        }
        let applied = self.stored(applied)?;
        let unknown = self.unknown_fields(&applied)?;
        let applied = self.applied_for_storage(applied).await?;
        let options = ApplyOptions {
            manager: self.query.get("fieldManager").unwrap_or_default().to_owned(),
            force: self.query.flag("force")?,
            deny_create: self.require_create().err(),
            write: self.write_options("PatchOptions.meta.k8s.io").await?,
        };
        let (namespace, name) = (&self.request.namespace, &self.request.name);
        let registry = &self.rest.registry;
        let done = registry.apply(self.kind, namespace, name, &applied, part, &options).await?;
        let code = if done.created { StatusCode::CREATED } else { StatusCode::OK };
        self.written(code, &done.object, &unknown)
    }

    /// How the body of a PATCH is meant.
    pub(super) fn patch_kind(&self, body: &[u8]) -> Result<PatchKind> {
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
            // The Python client says nothing, or this.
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

    /// The object in the body, with apiVersion and kind.
    fn object(&self, body: &[u8]) -> Result<Value> {
        let validation = self.query.validation()?;
        self.stored(decode(media_type(&self.headers), body, validation)?)
    }

    /// What a client sends, with apiVersion and kind; a built-in kind in the stored version.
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

    /// What is unknown in the object, when the client wants to be warned.
    fn unknown_fields(&self, value: &Value) -> Result<Vec<String>> {
        if self.query.validation()? != Validation::Warn {
            return Ok(Vec::new());
        }
        let kind = self.requested_kind();
        let unknown = match decode_with(value.clone(), kind, FieldValidation::Strict) {
            Ok(_) => Vec::new(),
            Err(invalid) => invalid.errors,
        };
        let unknown = unknown.iter().filter(|error| error.kind == FieldErrorKind::UnknownField);
        Ok(unknown.map(ToString::to_string).collect())
    }

    /// Who is to own what is written: what the request says, or else the client's name.
    fn field_manager(&self) -> Result<String> {
        let agent = self.headers.get(USER_AGENT).and_then(|value| value.to_str().ok());
        let agent = agent.and_then(|agent| agent.split('/').next()).unwrap_or_default();
        let given = self.query.get("fieldManager").filter(|name| !name.is_empty());
        let manager = given.unwrap_or(if agent.is_empty() { "unknown" } else { agent });
        check_manager(manager)?;
        Ok(manager.to_owned())
    }

    pub(super) async fn write_options(&self, kind: &str) -> Result<WriteOptions> {
        Ok(WriteOptions {
            dry_run: self.query.dry_run(kind)?,
            field_validation: self.query.validation()?.of_registry(),
            field_manager: Some(self.field_manager()?),
            admission: self.rest.auth.admission(&self.user, self.kind).await?,
            ..self.client_options()
        })
    }

    /// Options that identify the client to admission, and collect warnings for it.
    pub(super) fn client_options(&self) -> WriteOptions {
        WriteOptions {
            user: Some(self.user.admission_info()),
            request_version: self.version.map(|version| (version.group, version.version)),
            warnings: self.warnings.clone(),
            request_id: self.request_id.get().cloned(),
            ..WriteOptions::default()
        }
    }

    /// The response to a write, with warnings about `unknown` fields after those of admission.
    fn written(&self, code: StatusCode, object: &Object, unknown: &[String]) -> Result<Response> {
        let renderer = self.renderer()?;
        let response = renderer.response(code, renderer.object(object)?)?;
        for text in unknown {
            self.warnings.add(text);
        }
        Ok(response)
    }
}

/// Whether a PUT creates this object if it does not exist. One with a uid or resourceVersion refers
/// to an object that has been deleted.
pub(super) fn may_create_on_update(kind: &Kind, value: &Value) -> bool {
    const KINDS: [&str; 6] =
        ["Endpoints", "Event", "Lease", "LimitRange", "RuntimeClass", "Service"];
    let unset = |field: &str| value["metadata"][field].as_str().is_none_or(str::is_empty);
    !kind.is_custom()
        && (kind.group == rbac::GROUP || KINDS.contains(&kind.kind))
        && unset("uid")
        && unset("resourceVersion")
}

/// Fills in apiVersion and kind; what is given must be right.
pub(super) fn complete(kind: &str, api_version: &str, value: &mut Value) -> Result<()> {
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
