//! `quorate fence`: kills fenced pods when their leases expire. The agent starts it, and it outlives
//! the agent.

use std::path::PathBuf;

use clap::Args;
use quorate_agent::FenceOptions;
use quorate_workstation::{detached, logging};

/// Enforces the leases of a node's fenced pods.
#[derive(Args, Debug)]
pub struct FenceArgs {
    /// Directory with the leases
    #[arg(long)]
    dir: PathBuf,
    /// The agent's data directory
    #[arg(long)]
    data_dir: PathBuf,
    /// Name of the nftables table
    #[arg(long)]
    table: String,
    /// Watchdog device
    #[arg(long)]
    watchdog: Option<PathBuf>,
    #[command(flatten)]
    log: logging::LogArgs,
}

pub fn run(args: &FenceArgs) -> std::process::ExitCode {
    let options = FenceOptions {
        dir: args.dir.clone(),
        data_dir: args.data_dir.clone(),
        table: args.table.clone(),
        watchdog: args.watchdog.clone(),
    };
    detached::run(c"quorate-fence", args.log, |cancel| quorate_agent::run_fence(options, cancel))
}
