//! Apply: creates an object or updates it to match a manifest, with the semantics of
//! `kubectl apply`.

use std::fmt;

use quorate_objects::{Kind, last_applied};
use quorate_proto::v1;
use serde_json::Value;
use tonic::Code;

use super::objects::{describe, json, objects, validation};
use crate::transport::call::RetryPolicy::Keyed;
use crate::transport::call::rpc;
use crate::{Client, ClientError, Object, WriteOptions};

/// What an apply did to its object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// The object did not exist.
    Created,
    /// The object was updated.
    Configured,
    /// The object already matched the manifest.
    Unchanged,
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Created => "created",
            Self::Configured => "configured",
            Self::Unchanged => "unchanged",
        })
    }
}

/// The result of an apply.
#[derive(Clone, Debug, PartialEq)]
pub struct Applied {
    /// The object as it is now.
    pub object: Object,
    pub change: Change,
}

impl Client {
    /// Creates the manifest's object, or has the master merge the manifest into it. The manifest
    /// needs a name, and a namespace if its kind has one.
    ///
    /// # Errors
    /// `Invalid`, `Forbidden`, `OutcomeUnknown`.
    pub async fn apply(
        &self,
        manifest: &Value,
        options: &WriteOptions,
    ) -> Result<Applied, ClientError> {
        let request = v1::ApplyRequest {
            json: json(manifest),
            dry_run: options.dry_run,
            field_validation: validation(options),
            content: None,
        };
        let what = format!("apply {}", describe(manifest));
        // Not `Idempotent`, whose short attempts would cut off slow webhooks.
        let response = match Box::pin(self.call(&what, Keyed, request, rpc!(objects, apply))).await
        {
            Err(error) if may_not_patch(&error) => {
                return Box::pin(self.apply_without_patch(manifest, options)).await?.ok_or(error);
            }
            response => response?,
        };
        let change = match response.change() {
            v1::apply_response::Change::Created => Change::Created,
            v1::apply_response::Change::Unchanged => Change::Unchanged,
            _ => Change::Configured,
        };
        Ok(Applied { object: Object::decode(response.object.unwrap_or_default())?, change })
    }

    /// The object that [`Client::apply`] would send to admission. Only reads.
    ///
    /// # Errors
    /// Those of [`Client::get`], except `NotFound`.
    pub async fn preview_apply(&self, manifest: &Value) -> Result<(Value, Change), ClientError> {
        let (kind, live) = self.live(manifest).await?;
        let Some(live) = live else {
            return Ok((last_applied::annotated(manifest), Change::Created));
        };
        Ok(match last_applied::preview(kind, &live.value, manifest) {
            Some(merged) => (merged, Change::Configured),
            None => (live.value, Change::Unchanged),
        })
    }

    /// As with kubectl, `get` and `create` are enough for a new or unchanged object. `None` if the
    /// object needs a patch.
    async fn apply_without_patch(
        &self,
        manifest: &Value,
        options: &WriteOptions,
    ) -> Result<Option<Applied>, ClientError> {
        let (kind, Some(object)) = self.live(manifest).await? else {
            let object = self.create(&last_applied::annotated(manifest), options).await?;
            return Ok(Some(Applied { object, change: Change::Created }));
        };
        let is_unchanged = last_applied::preview(kind, &object.value, manifest).is_none();
        Ok(is_unchanged.then_some(Applied { object, change: Change::Unchanged }))
    }

    /// A manifest's kind, and its object in the manifest's version if it exists.
    async fn live(&self, manifest: &Value) -> Result<(&'static Kind, Option<Object>), ClientError> {
        let text = |pointer| manifest.pointer(pointer).and_then(Value::as_str).unwrap_or_default();
        let bad = |text: String| ClientError::bad_request(text);
        let (api_version, kind) = (text("/apiVersion"), text("/kind"));
        let found = self.find_kind(api_version, kind).await?.ok_or_else(|| {
            bad(format!("no matches for kind {kind:?} in version {api_version:?}"))
        })?;
        let request = v1::GetRequest {
            kind: Some(v1::KindRef { api_version: api_version.into(), kind: kind.into() }),
            namespace: text("/metadata/namespace").into(),
            name: text("/metadata/name").into(),
            ..v1::GetRequest::default()
        };
        if request.name.is_empty() {
            return Err(bad("metadata.name: Required value: apply needs a name".into()));
        }
        match self.send_get(found, request).await {
            Err(error) if error.is_not_found() => Ok((found, None)),
            live => Ok((found, Some(live?))),
        }
    }
}

/// Whether RBAC, rather than admission, has refused the call.
fn may_not_patch(error: &ClientError) -> bool {
    error.code == Code::PermissionDenied && error.message.contains(" cannot patch resource ")
}
