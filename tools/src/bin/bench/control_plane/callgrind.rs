//! Instruction counts: the masters run under callgrind, from the first pod's creation until all run.

use std::path::Path;
use std::time::Instant;

use anyhow::{Context as _, Result, anyhow};
use quorate_testkit::process;
use quorate_tools::hardware::{Hardware, HardwareOption};
use quorate_tools::masters;

use super::interface::{ControlPlane as _, Stage};
use super::quorate::Quorate;
use super::{Args, Record, load};

/// Without fair scheduling, a busy thread starves the one that sends Raft's heartbeats.
const VALGRIND: [&str; 3] = ["--tool=callgrind", "--instr-atstart=no", "--fair-sched=yes"];
/// The masters are slowed down so much that the default timeouts would cause elections.
const TIMEOUTS: [&str; 3] =
    ["--heartbeat-ms=1000", "--election-ms=10000", "--node-grace-seconds=60"];

/// Leaves the profiles in `dir`, as `leader`, `follower-1` and `follower-2`.
pub async fn measure(
    binary: &Path,
    dir: &Path,
    args: &Args,
    record: &mut Record<'_>,
) -> Result<()> {
    process::run("valgrind", &["--version"], &[], None).await?.ok()?;
    std::fs::create_dir_all(dir).with_context(|| format!("failed to create {}", dir.display()))?;
    let cluster = masters::start(binary, &mut Hardware::new(HardwareOption::default())).await?;
    let (dumps, program) = (cluster.dir().to_owned(), binary.display().to_string());
    let output = format!("--callgrind-out-file={}/%p", dumps.display());
    for master in cluster.file()?.masters {
        cluster.kill(&master.name).await?;
        let command = cluster.command_of(&master.name)?;
        let mut line = VALGRIND.to_vec();
        line.extend([output.as_str(), program.as_str()]);
        line.extend(command.iter().map(String::as_str));
        line.extend(TIMEOUTS);
        cluster.remember_command(&master.name, line);
        cluster.start_with(&master.name, Path::new("valgrind"))?;
    }
    cluster.wait_ready().await?;
    let mut pids = masters::pids(&cluster)?;
    let mut plane = Quorate::new(cluster)?;
    if let Err(error) = Box::pin(profile(&mut plane, &pids, args)).await {
        return Err(anyhow!("{error:#}\n{}", plane.logs().await));
    }
    pids.swap(0, plane.leader().await?);
    let mut sum = 0.0;
    for (pid, role) in pids.iter().zip(["leader", "follower-1", "follower-2"]) {
        let text = std::fs::read_to_string(dumps.join(format!("{pid}.1")));
        let text = text.context("failed to read callgrind's profile")?;
        std::fs::write(dir.join(role), &text)?;
        let total = text.lines().find_map(|line| line.strip_prefix("totals:"));
        let total: f64 = total.context("the profile has no total")?.trim().parse()?;
        let per_pod = total / 1e6 / args.pods.get() as f64;
        record(&format!("instructions per running pod, {role}"), "million", per_pod);
        sum += per_pod;
    }
    record("instructions per running pod, three masters", "million", sum);
    Ok(())
}

async fn profile(plane: &mut Quorate, pids: &[i32], args: &Args) -> Result<()> {
    plane.add_nodes(args.nodes.get()).await?;
    control(pids, "instrumentation on").await?;
    load::warm_up(&*plane).await?;
    control(pids, "zero").await?;
    let start = Instant::now();
    load::create_pods(&*plane, args.pods.get(), args.clients.get()).await?;
    load::wait_for_pods(&*plane, Stage::Running, start).await?;
    control(pids, "dump").await?;
    control(pids, "instrumentation off").await?;
    load::verify(&*plane, args.pods.get()).await
}

/// Sends a monitor command to each master's callgrind, and waits until it is done.
async fn control(pids: &[i32], command: &str) -> Result<()> {
    for pid in pids {
        // A master wakes up by itself, so vgdb needs no ptrace.
        let pid = format!("--pid={pid}");
        process::run("vgdb", &["--max-invoke-ms=0", pid.as_str(), command], &[], None)
            .await?
            .ok()?;
    }
    Ok(())
}
