//! End-to-end tests of the CLI's pod streams: they outlive a master, but not the CLI.

use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use crate::cases;
use crate::suite::Case;
use anyhow::{Context as _, Result, ensure};
use nix::sys::signal::Signal;
use quorate_testkit::TestCluster;
use quorate_testkit::image::{WEB_IMAGE, build_web_image};
use serde_json::json;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};
use tokio::time::timeout;

/// Less than the 30 s for which an agent keeps a stream without a link.
const TIMEOUT: Duration = Duration::from_secs(20);
/// Copies each line to the exec's output and to the container's log.
const ECHO: &str = "while read line; do echo $line; echo $line >/proc/1/fd/1; done";

pub(super) fn cases() -> Vec<Case> {
    cases![cli_logs_and_exec_outlive_a_master]
}

fn spawn(cluster: &TestCluster, args: &[&str]) -> Result<(Child, Lines<BufReader<ChildStdout>>)> {
    let mut command = Command::new(cluster.binary());
    command.env("QUORATE_CLUSTER", cluster.dir()).args(args).kill_on_drop(true);
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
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

async fn cli_logs_and_exec_outlive_a_master(cluster: Arc<TestCluster>) -> Result<()> {
    build_web_image(WEB_IMAGE).await?;
    let pod = json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": "echo", "labels": {"app": "echo"}},
        "spec": {"terminationGracePeriodSeconds": 1,
            "containers": [{"name": "main", "image": WEB_IMAGE, "command": ["sleep", "3600"]}]},
    });
    cluster.apply(&pod.to_string()).await?;
    cluster.wait_pods_ready("app=echo", 1).await?;
    let (_logs, logged) = spawn(&cluster, &["logs", "-f", "echo"])?;
    let (mut exec, echoed) = spawn(&cluster, &["exec", "-i", "echo", "--", "sh", "-c", ECHO])?;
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
            let processes = cluster.quorate(&["exec", "echo", "--", "ps"]).await?.ok()?;
            ensure!(!processes.contains("while read"), "{processes}");
            Ok(())
        })
        .await
}
