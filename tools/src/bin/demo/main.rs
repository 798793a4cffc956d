//! Failover demo (`make demo`): three masters, two nodes and a web application under load. Kills
//! the leader, then a node, and prints a table of the impact.

mod report;
mod steps;

use std::process::ExitCode;

use quorate_tools::until_interrupted;

#[tokio::main]
async fn main() -> ExitCode {
    // Whichever way the demo ends, dropping it stops the cluster and removes its containers.
    match until_interrupted(Box::pin(steps::run())).await {
        Ok(report) => {
            println!("\n{report}");
            if report.good() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
        }
        Err(error) => {
            eprintln!("\nThe demo failed: {error:#}");
            ExitCode::FAILURE
        }
    }
}
