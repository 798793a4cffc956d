//! `quorate-bench`: the benchmarks that start real clusters, one subcommand each.

mod control_plane;
mod fleet;
mod network;
mod node;
mod store;

use anyhow::Result;
use clap::{Parser, Subcommand};

/// The clients share the CPUs with the servers, so they should be cheap.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// Runs a benchmark; `store` if none is named. QUORATE_BIN selects the binary to measure.
#[derive(Debug, Parser)]
#[command(name = "quorate-bench", args_conflicts_with_subcommands = true)]
struct Cli {
    #[command(subcommand)]
    benchmark: Option<Benchmark>,
    #[command(flatten)]
    store: store::Args,
}

#[derive(Debug, Subcommand)]
enum Benchmark {
    /// Compare Quorate's etcd API with etcd
    Store(store::Args),
    /// Compare Quorate's control plane with those of Kubernetes and Nomad
    ControlPlane(control_plane::Args),
    /// Measure Services and floating addresses; needs root
    Network(network::Args),
    /// Measure pod start latency and the idle agent
    Node(node::Args),
    /// Measure what nodes with their own connections, Services and policies cost the masters
    Fleet(fleet::Args),
}

impl Cli {
    fn into_benchmark(self) -> Benchmark {
        self.benchmark.unwrap_or(Benchmark::Store(self.store))
    }
}

#[tokio::main]
async fn main() -> Result<()> {
    match Cli::parse().into_benchmark() {
        Benchmark::Store(args) => Box::pin(store::run(&args)).await,
        Benchmark::ControlPlane(args) => Box::pin(control_plane::run(&args)).await,
        Benchmark::Network(args) => Box::pin(network::run(&args)).await,
        Benchmark::Node(args) => Box::pin(node::run(&args)).await,
        Benchmark::Fleet(args) => Box::pin(fleet::run(&args)).await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The selected benchmark with its options, or `None` if `line` is refused.
    fn parse(line: &str) -> Option<String> {
        let cli = Cli::try_parse_from(["quorate-bench"].into_iter().chain(line.split_whitespace()));
        Some(format!("{:?}", cli.ok()?.into_benchmark()))
    }

    #[test]
    fn options_without_a_subcommand_select_the_store() {
        for options in ["", "--rounds 5 --versus old"] {
            assert_eq!(parse(options).unwrap(), parse(&format!("store {options}")).unwrap());
        }
    }

    #[test]
    fn options_belong_after_the_subcommand() {
        for name in ["control-plane", "network", "node", "fleet"] {
            assert!(parse(&format!("{name} --json out.json")).unwrap().contains("out.json"));
            assert_eq!(parse(&format!("--rounds 5 {name}")), None);
        }
    }
}
