//! Handlers for `get` and `list`, including `resourceVersion` semantics.

use std::sync::Arc;

use axum::http::StatusCode;
use axum::response::Response;
use quorate_objects::FieldError;
use quorate_registry::{
    Consistency, ConvertedSelector, ListOptions, ListRevision, Object, RegistryError,
};
use quorate_serve::kubernetes_status::{Result, StatusError};

use crate::rest::Call;
use crate::rest::request::query::Query;
use crate::rest::response::list::ListMeta;

impl Call {
    pub(in crate::rest) async fn get(&self) -> Result<Response> {
        let object = self.served(self.load_stored().await?).await?;
        let renderer = self.renderer()?;
        renderer.response(StatusCode::OK, renderer.object(&object)?)
    }

    /// Loads the requested object, converted to the storage version.
    pub(in crate::rest) async fn load(&self) -> Result<Arc<Object>> {
        Ok(self.rest.registry.convert(self.load_stored().await?, self.kind).await?)
    }

    /// Loads the requested object in the API version in which it was last written.
    pub(in crate::rest) async fn load_stored(&self) -> Result<Arc<Object>> {
        let consistency = match revision(&self.query)? {
            None => Consistency::Linearizable,
            Some(wanted) => {
                self.reach(wanted).await?;
                Consistency::Serializable
            }
        };
        let (namespace, name) = (&self.request.namespace, &self.request.name);
        Ok(self.rest.registry.get(self.kind, namespace, name, consistency).await?)
    }

    pub(in crate::rest) async fn list(&self) -> Result<Response> {
        let (mut options, consistency) = list_options(&self.query)?;
        let converted = ConvertedSelector::take(self.requested_kind(), &mut options.fields)?;
        let namespace = Some(self.request.namespace.as_str());
        if let ListRevision::NotOlderThan(wanted) | ListRevision::Exactly(wanted) = options.at {
            self.reach(wanted).await?;
        }
        let list = self.rest.registry.list(self.kind, namespace, &options, consistency).await;
        let list = list.map_err(|error| match error {
            RegistryError::Gone { .. } if options.continue_token.is_some() => expired(&options),
            other => other.into(),
        })?;
        let list = converted.filter_list(&self.rest.registry, list).await?;
        let meta = ListMeta {
            revision: list.revision,
            continue_token: list.continue_token,
            remaining: list.remaining,
        };
        let items = self.all_served(list.items).await?;
        crate::rest::response::list::respond(self.renderer()?, &meta, items)
    }

    /// Waits until this master's cache has reached revision `wanted`. Fails if the cluster has not
    /// reached it.
    pub(in crate::rest) async fn reach(&self, wanted: u64) -> Result<()> {
        let registry = &self.rest.registry;
        if registry.cache().revision() >= wanted {
            return Ok(());
        }
        // This master may be lagging. A linearizable sync brings it up to the latest committed
        // revision.
        registry.sync_cache(Consistency::Linearizable).await?;
        let current = registry.cache().revision();
        if current >= wanted {
            return Ok(());
        }
        let text = format!("Too large resource version: {wanted}, current: {current}");
        let code = StatusCode::GATEWAY_TIMEOUT;
        let failure = StatusError::new(code, "Timeout", text).retry_after(1);
        Err(failure.cause("ResourceVersionTooLarge", "Too large resource version", ""))
    }
}

fn expired(options: &ListOptions) -> StatusError {
    let text = "The provided continue parameter is too old to display a consistent list result. \
                You can start a new list without the continue parameter, or read the remaining \
                objects as they are now with the continue token in this response.";
    let continue_token = options.inconsistent_token();
    StatusError { continue_token, ..StatusError::new(StatusCode::GONE, "Expired", text) }
}

/// Parses the `resourceVersion` parameter. `0` and unset have different meanings.
pub(in crate::rest) fn revision(query: &Query) -> Result<Option<u64>> {
    let parse = |text: &str| {
        text.parse().map_err(|_| {
            let error = FieldError::invalid("resourceVersion", text, "must be a number");
            StatusError::invalid("ListOptions.meta.k8s.io", "", error)
        })
    };
    query.get("resourceVersion").map(parse).transpose()
}

fn list_options(query: &Query) -> Result<(ListOptions, Consistency)> {
    let (labels, fields) = query.selectors()?;
    let limit = query.parse::<i64>("limit", "number")?.unwrap_or(0);
    let limit = usize::try_from(limit).unwrap_or(0);
    let continue_token = query.get("continue").map(str::to_owned);
    let revision = revision(query)?;
    let wrong = |path: &str, message: &str| {
        let error = FieldError::forbidden(path, message);
        Err(StatusError::invalid("ListOptions.meta.k8s.io", "", error))
    };
    let matching = query.get("resourceVersionMatch");
    if continue_token.is_some() {
        if matching.is_some() {
            return wrong(
                "resourceVersionMatch",
                "resourceVersionMatch is forbidden when continue is provided",
            );
        }
        if revision.is_some_and(|revision| revision != 0) {
            let text = "specifying resource version is not allowed when using continue";
            return Err(StatusError::bad_request(text));
        }
    }
    let at = match (matching, revision) {
        (Some(_), None) => {
            return wrong(
                "resourceVersionMatch",
                "resourceVersionMatch is forbidden unless resourceVersion is provided",
            );
        }
        (Some("Exact"), Some(0)) => {
            return wrong(
                "resourceVersionMatch",
                "resourceVersionMatch \"exact\" is forbidden for resourceVersion \"0\"",
            );
        }
        (Some("Exact"), Some(revision)) => ListRevision::Exactly(revision),
        (None | Some("NotOlderThan"), Some(revision)) if revision > 0 => {
            ListRevision::NotOlderThan(revision)
        }
        (None | Some("NotOlderThan"), _) => ListRevision::Newest,
        (Some(other), _) => {
            let supported = ["Exact", "NotOlderThan"];
            let error = FieldError::not_supported("resourceVersionMatch", other, &supported);
            return Err(StatusError::invalid("ListOptions.meta.k8s.io", "", error));
        }
    };
    let stale = revision == Some(0);
    let consistency = if stale { Consistency::Serializable } else { Consistency::Linearizable };
    Ok((ListOptions { labels, fields, limit, continue_token, at }, consistency))
}
