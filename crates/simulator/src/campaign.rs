//! A campaign: many seeds, each in a process of its own, and the shrinking of the first that fails.

use std::os::unix::process::ExitStatusExt as _;
use std::process::{Command, Stdio};

use anyhow::{Context as _, Result, ensure};
use clap::Args;
use nix::sched::{CpuSet, sched_getaffinity, sched_setaffinity};
use nix::sys::prctl::set_pdeathsig;
use nix::sys::signal::Signal;
use nix::unistd::{Pid, getppid};
use parking_lot::Mutex;

use crate::plan::Plan;
use crate::report::{Report, Violation};
use crate::scratch::Scratch;
use crate::{Common, DEFAULT_TIMEOUT_SECONDS};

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
    /// Skip the seeds that plan fewer faults than this
    #[arg(long, value_name = "COUNT", default_value_t = 0)]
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
    let has_enough_faults = move |seed: &u64| Plan::new(*seed).faults().count() >= min_faults;
    let progress = Mutex::new(Progress {
        seeds: Box::new((first..u64::MAX).filter(has_enough_faults).take(count)),
        runs: 0,
        faults: 0,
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
    let Progress { runs, faults, simulated_seconds, failures, .. } = progress.into_inner();
    ensure!(runs > 0, "no seed ran; lower --from or --min-faults, or raise --seconds");
    let seconds = uptime()? - start;
    println!(
        "{runs} seeds, {faults} faults, {} failed; {simulated_seconds:.0} simulated s in \
         {seconds:.0} s, with {jobs} jobs",
        failures.len()
    );
    let passed = failures.is_empty();
    // A timeout depends on the real machine, so no command would repeat it.
    if let Some(failure) = failures.into_iter().find(|failure| !failure.has_timed_out()) {
        explain(failure, args.shrink_runs, &common)?;
    }
    Ok(passed)
}

fn work(args: &CampaignArgs, common: &Common, progress: &Mutex<Progress>, end: f64) -> Result<()> {
    while uptime()? < end {
        let next = {
            let mut progress = progress.lock();
            let go_on = args.keep_going || progress.failures.is_empty();
            progress.seeds.next().filter(|_| go_on)
        };
        let Some(seed) = next else { break };
        let report = match args.twice {
            true => run_twice(seed, common)?,
            false => run_child(arguments(seed, None, common), seed, common)?,
        };
        let (faults, verdict) = (report.faults.len(), report.verdict());
        println!("seed {seed}: {faults} faults, trace {}, {verdict}", report.trace_hash);
        for detail in report.violations.iter().filter_map(|violation| violation.details.first()) {
            println!("    {detail:.400}");
        }
        let mut progress = progress.lock();
        progress.runs += 1;
        progress.faults += faults;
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
        let mut arguments = arguments(seed, None, common);
        arguments.push(format!("--trace={}", trace.path().display()));
        Ok((run_child(arguments, seed, common)?, std::fs::read_to_string(&trace)?))
    };
    let ((mut report, first), (repeated, second)) = (run()?, run()?);
    if report.has_timed_out() || repeated.has_timed_out() {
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

/// Shrinks a failure, and prints its timeline and the command that repeats it.
fn explain(mut failure: Report, max_runs: usize, common: &Common) -> Result<()> {
    let seed = failure.seed;
    println!("shrinking seed {seed}");
    pin_to_cpu(0)?;
    let invariant = failure.violations.first().map(|it| it.invariant.clone());
    let mut faults: Vec<usize> = Plan::new(seed).faults().map(|fault| fault.number).collect();
    let all = faults.len();
    // Leaves out ever smaller runs of faults, from the end, as long as the same invariant is violated.
    let (mut size, mut runs) = (faults.len(), 0);
    while size > 0 {
        let mut end = faults.len();
        while end > 0 && runs < max_runs {
            let start = end.saturating_sub(size);
            let fewer = [&faults[..start], &faults[end..]].concat();
            let report = run_child(arguments(seed, Some(&fewer), common), seed, common)?;
            if report.violations.iter().any(|it| Some(&it.invariant) == invariant.as_ref()) {
                (faults, failure) = (fewer, report);
            }
            (end, runs) = (start, runs + 1);
        }
        size /= 2;
    }
    failure.print();
    let program = std::env::current_exe()?;
    let only = (faults.len() < all).then_some(&faults[..]);
    let arguments = arguments(seed, only, common).join(" ");
    println!("To repeat it: {} {arguments}", program.display());
    Ok(())
}

fn arguments(seed: u64, only: Option<&[usize]>, common: &Common) -> Vec<String> {
    let mut arguments = vec!["run".to_owned(), seed.to_string()];
    arguments.extend(common.defect.iter().map(|defect| format!("--defect={defect}")));
    if common.timeout != DEFAULT_TIMEOUT_SECONDS {
        arguments.push(format!("--timeout={}", common.timeout));
    }
    if let Some(only) = only {
        let numbers: Vec<String> = only.iter().map(usize::to_string).collect();
        arguments.push("--only".to_owned());
        arguments.extend((!only.is_empty()).then(|| numbers.join(",")));
    }
    arguments
}

fn run_child(arguments: Vec<String>, seed: u64, common: &Common) -> Result<Report> {
    let output = Command::new(std::env::current_exe()?)
        .args(arguments)
        .arg(format!("--campaign-pid={}", std::process::id()))
        .args(["--json", "--scratch"])
        .arg(&common.scratch)
        .stdin(Stdio::null())
        .output()
        .context("failed to start a run")?;
    Ok(serde_json::from_slice(&output.stdout).unwrap_or_else(|_| {
        if output.status.signal() == Some(Signal::SIGALRM as i32) {
            return Report::timed_out(seed, common.timeout);
        }
        let errors = String::from_utf8_lossy(&output.stderr);
        Report::incomplete(seed, format!("{}: {}", output.status, errors.trim()))
    }))
}

/// Has this run killed when the thread that started it ends. That thread waits for the run, so it ends
/// earlier only if the campaign dies.
pub fn die_with(campaign_pid: i32) -> Result<()> {
    set_pdeathsig(Signal::SIGKILL)?;
    ensure!(getppid().as_raw() == campaign_pid, "the campaign has ended");
    Ok(())
}

/// Real seconds. The standard library's clocks stand still in this program, outside a simulation.
fn uptime() -> Result<f64> {
    let text = std::fs::read_to_string("/proc/uptime").context("failed to read /proc/uptime")?;
    Ok(text.split_whitespace().next().unwrap_or_default().parse()?)
}
