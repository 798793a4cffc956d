//! Relay of the leader's work on volumes to agents. Each poll of a backup or restore task is a short
//! stream, so a task outlives sessions and leaders.

use std::time::Duration;

use quorate_objects::node_features::Feature;
use quorate_objects::volume_backup::task::{Outcome, Task};
use quorate_pod_streams::{Output, PodStream};
use quorate_proto::v1;
use quorate_proto::v1::output::Data;
use quorate_proto::v1::stream_request::Kind;
use quorate_registry::remote::{AgentError, Exec, Exited, VolumeAgents};
use tokio::sync::mpsc;

use crate::Shared;
use crate::streams::{self, ask_agent};

const POLL_TIMEOUT: Duration = Duration::from_secs(3);
const MAX_REPLY_BYTES: usize = 64 * 1024;
/// How much of a command's output is kept.
const MAX_OUTPUT_BYTES: usize = 2048;

pub(crate) struct VolumeRelay(pub Shared);

fn broken(status: tonic::Status) -> AgentError {
    AgentError::Stream(status.message().to_owned())
}

impl VolumeRelay {
    async fn ask(&self, node: &str, task: &Task) -> Result<Option<Outcome>, AgentError> {
        let session = self.0.table.now(node).ok_or(AgentError::NotConnected)?;
        if !session.supports(Feature::VolumeBackups) {
            return Err(AgentError::TooOld);
        }
        let task_json = serde_json::to_vec(task)?.into();
        let kind = Some(Kind::VolumeBackup(v1::VolumeBackupRequest { task_json }));
        let stream = ask_agent(&session, v1::StreamRequest { kind, ..Default::default() }).await;
        let (mut stream, mut reply) = (stream.map_err(broken)?, Vec::new());
        while let Some(data) = stream.output.next().await {
            if let Data::Stdout(data) = data.map_err(broken)? {
                reply.extend_from_slice(&data);
            }
            if reply.len() > MAX_REPLY_BYTES {
                return Err(AgentError::TooLarge);
            }
        }
        Ok(serde_json::from_slice(&reply)?)
    }

    async fn start(&self, exec: Exec<'_>) -> Result<PodStream, AgentError> {
        let command = exec.command.iter().map(|word| (*word).to_owned()).collect();
        let (stdin, stdout, stderr) = (true, true, true);
        let options = v1::ExecOptions { command, stdin, stdout, stderr, ..Default::default() };
        streams::open(&self.0, exec.namespace, exec.pod, Kind::Exec(options)).await.map_err(broken)
    }
}

/// Passes a command's standard output to `peer`, if there is one, and collects its other output.
async fn relay(
    output: &mut Output,
    peer: Option<&mpsc::Sender<v1::Input>>,
    sent: &(dyn Fn(u64) + Sync),
) -> Result<Exited, AgentError> {
    let (mut kept, mut total) = (Vec::new(), 0);
    // If the peer has ended, its own output says why.
    let forward = |data| async move { peer?.send(v1::Input { data: Some(data) }).await.ok() };
    while let Some(data) = output.next().await {
        match data.map_err(broken)? {
            Data::Stdout(data) if peer.is_some() => {
                total += data.len() as u64;
                sent(total);
                forward(v1::input::Data::Stdin(data)).await;
            }
            Data::Stdout(data) | Data::Stderr(data) => {
                kept.extend(data.iter().take(MAX_OUTPUT_BYTES.saturating_sub(kept.len())));
            }
            Data::Exit(exit) => {
                forward(v1::input::Data::End(true)).await;
                return Ok(Exited { code: exit.code, text: String::from_utf8_lossy(&kept).into() });
            }
        }
    }
    Err(AgentError::Stream("the connection to a node was lost".to_owned()))
}

#[tonic::async_trait]
impl VolumeAgents for VolumeRelay {
    async fn poll(&self, node: &str, task: &Task) -> Result<Option<Outcome>, AgentError> {
        let reply = tokio::time::timeout(POLL_TIMEOUT, self.ask(node, task)).await;
        reply.unwrap_or(Err(AgentError::Timeout))
    }

    async fn exec(&self, command: Exec<'_>) -> Result<Exited, AgentError> {
        let mut stream = self.start(command).await?;
        relay(&mut stream.output, None, &drop).await
    }

    async fn join(
        &self,
        commands: [Exec<'_>; 2],
        sent: &(dyn Fn(u64) + Sync),
    ) -> Result<(Exited, Exited), AgentError> {
        let mut second = self.start(commands[1]).await?;
        let mut first = self.start(commands[0]).await?;
        let forth = relay(&mut first.output, Some(&second.input), sent);
        futures::future::try_join(forth, relay(&mut second.output, Some(&first.input), &drop)).await
    }
}
