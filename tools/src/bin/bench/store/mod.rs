//! Storage benchmark (`make bench NAME=store`): compares three members of etcd 3.5 with three Quorate masters,
//! and optionally with those of another build. They run in turn on the same disk, with the same
//! client, over the etcd v3 API with mTLS. Prints the medians of all rounds and their ratios, and
//! writes them as JSON and as a chart.

mod callgrind;
mod chart;
mod client;
mod compaction;
mod large;
mod leases;
mod raw_client;
mod report;
mod servers;
mod watchers;
mod workload;

use std::collections::BTreeMap;
use std::num::NonZero;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use quorate_test_programs::pinned;
use quorate_testkit::process;
use quorate_tools::driver::{self, VersusOption};
use quorate_tools::hardware::{Hardware, HardwareOption};
use quorate_tools::processes::version;

use report::{MachineBaseline, Report};
use servers::{Servers, System};
use watchers::{CONNECTIONS, Watchers};
use workload::Workload;

/// Clients that write beside watchers who are not concerned, or beside compactions.
const WRITERS: usize = 64;

#[derive(Debug, clap::Args)]
pub struct Args {
    /// Number of rounds; each starts every system afresh
    #[arg(long, default_value = "3")]
    rounds: NonZero<usize>,
    /// Duration of each load, in seconds
    #[arg(long, default_value_t = 3.0)]
    seconds: f64,
    /// Workloads to run
    #[arg(
        long,
        value_enum,
        value_delimiter = ',',
        default_value = "puts,linearizable,serializable"
    )]
    loads: Vec<Workload>,
    /// Numbers of concurrent clients
    #[arg(long, value_delimiter = ',', default_value = "1,64,512")]
    clients: Vec<NonZero<usize>>,
    /// Number of watchers on one key, spread over the servers
    #[arg(long, default_value_t = 1_000)]
    watchers: usize,
    /// Number of watchers on one key, all on one server; 0 skips this test
    #[arg(long, default_value_t = 10_000)]
    watchers_on_one: usize,
    /// Number of idle watchers, each on its own key, while 64 clients write other keys; 0 skips
    /// this test
    #[arg(long, default_value_t = 10_000)]
    watchers_of_others: usize,
    /// Skip the test of puts during a compaction
    #[arg(long)]
    no_compaction: bool,
    /// Number of keys for the large-store test; 0 skips this test
    #[arg(long, default_value_t = 50_000)]
    keys: usize,
    #[command(flatten)]
    hardware: HardwareOption,
    /// Run only the loads and the test of --watchers; implied by --sync-ms
    #[arg(long)]
    quick: bool,
    /// Measure only this system, apart from that of --versus
    #[arg(long, value_enum)]
    only: Option<System>,
    #[command(flatten)]
    versus: VersusOption,
    /// Only count the instructions of Quorate's masters per operation of one client, and write callgrind's profiles here
    #[arg(long, value_name = "DIR", conflicts_with_all = [
        "sync_ms", "seconds", "clients", "watchers", "watchers_on_one", "watchers_of_others", "keys",
    ])]
    callgrind: Option<PathBuf>,
    /// Directory for bench.json and bench.svg
    #[arg(long, default_value = "target/bench")]
    out: PathBuf,
}

pub async fn run(args: &Args) -> Result<()> {
    let is_countable = args.callgrind.is_none() || args.only == Some(System::Quorate);
    ensure!(is_countable, "--callgrind covers only Quorate; add --only quorate");
    let mut programs = BTreeMap::new();
    if args.only != Some(System::Quorate) {
        programs.insert(System::Etcd, pinned::recent_etcd()?);
    }
    if args.only != Some(System::Etcd) {
        programs.insert(System::Quorate, process::binary()?);
    }
    if let Some(path) = args.versus.binary()? {
        programs.insert(System::Versus, path);
    }
    let mut versions = BTreeMap::new();
    for (kind, program) in &programs {
        versions.insert(*kind, version(program).await?);
    }
    let report = Report::new(MachineBaseline::measure(&args.out).await?, versions);
    let work = async |report: &mut Report| Box::pin(run_rounds(args, &programs, report)).await;
    let file = args.out.join("bench.json");
    driver::run("store", Some(file.as_path()), report, work).await
}

async fn run_rounds(
    args: &Args,
    programs: &BTreeMap<System, PathBuf>,
    report: &mut Report,
) -> Result<()> {
    for (round, kind) in report.schedule(args.rounds.get()) {
        eprintln!("round {round} of {}: {kind}", args.rounds);
        let program = &programs[&kind];
        let outcome = match args.callgrind.as_ref().map(|dir| dir.join(kind.to_string())) {
            Some(dir) => callgrind::measure(kind, program, &args.loads, &dir, report).await,
            None => measure(kind, program, args, report).await,
        };
        outcome.with_context(|| format!("failed to measure {kind}"))?;
    }
    Ok(())
}

/// One system in one round.
async fn measure(kind: System, program: &Path, args: &Args, report: &mut Report) -> Result<()> {
    let hardware = Hardware::new(args.hardware);
    let mut servers = match kind {
        System::Etcd => Servers::start_etcd(hardware).await?,
        System::Versus | System::Quorate => Servers::start_quorate(kind, program, hardware).await?,
    };
    let processes = servers.processes()?;
    let resident = || processes.resident_mb();
    report.add(kind, "memory at rest, three servers", "MB", resident()?);
    let time = Duration::from_secs_f64(args.seconds);
    for workload in args.loads.iter().copied() {
        for clients in &args.clients {
            let load = servers.load(workload, clients.get(), time).await?;
            report.load(kind, &format!("{workload}, {clients} clients"), &load);
        }
    }
    let all = servers.leader_first().await?;
    if args.watchers > 0 {
        // What the put itself takes of the delay.
        let few = watchers::watch(&all, all.len(), all.len(), resident).await?;
        report.watch(kind, "one watcher at each server", &few.delays);
        for (streams, how) in [(CONNECTIONS, ""), (args.watchers, ", a stream each")] {
            let watched = watchers::watch(&all, args.watchers, streams, resident).await?;
            let name = format!("{} watchers of one key{how}", args.watchers);
            report.watch(kind, &name, &watched.delays);
        }
    }
    report.add(kind, "memory after that, three servers", "MB", resident()?);
    report.add(kind, "the same without pages of files", "MB", processes.anonymous_mb()?);
    if args.quick || args.hardware.sync_ms.is_some() {
        return servers.stop();
    }
    if args.watchers_on_one > 0 {
        let watched =
            watchers::watch(&all[..1], args.watchers_on_one, CONNECTIONS, resident).await?;
        let name = format!("{} watchers of one key at one server", args.watchers_on_one);
        report.watch(kind, &name, &watched.delays);
        report.add(kind, &format!("{name}: more memory"), "MB", watched.more_mb);
    }
    if args.watchers_of_others > 0 {
        let open = Watchers::of_own_keys(&servers.all, args.watchers_of_others).await?;
        let load = servers.load(Workload::Put, WRITERS, time).await?;
        let name = format!("beside {} watchers of other keys", args.watchers_of_others);
        report.load(kind, &format!("{name}: puts, {WRITERS} clients"), &load);
        open.close().await;
    }
    leases::measure(&servers, report).await?;
    if !args.no_compaction {
        compaction::measure(&servers, time, report).await?;
    }
    if args.keys > 0 {
        large::measure(&mut servers, args.keys, time, report).await?;
    }
    servers.stop()
}
