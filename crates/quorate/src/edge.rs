//! `quorate edge`: the node's IPv6 relay, which the agent starts and which outlives the agent.

use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;
use quorate_workstation::{detached, logging};

/// Runs a node's IPv6 relay.
#[derive(Args, Debug)]
pub struct EdgeArgs {
    /// Directory with the routes file
    #[arg(long)]
    data_dir: PathBuf,
    #[command(flatten)]
    log: logging::LogArgs,
}

pub fn run(args: &EdgeArgs) -> ExitCode {
    let dir = args.data_dir.clone();
    detached::run(c"quorate-edge", args.log, |cancel| quorate_agent::run_edge(dir, cancel))
}
