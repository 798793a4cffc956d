// Included for rustdoc only, so that editing it triggers no rebuild.
#![cfg_attr(doc, doc = include_str!("../OVERVIEW.md"))]
#![cfg_attr(not(doc), doc = "See OVERVIEW.md.")]

mod campaign;
mod cluster;
mod plan;
mod ranges;
mod report;
mod run;
mod scratch;
mod world;

use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context as _, Result, anyhow};
use clap::{Args, Parser};
use rand::SeedableRng as _;

use plan::Plan;
use scratch::Scratch;

/// Unoptimized futures are large.
const STACK_BYTES: usize = 64 << 20;
const DEFAULT_TIMEOUT_SECONDS: u32 = 300;

/// Runs whole clusters on a simulated network, disk and clock, deterministically from a seed.
#[derive(Parser)]
#[command(name = "quorate-simulator", max_term_width = 100)]
enum Command {
    /// Run one seed, and print its timeline
    Run(RunArgs),
    /// Run many seeds on all cores, and shrink the first that fails
    Campaign(campaign::CampaignArgs),
}

/// The options that a campaign passes on to its runs.
#[derive(Args, Clone, Debug)]
struct Common {
    /// Break the masters on purpose: skip-sync, early-acknowledgement, ignore-fence or trust-log; with
    /// --zones also keep-vote, own-links or remove-unheard
    #[arg(long)]
    defect: Option<String>,
    /// Inject many disk damages, and no other faults
    #[arg(long)]
    damage_only: bool,
    /// Give the cluster three zones, standbys and leader priorities
    #[arg(long, conflicts_with = "damage_only")]
    zones: bool,
    /// Directory for the machines' files; should be in memory, with 1 GiB free
    #[arg(long, value_name = "DIR", default_value = "/dev/shm")]
    scratch: PathBuf,
    /// Real seconds after which a run is killed by SIGALRM
    #[arg(long, value_name = "SECONDS", default_value_t = DEFAULT_TIMEOUT_SECONDS)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..))]
    timeout: u32,
}

impl Common {
    fn plan(&self, seed: u64) -> Plan {
        if self.damage_only {
            Plan::damage_only(seed)
        } else if self.zones {
            Plan::with_zones(seed)
        } else {
            Plan::new(seed)
        }
    }

    fn inject_defect(&self) -> Result<()> {
        let Some(defect) = &self.defect else { return Ok(()) };
        quorate_master::inject_defect(defect)
            .map_err(|error| anyhow!("--defect: {error}, not {defect:?}"))
    }
}

#[derive(Args, Debug)]
struct RunArgs {
    seed: u64,
    /// Inject only the faults with these numbers, such as `1-3,8`; none if no number follows
    #[arg(long, value_name = "NUMBER,...", value_delimiter = ',', num_args = 0..=1)]
    #[arg(value_parser = ranges::parse)]
    only: Option<Vec<RangeInclusive<usize>>>,
    /// Print the processes' logs, such as `info` or `warn,quorate_raftstore=debug`
    #[arg(long, value_name = "FILTER")]
    log: Option<String>,
    /// Write every packet and event to a file, to see where two runs differ
    #[arg(long, value_name = "FILE")]
    trace: Option<PathBuf>,
    /// Print the report as JSON
    #[arg(long)]
    json: bool,
    /// The campaign that started this run
    #[arg(long, hide = true)]
    campaign_pid: Option<i32>,
    #[command(flatten)]
    common: Common,
}

fn main() -> ExitCode {
    let passed = match Command::parse() {
        Command::Run(args) => run_seed(args),
        Command::Campaign(args) => campaign::run(&args),
    };
    match passed {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::from(2)
        }
    }
}

fn run_seed(args: RunArgs) -> Result<bool> {
    let RunArgs { seed, only, log, trace, json, campaign_pid, common } = args;
    if let Some(pid) = campaign_pid {
        campaign::child::die_with(pid)?;
    }
    // A task that never yields would stop the simulated clock.
    nix::unistd::alarm::set(common.timeout);
    common.inject_defect()?;
    let scratch = Scratch::create(&common.scratch)?;
    let mut plan = common.plan(seed);
    if let Some(numbers) = &only {
        plan.keep_only(numbers).context("--only")?;
    }
    let trace_flag = |path: &Path| format!("--trace {}", path.display());
    if let Some(path) = &trace {
        world::trace::copy_to(std::fs::File::create(path).with_context(|| trace_flag(path))?);
    }
    mad_turmoil::rand::set_rng(rand::rngs::StdRng::seed_from_u64(seed));
    let _clocks = mad_turmoil::time::SimClocksGuard::init();
    // Paths occur in messages, so they must be the same in each run.
    std::env::set_current_dir(scratch.path())?;
    let directory = Path::new("/proc/self/cwd");
    // A new thread takes the keys of its hash maps from the seeded generator.
    let world = std::thread::Builder::new()
        .stack_size(STACK_BYTES)
        .spawn(move || run::run(seed, plan, directory, log.as_deref()))?;
    let report = world.join().map_err(|_| anyhow!("the simulator panicked"))??;
    if json {
        println!("{}", serde_json::to_string(&report)?);
    } else {
        report.print(&common.plan(seed));
    }
    if let Some(path) = &trace {
        world::trace::close_copy().with_context(|| trace_flag(path))?;
    }
    Ok(report.violations.is_empty())
}
