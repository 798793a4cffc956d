//! Applies [`ServedKind`] to a REST request, and adds the rules that only REST has.

use std::sync::Arc;

use axum::http::StatusCode;
use quorate_objects::{FieldError, Kind, custom, decode_with};
use quorate_registry::{Object, RegistryError, Subresource};
use serde_json::Value;

use super::Call;
use super::status::{Result, StatusError};
use super::write::may_create_on_update;
use crate::served_kind::ServedKind;

impl Call {
    pub(super) fn served_kind(&self) -> ServedKind {
        ServedKind { stored: self.kind, version: self.version }
    }

    /// The kind; a custom one in the version of the request.
    pub(super) fn requested_kind(&self) -> &'static Kind {
        self.served_kind().requested()
    }

    /// An object for the response, converted if its CRD has a webhook.
    pub(super) async fn served(&self, object: Arc<Object>) -> Result<Arc<Object>> {
        Ok(self.rest.registry.convert(object, self.requested_kind()).await?)
    }

    /// [`Self::served`] for a list.
    pub(super) async fn all_served(&self, objects: Vec<Arc<Object>>) -> Result<Vec<Arc<Object>>> {
        Ok(self.rest.registry.convert_all(objects, self.requested_kind()).await?)
    }

    /// See [`ServedKind::for_storage`].
    pub(super) async fn for_storage(
        &self,
        value: Value,
        part: Option<Subresource>,
    ) -> Result<Value> {
        let validation = self.query.validation()?.of_registry();
        Ok(self.served_kind().for_storage(&self.rest.registry, value, part, validation).await?)
    }

    /// [`Self::for_storage`] for an apply configuration. That is only part of an object, which a
    /// webhook cannot be expected to convert.
    pub(super) async fn applied_for_storage(&self, applied: Value) -> Result<Value> {
        let Some(version) = self.served_kind().custom_version() else { return Ok(applied) };
        if custom::converts_by_webhook(self.kind) {
            return Err(StatusError::bad_request(format!(
                "server-side apply of {} is supported only in the storage version, because the CRD \
                 has a conversion webhook; apply it as {}, or use client-side apply",
                self.kind.resource(),
                self.kind.api_version()
            )));
        }
        let validation = self.query.validation()?.of_registry();
        decode_with(applied.clone(), version, validation).map_err(RegistryError::from)?;
        let mut applied = applied;
        custom::prune(version, &mut applied);
        Ok(Box::pin(self.rest.registry.convert_value(applied, self.kind)).await?)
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

    pub(super) fn check_field_selector(&self) -> Result<()> {
        let selector = self.query.get("fieldSelector").unwrap_or_default();
        Ok(self.served_kind().check_field_selector(selector)?)
    }

    /// Adds the warning of a deprecated version.
    pub(super) fn warn_if_deprecated(&self) {
        if let Some(text) = custom::deprecation_warning(self.requested_kind()) {
            self.warnings.add(text);
        }
    }
}
