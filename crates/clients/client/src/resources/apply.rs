//! Apply: creates an object or updates it to match a manifest, with the semantics of
//! `kubectl apply`.

use std::fmt;

use quorate_objects::{Kind, last_applied};
use quorate_proto::v1;
use serde_json::Value;
use tokio::time::Instant;
use tonic::Code;

use super::objects::{describe, json, objects, validation};
use crate::transport::call::{RetryPolicy, call};
use crate::{Client, ClientError, ClientOptions, Object, PatchOptions, PatchType, WriteOptions};

/// Attempts of one apply, after unknown outcomes or after conflicts.
const MAX_ATTEMPTS: usize = 5;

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
    /// What the last attempt did. `Unchanged` if it repeated one whose response was lost.
    pub change: Change,
}

impl Client {
    /// Creates the manifest's object, or has the master merge the manifest into it. The manifest
    /// needs a name, and a namespace if its kind has one.
    ///
    /// # Errors
    /// `Invalid`, `Forbidden`, and `OutcomeUnknown` if repeating the call did not help.
    pub async fn apply(
        &self,
        manifest: &Value,
        options: &WriteOptions,
    ) -> Result<Applied, ClientError> {
        match Box::pin(self.apply_on_master(manifest, options)).await {
            // `get` and `create` are enough for kubectl to apply a new object, so they are here too.
            Err(error) if error.code == Code::Unimplemented || may_not_patch(&error) => {
                Box::pin(self.apply_on_client(manifest, options)).await
            }
            result => result,
        }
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

    /// The call is idempotent, so it is repeated also where masters ignore keys.
    /// [`RetryPolicy::Idempotent`] would cut off slow webhooks.
    async fn apply_on_master(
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
        let deadline = Instant::now() + self.options.timeout;
        let send = || async {
            let timeout = deadline.saturating_duration_since(Instant::now());
            let options = ClientOptions { timeout, ..self.options.clone() };
            call(&self.pool, &options, &what, RetryPolicy::Keyed, request.clone(), |c, r| async {
                objects(c).apply(r).await
            })
            .await
        };
        let mut result = send().await;
        for _ in 1..MAX_ATTEMPTS {
            if !result.as_ref().is_err_and(ClientError::outcome_unknown) {
                break;
            }
            match send().await {
                Err(error) if error.outcome_unknown() => {}
                // A refusal says nothing about the earlier attempt.
                Err(_) => break,
                answered => result = answered,
            }
        }
        let response = result?;
        let change = match response.change() {
            v1::apply_response::Change::Created => Change::Created,
            v1::apply_response::Change::Unchanged => Change::Unchanged,
            _ => Change::Configured,
        };
        Ok(Applied { object: Object::decode(response.object.unwrap_or_default())?, change })
    }

    /// The same merge with `Get`, `Create` and `Patch`, for masters without `Apply` and users
    /// without `patch`.
    async fn apply_on_client(
        &self,
        manifest: &Value,
        options: &WriteOptions,
    ) -> Result<Applied, ClientError> {
        let mut left = MAX_ATTEMPTS;
        loop {
            left -= 1;
            match self.merge_once(manifest, options).await {
                Err(error) if left > 0 && (error.is_conflict() || error.is_already_exists()) => {}
                result => return result,
            }
        }
    }

    async fn merge_once(
        &self,
        manifest: &Value,
        options: &WriteOptions,
    ) -> Result<Applied, ClientError> {
        let (kind, live) = self.live(manifest).await?;
        let Some(live) = live else {
            let object = self.create(&last_applied::annotated(manifest), options).await?;
            return Ok(Applied { object, change: Change::Created });
        };
        let patch = last_applied::preview(kind, &live.value, manifest)
            .and_then(|_| last_applied::patch(kind, &live.value, manifest));
        let Some(patch) = patch else {
            return Ok(Applied { object: live, change: Change::Unchanged });
        };
        // The patch contains whole lists, merged from this revision.
        let (dry_run, revision) = (options.dry_run, live.revision);
        let options = PatchOptions { dry_run, revision, ..PatchOptions::default() };
        let (namespace, name) = (&live.namespace, &live.name);
        let object = self.patch(kind, namespace, name, PatchType::Merge, &patch, &options).await?;
        let change = if object == live { Change::Unchanged } else { Change::Configured };
        Ok(Applied { object, change })
    }

    /// A manifest's kind, and its object in the manifest's version if it exists.
    async fn live(&self, manifest: &Value) -> Result<(&'static Kind, Option<Object>), ClientError> {
        let text = |pointer| manifest.pointer(pointer).and_then(Value::as_str).unwrap_or_default();
        let bad = |text: String| ClientError::new(Code::InvalidArgument, "BadRequest", text);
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
