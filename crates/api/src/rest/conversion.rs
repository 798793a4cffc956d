//! Requests for custom resources in any served version: validation against that version's schema,
//! conversion to and from the storage version, and deprecation warnings.

use std::sync::Arc;

use axum::http::StatusCode;
use quorate_objects::{FieldError, Kind, custom, decode_with};
use quorate_registry::{Object, RegistryError, Subresource};
use serde_json::Value;

use super::Call;
use super::status::{Result, StatusError};
use super::write::may_create_on_update;

impl Call {
    /// The version of the request, if it is a custom resource version other than the storage version.
    fn custom_version(&self) -> Option<&'static Kind> {
        self.version.map(|version| version.shown).filter(|kind| kind.is_custom())
    }

    /// The kind; a custom one in the version of the request.
    pub(super) fn requested_kind(&self) -> &'static Kind {
        self.custom_version().unwrap_or(self.kind)
    }

    /// An object for the response, converted if its CRD has a webhook.
    pub(super) async fn served(&self, object: Arc<Object>) -> Result<Arc<Object>> {
        Ok(self.rest.registry.convert(object, self.requested_kind()).await?)
    }

    /// [`Self::served`] for a list.
    pub(super) async fn all_served(&self, objects: Vec<Arc<Object>>) -> Result<Vec<Arc<Object>>> {
        Ok(self.rest.registry.convert_all(objects, self.requested_kind()).await?)
    }

    /// Validates a custom resource in the version of the request and converts it to the storage
    /// version. `part`: what an update replaces; `None` for a creation.
    pub(super) async fn for_storage(
        &self,
        value: Value,
        part: Option<Subresource>,
    ) -> Result<Value> {
        let Some(version) = self.custom_version() else { return Ok(value) };
        let mut value = self.decoded(value, version)?;
        version.default(&mut value).map_err(RegistryError::from)?;
        // The registry validates against the storage version's schema.
        if version.structure() != self.kind.structure() {
            Box::pin(self.validate_version(version, &value, part)).await?;
        }
        Ok(Box::pin(self.rest.registry.convert_value(value, self.kind)).await?)
    }

    /// [`Self::for_storage`] for an apply configuration. That is only part of an object, which a
    /// webhook cannot be expected to convert.
    pub(super) async fn applied_for_storage(&self, applied: Value) -> Result<Value> {
        let Some(version) = self.custom_version() else { return Ok(applied) };
        if custom::converts_by_webhook(self.kind) {
            return Err(StatusError::bad_request(format!(
                "server-side apply of {} is supported only in the storage version, because the CRD \
                 has a conversion webhook; apply it as {}, or use client-side apply",
                self.kind.resource(),
                self.kind.api_version()
            )));
        }
        self.decoded(applied.clone(), version)?;
        let mut applied = applied;
        custom::prune(version, &mut applied);
        Ok(Box::pin(self.rest.registry.convert_value(applied, self.kind)).await?)
    }

    fn decoded(&self, value: Value, version: &Kind) -> Result<Value> {
        let validation = self.query.validation()?.of_registry();
        Ok(decode_with(value, version, validation).map_err(RegistryError::from)?)
    }

    /// Validates the object that the write would leave.
    async fn validate_version(
        &self,
        version: &'static Kind,
        value: &Value,
        part: Option<Subresource>,
    ) -> Result<()> {
        let mut old = None;
        if part.is_some() {
            let mut stored = self.served(self.load_stored().await?).await?.value();
            custom::prune(version, &mut stored);
            old = Some(stored);
        }
        let (mut new, status) = match &old {
            Some(old) if part == Some(Subresource::Status) => (old.clone(), value.get("status")),
            _ if self.kind.has_status => {
                (value.clone(), old.as_ref().and_then(|o| o.get("status")))
            }
            _ => (value.clone(), value.get("status")),
        };
        if let Some(fields) = new.as_object_mut() {
            fields.remove("status");
            fields.extend(status.map(|status| ("status".to_owned(), status.clone())));
        }
        Ok(custom::validate_content(version, &new, old.as_ref()).map_err(RegistryError::from)?)
    }

    /// Custom resources and the kinds of some groups have no unconditional update.
    pub(super) async fn require_resource_version(&self, value: &Value) -> Result<()> {
        const GROUPS: [&str; 3] =
            ["admissionregistration.k8s.io", "apiregistration.k8s.io", "node.k8s.io"];
        let given = value["metadata"]["resourceVersion"].as_str().unwrap_or_default();
        if !given.is_empty() || !(self.kind.is_custom() || GROUPS.contains(&self.kind.group)) {
            return Ok(());
        }
        // An object that does not exist is created, or reported first.
        if let Err(error) = self.load_stored().await {
            let creates =
                error.code == StatusCode::NOT_FOUND && may_create_on_update(self.kind, value);
            return if creates { Ok(()) } else { Err(error) };
        }
        let text = "must be specified for an update";
        let error = FieldError::invalid("metadata.resourceVersion", 0, text);
        Err(StatusError::invalid(&self.kind.resource(), &self.request.name, error))
    }

    /// Selectors see stored objects, whose fields a webhook may move or change.
    pub(super) fn check_field_selector(&self) -> Result<()> {
        if self.custom_version().is_none() || !custom::converts_by_webhook(self.kind) {
            return Ok(());
        }
        let mut terms = self.query.get("fieldSelector").unwrap_or_default().split(',');
        if terms.all(|term| term.is_empty() || term.starts_with("metadata.")) {
            return Ok(());
        }
        Err(StatusError::bad_request(format!(
            "field selectors on {} are limited to metadata.name and metadata.namespace in this \
             version, because the CRD has a conversion webhook; use {}",
            self.kind.resource(),
            self.kind.api_version()
        )))
    }

    /// Adds the warning of a deprecated version.
    pub(super) fn warn_if_deprecated(&self) {
        if let Some(text) = custom::deprecation_warning(self.requested_kind()) {
            self.warnings.add(text);
        }
    }
}
