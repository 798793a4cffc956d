//! Node benchmark (`make bench NAME=node`): how long a pod takes to start compared with `docker run -d`,
//! and what an idle agent uses. Runs one master and one node on this machine's Docker. Prints a
//! Markdown table, and optionally writes JSON.

mod idle;
mod start;

use std::time::Duration;

use anyhow::{Context as _, Result};
use clap::value_parser;
use quorate_testkit::image::WEB_IMAGE;
use quorate_testkit::{Options, TestCluster};
use quorate_tools::driver::{self, JsonOption};
use quorate_tools::report::Report;
use serde_json::{Value, json};

/// What every container runs.
const COMMAND: [&str; 2] = ["/bin/sleep", "86400"];

#[derive(Debug, clap::Args)]
pub struct Args {
    /// Rounds of the start comparison; 0 skips this measurement
    #[arg(long, default_value_t = 20)]
    rounds: u16,
    /// Number of pods on the idle agent; 0 skips this measurement
    #[arg(long, default_value_t = 100, value_parser = value_parser!(u16).range(0..=110))]
    pods: u16,
    /// For how many seconds the idle agent is observed
    #[arg(long, default_value_t = 60, value_parser = value_parser!(u16).range(1..))]
    idle_seconds: u16,
    #[command(flatten)]
    json: JsonOption,
}

pub async fn run(args: &Args) -> Result<()> {
    let work = async |report: &mut Report| Box::pin(measure(args, report)).await;
    driver::run("node", args.json.file.as_deref(), Report::default(), work).await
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
