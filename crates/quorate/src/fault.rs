//! `quorate fault`: carries out one fault of a drill, and heals it. The agent starts it, and it outlives
//! the agent.

use std::path::PathBuf;

use clap::Args;
use quorate_agent::FaultMode;
use quorate_workstation::{detached, logging};

/// Carries out one fault of a drill.
#[derive(Args, Debug)]
pub struct FaultArgs {
    /// Directory with the fault's record
    #[arg(long)]
    dir: PathBuf,
    /// Only heal the fault
    #[arg(long, conflicts_with = "load")]
    heal: bool,
    /// Be the fault's CPU, memory or disk load
    #[arg(long)]
    load: bool,
    #[command(flatten)]
    log: logging::LogArgs,
}

pub fn run(args: &FaultArgs) -> std::process::ExitCode {
    let mode = match (args.heal, args.load) {
        (true, _) => FaultMode::Heal,
        (_, true) => FaultMode::Load,
        _ => FaultMode::Inject,
    };
    let run = |cancel| quorate_agent::run_fault(args.dir.clone(), mode, cancel);
    detached::run(c"quorate-fault", args.log, run)
}
