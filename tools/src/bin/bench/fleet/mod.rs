//! Fleet benchmark (`make bench NAME=fleet`): what nodes cost the masters when each has its own TLS
//! connections and heartbeats, and receives Services, routes and NetworkPolicies.

mod node;
mod objects;
mod session;
mod testbed;

use std::collections::BTreeMap;
use std::num::NonZero;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use quorate_metrics::percentile;
use quorate_testkit::process;
use quorate_tools::comparison::{Comparison, Report};
use quorate_tools::driver::{self, JsonOption, VersusOption};
use quorate_tools::processes::{Processes, version};
use serde_json::json;

use crate::control_plane::Record;
use crate::control_plane::interface::ControlPlane as _;
use testbed::Testbed;

const LEADER_MEMORY: &str = "leader's anonymous memory";
const CHANGE_CPU: &str = "leader's CPU time per endpoint change";
/// With 1,000 Services.
const MAX_LEADER_MB: f64 = 250.0;
/// The CPU time per change with 1,000 Services, relative to 100.
const MAX_CPU_RATIO: f64 = 1.3;

const SETTLE: Duration = Duration::from_secs(5);
const IDLE: Duration = Duration::from_secs(5);
/// Changes are made one by one for this long, because the kernel reports CPU time in steps of 10 ms.
const SINGLE_CHANGES: Duration = Duration::from_secs(10);
/// Longer than the pause in which a leader collects changes after sending some.
const QUIET: Duration = Duration::from_millis(200);
const BURST: usize = 50;

#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    versus: VersusOption,
    /// Number of simulated nodes
    #[arg(long, default_value = "500", value_parser = clap::value_parser!(u16).range(1..=5000))]
    nodes: u16,
    /// Numbers of Services; each gets a new cluster
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "100,1000",
        value_parser = clap::value_parser!(u16).range(50..=10_000)
    )]
    services: Vec<u16>,
    /// Running pods on each node
    #[arg(long, default_value = "1", value_parser = clap::value_parser!(u16).range(1..=110))]
    pods_per_node: u16,
    /// Number of rounds
    #[arg(long, default_value = "1")]
    rounds: NonZero<usize>,
    #[command(flatten)]
    json: JsonOption,
}

/// Fails if a requirement is missed.
fn check(figures: &Comparison<&str>) -> Result<()> {
    let median = |name: &str, services: u16| figures.median(&row(name, services));
    if let Some(mb) = median(LEADER_MEMORY, 1000) {
        ensure!(mb <= MAX_LEADER_MB, "the {LEADER_MEMORY} is {mb:.0} MB, over {MAX_LEADER_MB}");
    }
    if let Some((few, many)) = median(CHANGE_CPU, 100).zip(median(CHANGE_CPU, 1000)) {
        ensure!(
            many <= few * MAX_CPU_RATIO,
            "the {CHANGE_CPU} is {many:.1} ms with 1,000 Services, over {MAX_CPU_RATIO} times \
                 the {few:.1} ms with 100"
        );
    }
    Ok(())
}

fn row(name: &str, services: u16) -> String {
    format!("{services} Services: {name}")
}

pub async fn run(args: &Args) -> Result<()> {
    // Each node has three sockets.
    let (_, files) = getrlimit(Resource::RLIMIT_NOFILE)?;
    setrlimit(Resource::RLIMIT_NOFILE, files, files)?;
    let mut binaries = BTreeMap::from([("quorate", process::binary()?)]);
    binaries.extend(args.versus.binary()?.map(|other| ("versus", other)));
    let mut versions = BTreeMap::new();
    for (system, binary) in &binaries {
        versions.insert(*system, version(binary).await?);
    }
    let figures = Comparison::new("quorate", versions);
    let (nodes, pods) = (usize::from(args.nodes), usize::from(args.pods_per_node));
    let heading = format!("Nodes: {nodes}; pods per node: {pods}");
    let report =
        Report { heading, sizes: vec![("nodes", nodes), ("pods_per_node", pods)], figures };
    let work = async |report: &mut Report<&'static str>| -> Result<()> {
        for (round, system) in report.figures.schedule(args.rounds.get()) {
            for &services in &args.services {
                eprintln!("round {round} of {}: {system}, {services} Services", args.rounds);
                let mut record = |name: &str, unit: &'static str, value: f64| {
                    report.figures.add(system, &row(name, services), unit, value);
                };
                Box::pin(run_one(&binaries[system], services, args, &mut record)).await?;
            }
        }
        // The requirements apply to at most 500 nodes with one pod each.
        if nodes <= 500 && pods == 1 { check(&report.figures) } else { Ok(()) }
    };
    driver::run("fleet", args.json.file.as_deref(), report, work).await
}

