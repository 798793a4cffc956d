//! Control-plane benchmark (`make bench NAME=control-plane`): compares three Quorate masters with three
//! Kubernetes control-plane machines and three Nomad servers. They run in turn on loopback, with
//! mTLS and the same HTTP client. It measures pod throughput, CPU time, memory and failover time.

mod callgrind;
mod failover;
pub mod http;
mod idle;
pub mod interface;
mod kubernetes;
pub mod load;
mod msgpack;
mod nomad;
pub mod poll;
pub mod quorate;
pub mod rest;

use std::collections::BTreeMap;
use std::fmt;
use std::num::NonZero;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use quorate_testkit::process;
use quorate_tools::comparison::{Comparison, Report};
use quorate_tools::driver::{self, JsonOption, VersusOption};
use quorate_tools::hardware::{Hardware, HardwareOption};
use quorate_tools::processes::{Processes, version};

use interface::{ControlPlane, NODE_PODS};
use kubernetes::Kubernetes;
use nomad::Nomad;
use quorate::Quorate;

/// Pause before memory is read, in which background work of the previous phase ends.
const SETTLE: Duration = Duration::from_secs(3);

/// The system under test.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
enum System {
    Kubernetes,
    Nomad,
    /// The other Quorate binary.
    #[value(skip)]
    Versus,
    Quorate,
}

impl fmt::Display for System {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Kubernetes => "kubernetes",
            Self::Nomad => "nomad",
            Self::Versus => "versus",
            Self::Quorate => "quorate",
        })
    }
}

#[derive(Debug, clap::Args)]
pub struct Args {
    /// Systems to measure
    #[arg(
        long,
        value_name = "SYSTEMS",
        value_delimiter = ',',
        default_value = "kubernetes,nomad,quorate"
    )]
    only: Vec<System>,
    #[command(flatten)]
    versus: VersusOption,
    /// Number of simulated nodes
    #[arg(long, default_value = "1000")]
    nodes: NonZero<usize>,
    /// Number of pods
    #[arg(long, default_value = "5000")]
    pods: NonZero<usize>,
    /// Number of concurrent clients, spread over the three masters
    #[arg(long, default_value = "64")]
    clients: NonZero<usize>,
    /// Number of rounds; each starts every system afresh
    #[arg(long, default_value = "1")]
    rounds: NonZero<usize>,
    /// Also watch the masters for this long once the pods are there; 0 skips that
    #[arg(long, default_value = "0")]
    idle_seconds: u64,
    /// Only count the instructions of Quorate's masters per pod, and write callgrind's profiles here
    #[arg(long, value_name = "DIR", conflicts_with_all = ["sync_ms", "idle_seconds"])]
    callgrind: Option<PathBuf>,
    #[command(flatten)]
    hardware: HardwareOption,
    #[command(flatten)]
    json: JsonOption,
}

impl Args {
    /// The Quorate binary behind a column.
    fn binary(&self, system: System) -> Result<PathBuf> {
        match self.versus.binary()? {
            Some(other) if system == System::Versus => Ok(other),
            _ => process::binary(),
        }
    }
}

pub async fn run(args: &Args) -> Result<()> {
    let (nodes, pods) = (args.nodes.get(), args.pods.get());
    // The failover test creates pods too.
    let capacity = nodes.saturating_mul(NODE_PODS - 30);
    ensure!(pods <= capacity, "--pods {pods}: {nodes} nodes take at most {capacity} pods");
    let is_supported = args.hardware.sync_ms.is_none() || !args.only.contains(&System::Nomad);
    ensure!(is_supported, "--sync-ms does not cover Nomad; add --only kubernetes,quorate");
    let is_countable = args.callgrind.is_none() || args.only == [System::Quorate];
    ensure!(is_countable, "--callgrind covers only Quorate; add --only quorate");
    let mut versions = BTreeMap::new();
    for system in args.only.iter().copied().chain(args.versus.binary()?.map(|_| System::Versus)) {
        let version = match system {
            System::Kubernetes => kubernetes::versions().await?,
            System::Nomad => version(&nomad::program()?).await?,
            System::Versus | System::Quorate => version(&args.binary(system)?).await?,
        };
        versions.insert(system, version);
    }
    let figures = Comparison::new(System::Quorate, versions);
    let clients = args.clients.get();
    let heading = format!("{pods} pods, {nodes} nodes, {clients} clients");
    let sizes = vec![("nodes", nodes), ("pods", pods), ("clients", clients)];
    let report = Report { heading, sizes, figures };
    let work = async |report: &mut Report<_>| Box::pin(run_rounds(args, &mut report.figures)).await;
    driver::run("control-plane", args.json.file.as_deref(), report, work).await
}

