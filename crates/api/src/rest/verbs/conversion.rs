//! Applies [`ServedKind`] to a REST request, and adds the rules that only REST has.

use std::sync::Arc;

use axum::http::StatusCode;
use quorate_objects::{FieldError, Kind, custom};
use quorate_registry::Object;
use quorate_serve::kubernetes_status::{Result, StatusError};
use serde_json::Value;

use super::write::may_create_on_update;
use crate::rest::Call;
use crate::served_kind::ServedKind;

impl Call {
    pub(in crate::rest) fn served_kind(&self) -> ServedKind {
        ServedKind { stored: self.kind, version: self.version }
    }

    /// The request's kind. For a custom resource, the kind in the requested version.
    pub(in crate::rest) fn requested_kind(&self) -> &'static Kind {
        self.served_kind().requested()
    }

    /// Prepares an object for the response, calling its CRD's conversion webhook if there is one.
    pub(in crate::rest) async fn served(&self, object: Arc<Object>) -> Result<Arc<Object>> {
        Ok(self.rest.registry.convert(object, self.requested_kind()).await?)
    }

    /// [`Self::served`] for a list.
    pub(in crate::rest) async fn all_served(
        &self,
        objects: Vec<Arc<Object>>,
    ) -> Result<Vec<Arc<Object>>> {
        Ok(self.rest.registry.convert_all(objects, self.requested_kind()).await?)
    }

    /// Rejects an update without a resourceVersion for kinds that forbid unconditional updates:
    /// custom resources and some built-in kinds.
    pub(in crate::rest) async fn require_resource_version(&self, value: &Value) -> Result<()> {
        const GROUPS: [&str; 3] =
            ["admissionregistration.k8s.io", "apiregistration.k8s.io", "node.k8s.io"];
        const KINDS: [&str; 4] = ["CSIDriver", "CSINode", "CSIStorageCapacity", "VolumeAttachment"];
        let given = value["metadata"]["resourceVersion"].as_str().unwrap_or_default();
        let is_required = self.kind.is_custom()
            || GROUPS.contains(&self.kind.group)
            || KINDS.contains(&self.kind.kind);
        if !matches!(given, "" | "0") || !is_required {
            return Ok(());
        }
        // If the object does not exist, create-on-update or NotFound takes precedence.
        if let Err(error) = self.load_stored().await {
            let creates =
                error.code == StatusCode::NOT_FOUND && may_create_on_update(self.kind, value);
            return if creates { Ok(()) } else { Err(error) };
        }
        let text = "must be specified for an update";
        let error = FieldError::invalid("metadata.resourceVersion", 0, text);
        Err(StatusError::invalid(&self.kind.resource(), &self.request.name, error))
    }

    /// Adds a warning if the requested CRD version is deprecated.
    pub(in crate::rest) fn warn_if_deprecated(&self) {
        if let Some(text) = custom::deprecation_warning(self.requested_kind()) {
            self.warnings.add(text);
        }
    }
}
