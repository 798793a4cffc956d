//! Node benchmark (`make bench-node`): how long a pod takes to start compared with `docker run -d`,
//! and what an idle agent uses. Runs one master and one node on this machine's Docker. Prints a
//! Markdown table, and optionally writes JSON.

mod idle;
mod start;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result};
use clap::{Parser, value_parser};
use quorate_testkit::image::WEB_IMAGE;
use quorate_testkit::{Options, TestCluster};
use quorate_tools::report::Report;
use quorate_tools::until_interrupted;
use serde_json::{Value, json};

/// What every container runs.
const COMMAND: [&str; 2] = ["/bin/sleep", "86400"];

/// Measures pod start latency and the idle agent. QUORATE_BIN selects the binary.
#[derive(Debug, Parser)]
struct Args {
    /// Rounds of the start comparison; 0 skips this measurement
    #[arg(long, default_value_t = 20)]
    rounds: u16,
    /// Number of pods on the idle agent; 0 skips this measurement
    #[arg(long, default_value_t = 100, value_parser = value_parser!(u16).range(0..=110))]
    pods: u16,
    /// For how many seconds the idle agent is observed
    #[arg(long, default_value_t = 60, value_parser = value_parser!(u16).range(1..))]
    idle_seconds: u16,
    /// File for the results with all samples, as JSON
    #[arg(long)]
    json: Option<PathBuf>,
}

#[tokio::main]
async fn main() -> Result<()> {
    let args = Args::parse();
    let mut report = Report::default();
    let outcome = until_interrupted(Box::pin(measure(&args, &mut report))).await;
    // A failure does not discard what was measured before it.
    report.publish("node", args.json.as_deref())?;
    outcome
}

async fn measure(args: &Args, report: &mut Report) -> Result<()> {
    eprintln!("starting the cluster");
    let options = Options { masters: 1, nodes: 1, ..Options::default() };
    let cluster =
        Box::pin(TestCluster::start(options)).await.context("failed to start the cluster")?;
    cluster.build_web_image(WEB_IMAGE).await?;
    if args.rounds > 0 {
        eprintln!("measuring pod starts");
        Box::pin(start::measure(&cluster, args.rounds, report)).await?;
    }
    if args.pods > 0 {
        eprintln!("measuring the idle agent with {} pods", args.pods);
        let period = Duration::from_secs(args.idle_seconds.into());
        Box::pin(idle::measure(&cluster, args.pods.into(), period, report)).await?;
    }
    Ok(())
}

/// A pod with one container and otherwise the defaults, labelled `app=APP`.
fn pod(app: &str, name: &str) -> Value {
    json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": {"namespace": "default", "name": name, "labels": {"app": app}},
        "spec": {
            "terminationGracePeriodSeconds": 1,
            "containers": [{"name": "c", "image": WEB_IMAGE, "command": COMMAND}],
        },
    })
}