async fn run_rounds(args: &Args, results: &mut Comparison<System>) -> Result<()> {
    for (round, system) in results.schedule(args.rounds.get()) {
        eprintln!("round {round} of {}: {system}", args.rounds);
        let mut record = |name: &str, unit, value| results.add(system, name, unit, value);
        if let Some(dir) = &args.callgrind {
            let (binary, dir) = (args.binary(system)?, dir.join(system.to_string()));
            Box::pin(callgrind::measure(&binary, &dir, args, &mut record)).await?;
            continue;
        }
        let mut hardware = Hardware::new(args.hardware);
        let outcome = match system {
            System::Kubernetes => {
                run_one(Kubernetes::start(&mut hardware).await?, hardware, args, &mut record).await
            }
            System::Nomad => run_one(Nomad::start().await?, hardware, args, &mut record).await,
            System::Versus | System::Quorate => {
                let plane = Quorate::start(&args.binary(system)?, &mut hardware).await?;
                run_one(plane, hardware, args, &mut record).await
            }
        };
        outcome.with_context(|| format!("failed to measure {system}"))?;
    }
    Ok(())
}

/// Takes the name, unit and value of a measurement.
pub type Record<'a> = dyn FnMut(&str, &'static str, f64) + 'a;

/// One system in one round.
async fn run_one(
    mut plane: impl ControlPlane,
    hardware: Hardware,
    args: &Args,
    record: &mut Record<'_>,
) -> Result<()> {
    match measure(&mut plane, &hardware, args, record).await {
        Ok(()) => Ok(()),
        Err(error) => bail!("{error:#}\n{}", plane.logs().await),
    }
}

async fn measure<P: ControlPlane>(
    plane: &mut P,
    hardware: &Hardware,
    args: &Args,
    record: &mut Record<'_>,
) -> Result<()> {
    plane.wait_ready().await?;
    let masters = Processes(plane.masters().iter().flat_map(|m| m.pids.clone()).collect());
    record_memory(&masters, "idle", record).await?;
    plane.add_nodes(args.nodes.get()).await?;
    load::warm_up(plane, load::RETRY_TIMEOUT).await?;
    record_memory(&masters, "with nodes", record).await?;

    let pods = args.pods.get();
    // Real agents have CPUs of their own. With only one process's share, thousands of them fall behind
    // the clients until their connections time out.
    plane.renice_nodes(-10)?;
    // A profiler can be attached when this line appears.
    eprintln!("  creating pods; masters' process ids: {:?}", masters.0);
    let (start, cpu_before) = (Instant::now(), masters.cpu_seconds()?);
    let rate = || pods as f64 / start.elapsed().as_secs_f64();
    load::create_pods(plane, pods, args.clients.get()).await?;
    record("pods created", "/s", rate());
    for stage in P::STAGES {
        load::wait_for_pods(plane, *stage, start).await?;
        record(&format!("pods created and {stage}"), "/s", rate());
        let cpu = (masters.cpu_seconds()? - cpu_before) * 1e3 / pods as f64;
        record(&format!("CPU time per pod until {stage}, three masters"), "ms", cpu);
    }
    plane.renice_nodes(0)?;
    record_memory(&masters, "with nodes and pods", record).await?;
    load::verify(plane, pods).await?;

    if args.idle_seconds > 0 {
        idle::measure(&masters, hardware, Duration::from_secs(args.idle_seconds), record).await?;
    }
    record("one pod created and bound, median", "ms", load::one_at_a_time(plane).await?);

    let gaps = failover::measure(plane).await?;
    record("leader killed to next write", "ms", gaps.write.as_secs_f64() * 1e3);
    record("leader killed to next bound pod", "ms", gaps.bound.as_secs_f64() * 1e3);
    Ok(())
}

async fn record_memory(masters: &Processes, state: &str, record: &mut Record<'_>) -> Result<()> {
    tokio::time::sleep(SETTLE).await;
    record(&format!("resident memory {state}, three masters"), "MB", masters.resident_mb()?);
    record(&format!("anonymous memory {state}, three masters"), "MB", masters.anonymous_mb()?);
    Ok(())
}
