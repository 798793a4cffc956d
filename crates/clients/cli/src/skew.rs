//! Version skew: detects a cluster that is too old for this CLI. Commands have no fallbacks for one.

use std::time::Duration;

use quorate_client::Client;
use tokio::time::timeout;

use crate::error::{CliError, OLDEST_CLUSTER_VERSION, Result};

const STATUS_TIMEOUT: Duration = Duration::from_secs(1);

/// Fails with [`CliError::TooOld`] only. It costs one call unless the cluster is too old.
pub(crate) async fn check(client: &Client) -> Result<()> {
    let first = timeout(STATUS_TIMEOUT, Box::pin(client.status())).await;
    if !matches!(first, Ok(Ok(status)) if status.cluster_version < OLDEST_CLUSTER_VERSION) {
        return Ok(());
    }
    // A master that is catching up may still report an earlier version.
    let statuses = client.statuses().await.into_iter().filter_map(|(_, status)| status.ok());
    // Release 0.1 reports no version.
    match statuses.map(|status| status.cluster_version.max(1)).max() {
        Some(version) if version < OLDEST_CLUSTER_VERSION => Err(CliError::TooOld(version)),
        _ => Ok(()),
    }
}
