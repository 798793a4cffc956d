//! The deploy engine's access to the cluster, through the CLI's client. The engine repeats calls itself.

use std::time::Duration;

use quorate_cli::context::list_all;
use quorate_cli::error::CliError;
use quorate_cli::json::{name, text};
use quorate_cli::resource;
use quorate_client::v1::LogOptions;
use quorate_client::{DeleteOptions, ListOptions, PatchOptions, PatchType, WriteOptions};
use quorate_release::{Cluster, Error};
use serde_json::Value;
use tokio::time::timeout;

use crate::deployed::{Deployed, list_labelled};
use crate::printable;

const LOG_LINES: i64 = 10;
const LOG_BYTES: u64 = 8192;
const LOG_TIMEOUT: Duration = Duration::from_secs(5);
const TEMPORARY_REASONS: [&str; 5] =
    ["Conflict", "AlreadyExists", "TooManyRequests", "Timeout", "ServiceUnavailable"];

fn classify(error: impl Into<CliError>) -> Error {
    let error: CliError = error.into();
    if matches!(error, CliError::Unanswered(_)) || TEMPORARY_REASONS.iter().any(|one| error.is(one))
    {
        Error::Temporary(error.message())
    } else {
        Error::Refused(error.message())
    }
}

impl Cluster for Deployed {
    async fn list(&self, kind: &str, labels: &str) -> Result<Vec<Value>, Error> {
        let kind = resource::by_name(kind).map_err(classify)?;
        let objects = list_labelled(&self.client, kind, &self.namespace, labels).await;
        Ok(objects.map_err(classify)?.into_iter().map(|object| object.value).collect())
    }

    async fn apply(&self, manifest: &Value) -> Result<Value, Error> {
        let options = WriteOptions::default();
        let applied = Box::pin(self.client.apply(manifest, &options)).await.map_err(classify)?;
        Ok(applied.object.value)
    }

    async fn patch(&self, stored: &Value, patch: &Value) -> Result<(), Error> {
        let kind = resource::kind_of(stored).map_err(classify)?;
        let (namespace, options) = (&self.namespace, PatchOptions::default());
        let call =
            self.client.patch(kind, namespace, name(stored), PatchType::Merge, patch, &options);
        Box::pin(call).await.map(drop).map_err(classify)
    }

    async fn delete(&self, stored: &Value, foreground: bool) -> Result<(), Error> {
        let kind = resource::kind_of(stored).map_err(classify)?;
        let options = DeleteOptions {
            uid: text(stored, "/metadata/uid").to_owned(),
            propagation: if foreground { "Foreground" } else { "Background" }.to_owned(),
            ..DeleteOptions::default()
        };
        match Box::pin(self.client.delete(kind, &self.namespace, name(stored), &options)).await {
            Err(error) if !error.is_not_found() && error.reason != "Conflict" => {
                Err(classify(error))
            }
            _ => Ok(()),
        }
    }

    async fn last_warning(&self, name: &str) -> Option<String> {
        let options = ListOptions {
            namespace: self.namespace.clone(),
            fields: format!("involvedObject.name={name},type=Warning"),
            ..ListOptions::default()
        };
        let kind = resource::by_name("events").ok()?;
        let (_, events) = Box::pin(list_all(&self.client, kind, options)).await.ok()?;
        let telling = events.iter().filter(|event| event.value["reason"] != "BackOff");
        let newest = telling.max_by_key(|event| event.revision)?;
        Some(printable(text(&newest.value, "/message")))
    }

    async fn last_lines(&self, pod: &Value) -> Option<String> {
        timeout(LOG_TIMEOUT, Box::pin(read_log(self, pod))).await.ok().flatten()
    }
}

async fn read_log(deployed: &Deployed, pod: &Value) -> Option<String> {
    let options = LogOptions {
        container: text(pod, "/spec/containers/0/name").to_owned(),
        tail_lines: LOG_LINES,
        limit_bytes: LOG_BYTES,
        ..LogOptions::default()
    };
    let mut stream = deployed.client.logs(&deployed.namespace, name(pod), options).await.ok()?;
    let mut log = Vec::new();
    while let Ok(Some(chunk)) = stream.next().await {
        log.extend_from_slice(&chunk);
    }
    Some(String::from_utf8_lossy(&log).into_owned())
}
