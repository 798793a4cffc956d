//! Writes that can be repeated after an attempt whose outcome is unknown.

use std::time::Duration;

use anyhow::{Context as _, Result};
use quorate_client::{Client, DeleteOptions, WriteOptions};
use quorate_objects::Kind;
use quorate_testkit::wait_for;
use serde_json::Value;

/// Repeats the creation of an object until it exists.
pub async fn ensure_created(
    client: &Client,
    what: &str,
    timeout: Duration,
    object: &Value,
) -> Result<()> {
    Box::pin(wait_for(what, timeout, async || create_if_absent(client, object).await))
        .await
        .map(drop)
}

pub async fn create_if_absent(client: &Client, object: &Value) -> Result<()> {
    match client.create(object, &WriteOptions::default()).await {
        Err(error) if !error.is_already_exists() => Err(error.into()),
        _ => Ok(()),
    }
}

/// Deletes an object of the namespace `default`.
pub(crate) async fn delete_if_present(client: &Client, kind: &Kind, name: &str) -> Result<()> {
    match client.delete(kind, "default", name, &DeleteOptions::default()).await {
        Err(error) if !error.is_not_found() => {
            Err(error).with_context(|| format!("failed to delete the {} {name}", kind.kind))
        }
        _ => Ok(()),
    }
}
