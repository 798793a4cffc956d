//! `quorate dns`: the node's DNS server, which the agent starts and which outlives the agent.

use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;
use quorate_agent::DnsOptions;
use quorate_objects::net::Ipv4Net;
use quorate_workstation::{detached, logging};

/// Runs a node's DNS server.
#[derive(Args, Debug)]
pub struct DnsArgs {
    /// Directory with the zone file
    #[arg(long)]
    data_dir: PathBuf,
    /// The node's pod CIDR
    #[arg(long)]
    pod_cidr: Ipv4Net,
    /// Name of the pod bridge
    #[arg(long)]
    bridge: String,
    #[command(flatten)]
    log: logging::LogArgs,
}

pub fn run(args: &DnsArgs) -> ExitCode {
    let (dir, bridge) = (args.data_dir.clone(), args.bridge.clone());
    let options = DnsOptions { dir, pod_cidr: args.pod_cidr, bridge };
    detached::run(c"quorate-dns", args.log, |cancel| quorate_agent::run_dns(options, cancel))
}
