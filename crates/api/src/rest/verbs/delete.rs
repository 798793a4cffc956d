//! Handlers for `delete` and `deletecollection`.

use std::sync::Arc;

use axum::http::StatusCode;
use axum::response::Response;
use futures::StreamExt as _;
use quorate_objects::{FieldError, kinds};
use quorate_registry::{
    Consistency, ConvertedSelector, DeleteOptions, ListOptions, Object, Propagation, WriteOptions,
};
use quorate_serve::kubernetes_status::{Result, StatusError};
use serde_json::{Value, json};

use crate::rest::Call;
use crate::rest::request::body::{decode_optional, media_type};
use crate::rest::request::query::dry_run;
use crate::rest::response::list::ListMeta;
use crate::rest::response::render::respond;

/// Maximum concurrent deletions in one `deletecollection`.
const CONCURRENCY: usize = 64;
const OPTIONS: &str = "DeleteOptions.meta.k8s.io";

impl Call {
    pub(in crate::rest) async fn delete(&self, body: &[u8]) -> Result<Response> {
        let options = self.delete_options(body)?;
        let deleted = self.writer(WriteOptions::default()).delete(options).await?;
        if deleted.gone && !returns_object(self.kind) {
            return self.success(&deleted.object);
        }
        let object = self.served(deleted.object).await?;
        let renderer = self.renderer()?;
        renderer.response(StatusCode::OK, renderer.object(&object)?)
    }

    pub(in crate::rest) async fn delete_collection(&self, body: &[u8]) -> Result<Response> {
        let options = &self.delete_options(body)?;
        if self.request_id.get().is_some() {
            self.warnings.add("Idempotency-Key has no effect on deletecollection");
        }
        let (labels, mut fields) = self.query.selectors()?;
        let converted = ConvertedSelector::take(self.requested_kind(), &mut fields)?;
        let selection = ListOptions { labels, fields, ..ListOptions::default() };
        let registry = &self.rest.registry;
        let namespace = Some(self.request.namespace.as_str());
        let fresh = Consistency::Linearizable;
        let list = registry.list(self.kind, namespace, &selection, fresh).await?;
        let list = converted.filter_list(registry, list).await?;
        let writer = &self.writer(WriteOptions::default());
        let deletions = list
            .items
            .into_iter()
            .map(|object| async move { writer.delete_item(&object, options.clone()).await });
        let results: Vec<_> =
            futures::stream::iter(deletions).buffered(CONCURRENCY).collect().await;
        let mut deleted: Vec<Arc<Object>> = Vec::new();
        for result in results {
            match result {
                Ok(one) => deleted.push(one.object),
                Err(error) if error.is_not_found() || error.is_conflict() => {}
                Err(error) => return Err(error.into()),
            }
        }
        let deleted = self.all_served(deleted).await?;
        let meta = ListMeta { revision: list.revision, ..ListMeta::default() };
        crate::rest::response::list::respond(self.renderer()?, &meta, deleted)
    }

    /// Combines the delete options from the body and the query.
    pub(in crate::rest) fn delete_options(&self, body: &[u8]) -> Result<DeleteOptions> {
        let value = decode_optional(media_type(&self.headers), body)?;
        let orphan = self.query.maybe_flag("orphanDependents")?;
        let default = orphan.map_or(default_propagation(self.kind), |_| Propagation::Background);
        let mut options = parse_options(&value, default)?;
        if options.grace_seconds.is_none() {
            options.grace_seconds = self.query.parse("gracePeriodSeconds", "number of seconds")?;
        }
        if let Some(text) = self.query.get("propagationPolicy") {
            options.propagation = propagation(text)?;
        }
        if orphan == Some(true) {
            options.propagation = Propagation::Orphan;
        }
        options.dry_run |= self.query.dry_run(OPTIONS)?;
        Ok(options)
    }

    fn success(&self, object: &Object) -> Result<Response> {
        let mut details = json!({
            "name": object.name(), "kind": self.kind.plural, "uid": object.uid(),
        });
        if !self.kind.group.is_empty() {
            details["group"] = self.kind.group.into();
        }
        let status = json!({
            "kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Success",
            "details": details,
        });
        respond(self.renderer()?.accept, StatusCode::OK, status.to_string().into_bytes())
    }
}

/// Whether deleting this kind returns the object instead of a Status, as in Kubernetes.
fn returns_object(kind: &quorate_objects::Kind) -> bool {
    kind == &kinds::POD
        || kind == &kinds::SERVICE
        || (kind.group.is_empty()
            && ["persistentvolumes", "persistentvolumeclaims", "resourcequotas", "serviceaccounts"]
                .contains(&kind.plural))
}

/// The policy of a deletion that names none.
fn default_propagation(kind: &quorate_objects::Kind) -> Propagation {
    if *kind == kinds::REPLICATION_CONTROLLER {
        Propagation::Orphan
    } else {
        Propagation::Background
    }
}

/// Parses a `DeleteOptions` object. `default` applies if it names no propagation policy.
pub(in crate::rest) fn parse_options(value: &Value, default: Propagation) -> Result<DeleteOptions> {
    let text = |value: &Value| value.as_str().filter(|text| !text.is_empty()).map(str::to_owned);
    let preconditions = &value["preconditions"];
    let revision = text(&preconditions["resourceVersion"]);
    let revision = revision
        .map(|text| text.parse())
        .transpose()
        .map_err(|_| StatusError::bad_request("preconditions.resourceVersion is not a number"))?;
    let grace = &value["gracePeriodSeconds"];
    let grace_seconds = match grace.as_i64() {
        None if grace.is_null() => None,
        Some(seconds) if seconds >= 0 => Some(u32::try_from(seconds).unwrap_or(u32::MAX)),
        _ => {
            let text = "must be greater than or equal to 0";
            let error = FieldError::invalid("gracePeriodSeconds", grace, text);
            return Err(StatusError::invalid(OPTIONS, "", error));
        }
    };
    let orphan = value["orphanDependents"].as_bool();
    let propagation = match (text(&value["propagationPolicy"]), orphan) {
        (Some(text), _) => propagation(&text)?,
        (None, Some(true)) => Propagation::Orphan,
        (None, Some(false)) => Propagation::Background,
        (None, None) => default,
    };
    let dry: Vec<&str> =
        value["dryRun"].as_array().into_iter().flatten().filter_map(Value::as_str).collect();
    Ok(DeleteOptions {
        uid: text(&preconditions["uid"]),
        revision,
        grace_seconds,
        propagation,
        dry_run: dry_run(OPTIONS, &dry)?,
        ..DeleteOptions::default()
    })
}

fn propagation(text: &str) -> Result<Propagation> {
    match text {
        "Background" => Ok(Propagation::Background),
        "Foreground" => Ok(Propagation::Foreground),
        "Orphan" => Ok(Propagation::Orphan),
        other => {
            let supported = ["Foreground", "Background", "Orphan", "nil"];
            let error = FieldError::not_supported("propagationPolicy", other, &supported);
            Err(StatusError::invalid(OPTIONS, "", error))
        }
    }
}

#[cfg(test)]
#[path = "delete_test.rs"]
mod tests;
