//! Network benchmark (`make bench NAME=network`): the cost of a ClusterIP, the effect of thousands of
//! Services, and the failover of a floating address, on an installed cluster of simulated hosts.
//! Prints a Markdown table, and optionally writes JSON. Needs root.

mod comparison;
mod data_path;
mod floating;
mod scale;
mod testbed;
mod traffic;

use anyhow::{Context as _, Result};
use clap::value_parser;
use quorate_tools::driver::{self, JsonOption};
use quorate_tools::report::Report;

use testbed::Testbed;

#[derive(Debug, clap::Args)]
pub struct Args {
    /// Rounds of each comparison, and number of endpoint changes
    #[arg(long, default_value_t = 20, value_parser = value_parser!(u16).range(1..=1000))]
    rounds: u16,
    /// Number of Services in the large cluster; the Service CIDR is a /16
    #[arg(long, default_value_t = 5000, value_parser = value_parser!(u16).range(20..=60_000))]
    services: u16,
    /// How often the floating address's node is cut off; 0 skips this measurement
    #[arg(long, default_value_t = 3)]
    failovers: u8,
    #[command(flatten)]
    json: JsonOption,
}

pub async fn run(args: &Args) -> Result<()> {
    let work = async |report: &mut Report| Box::pin(measure(args, report)).await;
    driver::run("network", args.json.file.as_deref(), Report::default(), work).await
}

async fn measure(args: &Args, report: &mut Report) -> Result<()> {
    eprintln!("starting the cluster");
    let testbed = Box::pin(Testbed::start()).await.context("failed to start the cluster")?;
    eprintln!("measuring throughput and new connections");
    Box::pin(data_path::measure(&testbed, args.rounds.into(), report)).await?;
    if args.failovers > 0 {
        eprintln!("measuring the failover of a floating address");
        Box::pin(floating::measure(&testbed, args.failovers, report)).await?;
    }
    eprintln!("measuring with {} Services", args.services);
    Box::pin(scale::measure(&testbed, args.services.into(), args.rounds.into(), report)).await
}
