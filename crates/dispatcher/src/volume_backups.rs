//! Relay of the leader's backup and restore tasks to agents. Each poll is a short stream, so a task
//! outlives sessions and leaders.

use std::time::Duration;

use quorate_objects::node_features::Feature;
use quorate_objects::volume_backup::task::{Outcome, Task};
use quorate_proto::v1;
use quorate_proto::v1::output::Data;
use quorate_proto::v1::stream_request::Kind;
use quorate_registry::remote::BackupAgents;

use crate::Shared;
use crate::streams::ask_agent;

const POLL_TIMEOUT: Duration = Duration::from_secs(3);
const MAX_REPLY_BYTES: usize = 64 * 1024;

pub(crate) struct BackupRelay(pub Shared);

impl BackupRelay {
    async fn ask(&self, node: &str, task: &Task) -> Result<Option<Outcome>, String> {
        let session = self.0.table.now(node).ok_or("it is not connected")?;
        if !session.supports(Feature::VolumeBackups) {
            return Err("its agent is too old for volume backups; upgrade it".to_owned());
        }
        let task_json = serde_json::to_vec(task).map_err(|error| error.to_string())?.into();
        let kind = Some(Kind::VolumeBackup(v1::VolumeBackupRequest { task_json }));
        let stream = ask_agent(&session, v1::StreamRequest { kind, ..Default::default() }).await;
        let mut stream = stream.map_err(|status| status.message().to_owned())?;
        let mut reply = Vec::new();
        while let Some(data) = stream.output.next().await {
            if let Data::Stdout(data) = data.map_err(|status| status.message().to_owned())? {
                reply.extend_from_slice(&data);
            }
            if reply.len() > MAX_REPLY_BYTES {
                return Err("its reply is too large".to_owned());
            }
        }
        serde_json::from_slice(&reply).map_err(|error| format!("its reply is invalid: {error}"))
    }
}

#[tonic::async_trait]
impl BackupAgents for BackupRelay {
    async fn poll(&self, node: &str, task: &Task) -> Result<Option<Outcome>, String> {
        let reply = tokio::time::timeout(POLL_TIMEOUT, self.ask(node, task)).await;
        let reply = reply.unwrap_or_else(|_| Err("timed out".to_owned()));
        reply.map_err(|why| format!("failed to reach node {node}: {why}"))
    }
}
