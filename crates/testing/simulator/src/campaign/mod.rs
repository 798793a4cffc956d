//! A campaign: many seeds, each in a process of its own, and the shrinking of the first that fails.

pub mod child;
mod shrink;
mod tally;

use anyhow::{Context as _, Result, ensure};
use clap::Args;
use nix::sched::{CpuSet, sched_getaffinity, sched_setaffinity};
use nix::unistd::Pid;
use parking_lot::Mutex;
use quorate_chaos::damage::Damage;
use quorate_chaos::invariants::FAULTS_NAMED;

use crate::Common;
use crate::report::{Report, Violation};
use crate::scratch::Scratch;

/// Random seeds are below this, so that they are easy to read.
const MAX_RANDOM_SEED: u64 = 1_000_000_000;
/// About one seed in five plans this many, but hardly any plans 250.
const MAX_MIN_FAULTS: i64 = 200;

#[derive(Args, Debug)]
pub struct CampaignArgs {
    /// Start no seed after this many real seconds
    #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u32).range(1..))]
    seconds: u32,
    /// The first seed; the others follow it [default: a random one]
    #[arg(long, value_name = "SEED")]
    from: Option<u64>,
    /// Run at most this many seeds; skipped ones do not count
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    count: Option<u64>,
    /// Start no seed after this many disk damages, and fail if there were fewer
    #[arg(long, value_name = "COUNT")]
    damages: Option<usize>,
    /// Start no seed after this many injected faults, and fail if there were fewer
    #[arg(long, value_name = "COUNT")]
    #[arg(conflicts_with = "damages")]
    faults: Option<usize>,
    /// Skip the seeds that plan fewer faults than this
    #[arg(long, value_name = "COUNT", default_value_t = 0, conflicts_with = "damage_only")]
    #[arg(value_parser = clap::value_parser!(u8).range(..=MAX_MIN_FAULTS))]
    min_faults: u8,
    /// Run each seed twice, and fail if the traces differ
    #[arg(long)]
    twice: bool,
    /// Go on after a failure
    #[arg(long)]
    keep_going: bool,
    /// The most runs that are spent on shrinking the first failure
    #[arg(long, value_name = "COUNT", default_value_t = 40)]
    shrink_runs: usize,
    /// Runs at a time [default: one per core]
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..))]
    jobs: Option<u16>,
    #[command(flatten)]
    common: Common,
}

struct Progress {
    /// The seeds that are still to run.
    seeds: Box<dyn Iterator<Item = u64> + Send>,
    runs: usize,
    faults: usize,
    /// The lasting faults of the runs that named all of theirs.
    named: usize,
    swaps: usize,
    damages: Vec<Damage>,
    simulated_seconds: f64,
    failures: Vec<Report>,
}

/// Returns whether all seeds passed.
pub fn run(args: &CampaignArgs) -> Result<bool> {
    args.common.inject_defect()?;
    // Also removes the files of runs that were killed.
    let scratch = Scratch::create(&args.common.scratch)?;
    let common = Common { scratch: scratch.path().to_owned(), ..args.common.clone() };
    let first = args.from.unwrap_or_else(|| rand::random_range(0..MAX_RANDOM_SEED));
    let min_faults = usize::from(args.min_faults);
    let count = args.count.and_then(|count| usize::try_from(count).ok()).unwrap_or(usize::MAX);
    let planner = common.clone();
    let has_enough_faults =
        move |seed: &u64| planner.plan(*seed).fault_numbers().count() >= min_faults;
    let progress = Mutex::new(Progress {
        seeds: Box::new((first..u64::MAX).filter(has_enough_faults).take(count)),
        runs: 0,
        faults: 0,
        named: 0,
        swaps: 0,
        damages: Vec::new(),
        simulated_seconds: 0.0,
        failures: Vec::new(),
    });
    let start = uptime()?;
    let jobs = args.jobs.map_or_else(quorate_host::parallelism, usize::from);
    std::thread::scope(|scope| {
        let (common, progress) = (&common, &progress);
        let work = move |job| {
            pin_to_cpu(job)?;
            work(args, common, progress, start + f64::from(args.seconds))
        };
        let workers: Vec<_> = (0..jobs).map(|job| scope.spawn(move || work(job))).collect();
        workers.into_iter().filter_map(|worker| worker.join().ok()).collect::<Result<()>>()
    })?;
    let Progress { runs, faults, named, swaps, damages, simulated_seconds, failures, .. } =
        progress.into_inner();
    ensure!(runs > 0, "no seed ran; lower --from or --min-faults, or raise --seconds");
    let seconds = uptime()? - start;
    println!(
        "{runs} seeds, {faults} faults, {} failed; {simulated_seconds:.0} simulated s in \
         {seconds:.0} s, with {jobs} jobs",
        failures.len()
    );
    if args.common.zones {
        println!("{swaps} swaps were seen");
    } else if !args.common.damage_only {
        println!("{named} lasting faults were named in time");
    }
    if !damages.is_empty() {
        tally::print(&damages);
    }
    let passed = failures.is_empty();
    let targets = [("damages", damages.len(), args.damages), ("faults", faults, args.faults)];
    for (what, done, wanted) in targets {
        let wanted = wanted.unwrap_or(0);
        ensure!(
            !passed || done >= wanted,
            "only {done} of {wanted} {what}; raise --seconds or --count"
        );
    }
    // A timeout depends on the real machine, so no command would repeat it.
    if let Some(failure) = failures.into_iter().find(|failure| !failure.has_timed_out()) {
        pin_to_cpu(0)?;
        shrink::explain(failure, args.shrink_runs, &common)?;
    }
    Ok(passed)
}

