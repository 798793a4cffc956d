//! `quorate dns`: the node's DNS server, which the agent starts and which outlives the agent.

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Context as _;
use clap::Args;
use quorate_agent::DnsOptions;
use quorate_objects::net::Ipv4Net;

use crate::{logging, shutdown};

/// The agent's own binary, even after an upgrade has replaced or deleted the file.
pub const PROGRAM: &str = "/proc/self/exe";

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

/// Runs the server on the calling thread, before the process has opened any file.
pub fn run(args: &DnsArgs) -> ExitCode {
    detach();
    match serve(args) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            // The agent reports this line in the node's conditions.
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

/// Leaves the agent's session, and closes the descriptors that the agent's own parent passed down.
fn detach() {
    // It fails only for a process group leader, which the agent does not start.
    let _ = nix::unistd::setsid();
    // The name would otherwise be "exe".
    let _ = nix::sys::prctl::set_name(c"quorate-dns");
    let entries = std::fs::read_dir("/proc/self/fd").into_iter().flatten().flatten();
    let open: Vec<i32> = entries.filter_map(|fd| fd.file_name().to_str()?.parse().ok()).collect();
    for fd in open.into_iter().filter(|fd| *fd > 2) {
        // One of them was the listing's own, and is closed already.
        let _ = nix::unistd::close(fd);
    }
}

fn serve(args: &DnsArgs) -> anyhow::Result<()> {
    logging::init(args.log)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.context("failed to start the async runtime")?;
    let _entered = runtime.enter();
    let cancel = shutdown::on_signal()?;
    let (dir, bridge) = (args.data_dir.clone(), args.bridge.clone());
    let options = DnsOptions { dir, pod_cidr: args.pod_cidr, bridge };
    Ok(runtime.block_on(quorate_agent::run_dns(options, cancel))?)
}
