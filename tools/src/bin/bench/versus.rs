//! A/B benchmark of two Quorate builds, for changes to the request path. The machine's speed drifts
//! more from minute to minute than most changes gain, so both clusters keep running and take each
//! load in turn.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};
use quorate_tools::median;

use crate::servers::{LoadStats, Servers};
use crate::workload::Workload;

/// The loads that are compared.
pub struct Loads {
    pub rounds: usize,
    pub what: Vec<Workload>,
    pub clients: Vec<usize>,
    pub time: Duration,
}

/// Prints a line for each load: this build's median, and the median of the ratios to the other one's
/// figure of the same round.
pub async fn compare(other: &Path, loads: &Loads) -> Result<()> {
    // Before the first cluster is started.
    let other = other.canonicalize().with_context(|| format!("--versus {}", other.display()))?;
    let ours = Servers::start_quorate(None).await?;
    let theirs = Servers::start_quorate(Some(other.clone())).await?;
    println!("results of this build, and their ratio to those of {}", other.display());
    println!(
        "{:<34}{:>16}{:>16}{:>16}{:>20}",
        "", "rate, /s", "median, ms", "p99, ms", "CPU time, µs"
    );
    for workload in loads.what.iter().copied() {
        for clients in &loads.clients {
            let (mut own, mut others) = (Vec::new(), Vec::new());
            for round in 0..loads.rounds {
                let mut order = [(&ours, &mut own), (&theirs, &mut others)];
                if round % 2 == 1 {
                    order.reverse();
                }
                for (servers, figures) in order {
                    figures.push(servers.load(workload, *clients, loads.time).await?);
                }
            }
            let column = |of: fn(&LoadStats) -> f64| {
                let mut values: Vec<f64> = own.iter().map(of).collect();
                let pairs = own.iter().zip(&others);
                let mut ratios: Vec<f64> = pairs.map(|(a, b)| of(a) / of(b)).collect();
                format!("{:>9.1} {:>5.2}x", median(&mut values), median(&mut ratios))
            };
            println!(
                "{:<34}{}{}{}    {}",
                format!("{workload}, {clients} clients"),
                column(|figures| figures.rate),
                column(|figures| figures.median),
                column(|figures| figures.p99),
                column(|figures| figures.cpu),
            );
        }
    }
    println!("memory: {:.0} MB, {:.0} MB", ours.resident_mb(), theirs.resident_mb());
    ours.stop()?;
    theirs.stop()
}