fn work(args: &CampaignArgs, common: &Common, progress: &Mutex<Progress>, end: f64) -> Result<()> {
    while uptime()? < end {
        let next = {
            let mut progress = progress.lock();
            let go_on = args.keep_going || progress.failures.is_empty();
            let is_done = args.damages.is_some_and(|count| progress.damages.len() >= count)
                || args.faults.is_some_and(|count| progress.faults >= count);
            progress.seeds.next().filter(|_| go_on && !is_done)
        };
        let Some(seed) = next else { break };
        let report = match args.twice {
            true => run_twice(seed, common)?,
            false => child::run(child::arguments(seed, None, common), seed, common)?,
        };
        let (faults, verdict) = (report.faults.len(), report.verdict());
        println!("seed {seed}: {faults} faults, trace {}, {verdict}", report.trace_hash);
        for detail in report.violations.iter().filter_map(|violation| violation.details.first()) {
            println!("    {detail:.400}");
        }
        let mut progress = progress.lock();
        progress.runs += 1;
        progress.faults += faults;
        progress.swaps += report.swaps;
        let named = report.held.iter().find(|(invariant, _)| invariant == FAULTS_NAMED);
        progress.named += named.map_or(0, |(_, count)| *count);
        progress.damages.extend_from_slice(&report.damages);
        progress.simulated_seconds += report.simulated_seconds;
        if !report.violations.is_empty() {
            progress.failures.push(report);
        }
    }
    Ok(())
}

/// The first run's report, with a violation if the second one differs.
fn run_twice(seed: u64, common: &Common) -> Result<Report> {
    let run = || -> Result<(Report, String)> {
        let trace = tempfile::NamedTempFile::new_in(&common.scratch)?;
        let mut arguments = child::arguments(seed, None, common);
        arguments.push(format!("--trace={}", trace.path().display()));
        Ok((child::run(arguments, seed, common)?, std::fs::read_to_string(&trace)?))
    };
    let ((mut report, first), (repeated, second)) = (run()?, run()?);
    // Which files exist, and their bytes, depend on RocksDB's threads, which are not simulated.
    if report.has_timed_out() || repeated.has_timed_out() || repeated.damages != report.damages {
        return Ok(if report.violations.is_empty() { repeated } else { report });
    }
    if repeated.trace_hash != report.trace_hash {
        let differences = first.lines().zip(second.lines()).filter(|(one, other)| one != other);
        let details = differences.take(1).map(|(one, other)| format!("{one:.200} or {other:.200}"));
        let invariant = "a seed repeats its run".to_owned();
        report.violations.push(Violation { invariant, details: details.collect() });
    }
    Ok(report)
}

/// Keeps this thread and its children on one CPU. A run's threads take turns, which is slow across CPUs.
fn pin_to_cpu(job: usize) -> Result<()> {
    let this_thread = Pid::from_raw(0);
    let allowed = sched_getaffinity(this_thread)?;
    let cpus = (0..CpuSet::count()).filter(|cpu| allowed.is_set(*cpu) == Ok(true));
    let mut one = CpuSet::new();
    one.set(cpus.cycle().nth(job).context("no CPU is available")?)?;
    Ok(sched_setaffinity(this_thread, &one)?)
}

/// Real seconds. The standard library's clocks stand still in this program, outside a simulation.
fn uptime() -> Result<f64> {
    let text = std::fs::read_to_string("/proc/uptime").context("failed to read /proc/uptime")?;
    Ok(text.split_whitespace().next().unwrap_or_default().parse()?)
}
