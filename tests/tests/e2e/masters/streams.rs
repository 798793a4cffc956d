//! End-to-end tests of the CLI's pod streams: they outlive a master, but not the CLI.

use std::process::Stdio;
use std::time::Duration;

use crate::cases;
use crate::suite::Case;
use crate::support::ClusterExt as _;
use crate::support::manifests::shell;
use anyhow::{Context as _, Result, ensure};
use nix::sys::signal::Signal;
use quorate_testkit::TestCluster;
use serde_json::json;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStdout};
use tokio::time::timeout;

/// Less than the 30 s for which an agent keeps a stream without a link.
const TIMEOUT: Duration = Duration::from_secs(20);
/// Copies each line to the exec's output and to the container's log.
const ECHO: &str = "while read line; do echo $line; echo $line >/proc/1/fd/1; done";

pub(super) fn cases() -> Vec<Case> {
    cases![cli_logs_and_exec_outlive_a_master]
}

fn spawn(cluster: &TestCluster, args: &[&str]) -> Result<(Child, Lines<BufReader<ChildStdout>>)> {
    let mut child = cluster.spawn(args, Stdio::piped())?;
    let stdout = child.stdout.take().context("no stdout")?;
    Ok((child, BufReader::new(stdout).lines()))
}

/// Sends a line, which must be the next one of both outputs.
async fn echo(
    exec: &mut Child,
    outputs: &mut [Lines<BufReader<ChildStdout>>],
    line: &str,
) -> Result<()> {
    exec.stdin.as_mut().context("no stdin")?.write_all(format!("{line}\n").as_bytes()).await?;
    for output in outputs {
        let next = timeout(TIMEOUT, output.next_line()).await.context(line.to_owned())??;
        ensure!(next.as_deref() == Some(line), "expected {line:?}, got {next:?}");
    }
    Ok(())
}

async fn cli_logs_and_exec_outlive_a_master(cluster: &TestCluster) -> Result<()> {
    let spec = json!({"containers": [shell("main", "exec sleep 3600")]});
    cluster.start_pod("echo", "echo", spec).await?;
    let (_logs, logged) = spawn(cluster, &["logs", "-f", "echo"])?;
    let (mut exec, echoed) = spawn(cluster, &["exec", "-i", "echo", "--", "sh", "-c", ECHO])?;
    let mut outputs = [echoed, logged];
    echo(&mut exec, &mut outputs, "started").await?;
    // Each master in turn, since any may carry the streams.
    let masters = cluster.file()?.masters;
    for master in &masters {
        cluster.signal(&master.name, Signal::SIGSTOP)?;
        let moved = echo(&mut exec, &mut outputs, &format!("{} frozen", master.name)).await;
        cluster.signal(&master.name, Signal::SIGCONT)?;
        moved?;
        cluster.wait_ready().await?;
    }
    for master in &masters {
        cluster.kill(&master.name).await?;
        echo(&mut exec, &mut outputs, &format!("{} killed", master.name)).await?;
        cluster.heal().await?;
    }
    exec.kill().await?;
    cluster
        .wait_within("the end of the killed CLI's process", TIMEOUT, async || {
            let processes = cluster.ok(&["exec", "echo", "--", "ps"]).await?;
            ensure!(!processes.contains("while read"), "{processes}");
            Ok(())
        })
        .await
}
