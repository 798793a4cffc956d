//! `quorate shutdown`: asks this machine's agent for a graceful node shutdown, or cancels one.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, bail};
use clap::Args;
use quorate_agent::{ShutdownRequest, request_shutdown};
use tokio::process::Command;

const SYSTEMCTL_TIMEOUT: Duration = Duration::from_secs(10);

/// Arguments of `quorate shutdown`.
#[derive(Args, Debug)]
pub struct ShutdownArgs {
    /// Data directory of the agent
    #[arg(long, value_name = "DIR", default_value = "/var/lib/quorate/agent")]
    data_dir: PathBuf,
    /// Start the pods again
    #[arg(long)]
    cancel: bool,
    /// For quorate-shutdown.service: stop pods only while systemd stops the machine or Docker, and
    /// succeed if no agent runs
    #[arg(long)]
    systemd: bool,
}

/// Returns the line to print.
///
/// # Errors
/// When the agent cannot be asked, or fails.
pub async fn run(args: ShutdownArgs) -> anyhow::Result<String> {
    let request = if args.cancel {
        ShutdownRequest::Cancel
    } else if !args.systemd || systemctl(&["is-system-running"]).await? == "stopping" {
        ShutdownRequest::Stop
    } else if docker_is_stopping().await? {
        ShutdownRequest::StopForRuntime
    } else {
        return Ok("neither the machine nor Docker is being stopped; pods keep running".to_owned());
    };
    if request == ShutdownRequest::Stop && !args.systemd {
        eprintln!(
            "Replacing and stopping this node's pods, which continues even after Ctrl-C. They stay \
             stopped until `quorate shutdown --cancel`."
        );
    }
    let absent = format!("no agent runs in {}", args.data_dir.display());
    match request_shutdown(&args.data_dir, request).await? {
        Some(report) => Ok(report),
        None if args.systemd && args.cancel => Ok("no shutdown is in progress".to_owned()),
        None if args.systemd => Ok(absent),
        None => bail!("{absent}; start it, or name its directory with --data-dir"),
    }
}

/// Whether Docker runs and has a job queued. One that has crashed must not wait for its restart.
async fn docker_is_stopping() -> anyhow::Result<bool> {
    let shown = systemctl(&["show", "--property=ActiveState,Job", "docker.service"]).await?;
    let queued = |line: &str| line.strip_prefix("Job=").is_some_and(|id| !id.is_empty());
    Ok(shown.lines().any(|line| line == "ActiveState=active") && shown.lines().any(queued))
}

/// The output, whatever the exit status: `is-system-running` fails for every state but one.
async fn systemctl(args: &[&str]) -> anyhow::Result<String> {
    let output = Command::new("systemctl").args(args).kill_on_drop(true).output();
    let output = tokio::time::timeout(SYSTEMCTL_TIMEOUT, output).await;
    let output = output.context("systemctl timed out")?.context("failed to run systemctl")?;
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