async fn run_one(binary: &Path, services: u16, args: &Args, record: &mut Record<'_>) -> Result<()> {
    let mut testbed = Box::pin(Testbed::start(binary)).await?;
    let work = async {
        testbed.populate(args.nodes.into(), services.into(), args.pods_per_node.into()).await?;
        tokio::time::sleep(SETTLE).await;
        Box::pin(steady_state(&testbed, record)).await?;
        Box::pin(failover(&testbed, record)).await
    };
    let Err(error) = Box::pin(work).await else { return Ok(()) };
    bail!("{error:#}\n{}", testbed.plane.logs().await)
}

async fn steady_state(testbed: &Testbed, record: &mut Record<'_>) -> Result<()> {
    let (term, index) = (testbed.term(), testbed.plane.leader().await?);
    let masters = testbed.plane.masters();
    let [leader, follower] =
        [index, (index + 1) % masters.len()].map(|at| Processes(masters[at].pids.clone()));

    let (start, before) = (Instant::now(), (leader.cpu_seconds()?, follower.cpu_seconds()?));
    tokio::time::sleep(IDLE).await;
    let seconds = start.elapsed().as_secs_f64();
    let idle = (leader.cpu_seconds()? - before.0) / seconds;
    record("leader's idle CPU", "%", idle * 100.0);
    record("follower's idle CPU", "%", (follower.cpu_seconds()? - before.1) / seconds * 100.0);
    let idle_mb = (leader.anonymous_mb()?, follower.anonymous_mb()?);

    let (start, before, mut changes) = (Instant::now(), leader.cpu_seconds()?, 0_usize);
    while start.elapsed() < SINGLE_CHANGES {
        // Each phase has versions of its own, so that no patch leaves a slice unchanged.
        change(testbed, index, 1, 2 + changes % 2).await?;
        changes += 1;
    }
    // Heartbeats cost the same with any number of Services, and would pull the ratio towards 1.
    let cpu = leader.cpu_seconds()? - before - idle * start.elapsed().as_secs_f64();
    let mut times = Vec::new();
    for version in 4..13 {
        tokio::time::sleep(QUIET).await;
        times.push(change(testbed, index, 1, version).await?);
    }
    tokio::time::sleep(QUIET).await;
    let burst = change(testbed, index, BURST, 1).await?;
    ensure!(testbed.term() == term, "the leader changed while it was being measured");
    record(LEADER_MEMORY, "MB", leader.anonymous_mb()?.max(idle_mb.0));
    record("follower's anonymous memory", "MB", follower.anonymous_mb()?.max(idle_mb.1));
    record("leader's resident memory", "MB", leader.resident_mb()?);
    record(CHANGE_CPU, "ms", cpu * 1e3 / changes as f64);
    record("one change on all nodes, median", "ms", percentile(&times, 0.5));
    record(&format!("{BURST} changes on all nodes"), "ms", burst);
    Ok(())
}

/// Changes an endpoint of `count` EndpointSlices in turn. Returns the milliseconds until every node
/// has them all.
async fn change(testbed: &Testbed, master: usize, count: usize, version: usize) -> Result<f64> {
    let patch = json!({"endpoints": objects::endpoints(version)});
    let (start, mut changed) = (Instant::now(), Vec::new());
    for number in 0..count {
        let path = format!("{}/{}", objects::SLICES, objects::service_name(number));
        changed.push(testbed.plane.masters()[master].api.patch(&path, &patch).await?);
    }
    testbed.until_received(&changed).await?;
    Ok(start.elapsed().as_secs_f64() * 1e3)
}

async fn failover(testbed: &Testbed, record: &mut Record<'_>) -> Result<()> {
    let (term, killed) = (testbed.term(), testbed.plane.leader().await?);
    let masters = testbed.plane.masters();
    let failures = |master: usize| testbed.failures[master].lock().count;
    let (before, start) = (failures(killed), Instant::now());
    kill(Pid::from_raw(masters[killed].pids[0]), Signal::SIGKILL)?;
    testbed.until_all("are in sync with a new leader", |node| node.term > term).await?;
    record("leader killed to all nodes in sync", "ms", start.elapsed().as_secs_f64() * 1e3);

    let leader = testbed.plane.leader().await?;
    let memory = Processes(masters[leader].pids.clone()).anonymous_mb()?;
    record("new leader's anonymous memory", "MB", memory);
    change(testbed, leader, 1, 0).await?;
    testbed.verify(leader).await?;
    let others: usize = (0..masters.len()).filter(|master| *master != killed).map(failures).sum();
    record("sessions ended, except by the kill", "sessions", (before + others) as f64);
    let elections = testbed.leader_changes().saturating_sub(1);
    record("elections, except after the kill", "elections", elections as f64);
    Ok(())
}

#[cfg(test)]
#[path = "fleet_test.rs"]
mod tests;
