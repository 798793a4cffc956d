//! Serves the leader's polls of backup and restore tasks.

use std::sync::Arc;

use quorate_proto::v1;
use quorate_runtime::Output;

use super::streams::{Sink, StreamError, unknown_kind};
use crate::backups::VolumeBackups;

pub(super) async fn serve(
    backups: Option<&Arc<VolumeBackups>>,
    request: &v1::VolumeBackupRequest,
    sink: &Sink,
) -> Result<(), StreamError> {
    // The parser's error is dropped, because it may quote the task's credentials.
    let task = serde_json::from_slice(&request.task_json).map_err(|_| unknown_kind())?;
    let outcome = backups.ok_or_else(unknown_kind)?.poll(task);
    sink.bytes(Output::Stdout, serde_json::to_vec(&outcome).unwrap_or_default().into()).await;
    Ok(())
}
