//! Helm and kubectl succeed through the failover proxy while a master is killed every 3 s.
//! `make suite NAME=unnoticed` runs it.
//!
//! A gate keeps each command from finishing until every master has been killed, whatever the speed
//! of the machine: a cordon for rollouts, and a throttled `tar` for copies.

use std::cell::Cell;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use quorate_test_programs::{Helm, Kubectl};
use quorate_testkit::image::{WEB_IMAGE, WEB_IMAGE_2};
use quorate_testkit::process::{self, has};
use quorate_testkit::{Options, TestCluster};
use tokio::time::{Instant, MissedTickBehavior, interval_at, sleep, timeout};

const MASTERS: [&str; 3] = ["m1", "m2", "m3"];
const FIRST_KILL: Duration = Duration::from_secs(1);
const KILL_INTERVAL: Duration = Duration::from_secs(3);
const DOWNTIME: Duration = Duration::from_secs(1);
const COPY_TIMEOUT: Duration = Duration::from_secs(300);
const CHART: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/chart");

/// Replaces the pod's `tar`, which `kubectl cp` runs. It passes at most 5 MiB/s while /gate exists.
const THROTTLED_TAR: &str = r#"#!/bin/sh
throttle() {
    while test -e /gate; do busybox dd bs=64k count=8 2>/dev/null; sleep 0.1; done
    busybox dd bs=64k 2>/dev/null
}
case $1 in
*x*) throttle | busybox tar "$@" ;;
*) busybox tar "$@" | throttle ;;
esac
"#;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "copies gigabytes: run `make suite NAME=unnoticed`"]
async fn helm_and_kubectl_succeed_while_masters_are_killed() -> Result<()> {
    let cluster = Box::pin(TestCluster::start(Options { nodes: 1, ..Options::default() })).await?;
    cluster.build_web_image(WEB_IMAGE).await?;
    cluster.build_web_image(WEB_IMAGE_2).await?;
    let k = Kubectl::newest(&cluster).await?;
    Box::pin(rollouts(&cluster, &k)).await?;

    k.ok(&["run", "files", "--image", WEB_IMAGE]).await?;
    cluster.wait_pods_ready("run=files", 1).await?;
    let install = "rm /bin/tar && cat >/bin/tar && busybox chmod +x /bin/tar";
    let install = ["exec", "-i", "files", "--", "sh", "-c", install];
    k.run_with(&install, Some(THROTTLED_TAR)).await?.ok()?;
    Box::pin(copy_in_and_out(&cluster, &k, 64, "SPDY")).await?;
    Box::pin(copy_in_and_out(&cluster, &k, 1_024, "WebSocket")).await
}

async fn rollouts(cluster: &TestCluster, k: &Kubectl) -> Result<()> {
    let helm = Helm::open(cluster)?;
    let [first, second] = [WEB_IMAGE, WEB_IMAGE_2].map(|image| format!("--set=image={image}"));
    helm.ok(&["install", "shop", CHART, &first, "--wait"]).await?;
    let uncordon = async || k.ok(&["uncordon", "n1"]).await;

    k.ok(&["cordon", "n1"]).await?;
    let upgrade = ["upgrade", "shop", CHART, &second, "--wait"];
    let output = during_kills(cluster, "helm upgrade", helm.ok(&upgrade), uncordon).await?;
    has(&output, &["STATUS: deployed", "REVISION: 2"])?;
    has(&k.ok(&["get", "deploy/shop", "-o", "jsonpath={..image}"]).await?, &[WEB_IMAGE_2])?;

    k.ok(&["cordon", "n1"]).await?;
    k.ok(&["rollout", "restart", "deploy/shop"]).await?;
    let status = k.run(&["rollout", "status", "deploy/shop"]);
    let output = during_kills(cluster, "kubectl rollout status", status, uncordon).await?;
    // kubectl reopens a broken watch, and only logs the error.
    ensure!(!output.stderr.contains("watch"), "{output}");
    has(&output.ok()?, &["successfully rolled out"])
}

async fn copy_in_and_out(
    cluster: &TestCluster,
    k: &Kubectl,
    mebibytes: u32,
    protocol: &str,
) -> Result<()> {
    let dir = tempfile::tempdir()?;
    let file = dir.path().join("data").display().to_string();
    let (to, count) = (format!("of={file}"), format!("count={mebibytes}"));
    let generate = ["if=/dev/urandom", "iflag=fullblock", "bs=1M", &to, &count];
    process::run("dd", &generate, &[], None).await?.ok()?;
    let local_sum = async || process::run("md5sum", &[&file], &[], None).await?.ok();
    let original = local_sum().await?;
    let checksum = original.split_whitespace().next().context("md5sum printed nothing")?;

    let in_pod = async |script: &str| k.ok(&["exec", "files", "--", "sh", "-c", script]).await;
    let copy = async |direction: &str, from: &str, to: &str| {
        let mut command = k.command(&["cp", "--retries=0", from, to]);
        command.env("KUBECTL_REMOTE_COMMAND_WEBSOCKETS", (protocol == "WebSocket").to_string());
        let run = async {
            let output = timeout(COPY_TIMEOUT, command.output()).await??;
            ensure!(output.status.success(), "{output:?}");
            Ok(())
        };
        in_pod("touch /gate").await?;
        let name = format!("kubectl cp of {mebibytes} MiB {direction} over {protocol}");
        during_kills(cluster, &name, run, async || in_pod("rm /gate").await).await
    };
    copy("in", &file, "files:/tmp/data").await?;
    has(&in_pod("busybox md5sum /tmp/data").await?, &[checksum]).context("the copy in differs")?;
    std::fs::remove_file(&file)?;
    copy("out", "files:/tmp/data", &file).await?;
    has(&local_sum().await?, &[checksum]).context("the copy out differs")
}

/// Kills and restarts the masters in turn for as long as `command` runs. It calls `open_gate` once
/// each has been killed, and fails if the command finishes before that.
async fn during_kills<T>(
    cluster: &TestCluster,
    name: &str,
    command: impl Future<Output = Result<T>>,
    open_gate: impl AsyncFn() -> Result<String>,
) -> Result<T> {
    let (start, kills, done) = (Instant::now(), Cell::new(0), Cell::new(false));
    let run = Box::pin(async {
        let output = command.await?;
        done.set(true);
        ensure!(kills.get() >= MASTERS.len(), "it finished before every master had been killed");
        println!("{name}: {} kills in {:.1?}", kills.get(), start.elapsed());
        Ok(output)
    });
    let kill = Box::pin(async {
        let mut ticks = interval_at(start + FIRST_KILL, KILL_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        for master in MASTERS.into_iter().cycle() {
            ticks.tick().await;
            if done.get() {
                break;
            }
            cluster.kill(master).await?;
            kills.set(kills.get() + 1);
            if kills.get() == MASTERS.len() {
                open_gate().await?;
            }
            sleep(DOWNTIME).await;
            cluster.start_again(master)?;
            cluster.wait_ready().await?;
        }
        anyhow::Ok(())
    });
    match tokio::try_join!(run, kill) {
        Ok((output, ())) => Ok(output),
        Err(error) => {
            let state = cluster.describe().await;
            bail!("{name} failed after {} kills: {error:#}\n{state}", kills.get())
        }
    }
}
