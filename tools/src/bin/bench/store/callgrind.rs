//! The masters' instructions per operation of one client, which uses the leader.

use std::path::Path;

use anyhow::{Context as _, Result};
use clap::ValueEnum as _;
use quorate_testkit::wait_for;
use quorate_tools::callgrind::{Counter, WARM_UP_TIMEOUT};
use quorate_tools::masters;

use super::client::Server;
use super::raw_client::RawClient;
use super::report::Report;
use super::servers::System;
use super::workload::{self, Workload};

const WARM_UP_OPERATIONS: u64 = 100;
const OPERATIONS: u64 = 1_000;

/// Leaves the profiles in a directory for each load, below `dir`.
pub async fn measure(
    kind: System,
    binary: &Path,
    loads: &[Workload],
    dir: &Path,
    report: &mut Report,
) -> Result<()> {
    let (cluster, mut counter) = Counter::start(binary).await?;
    let leader = masters::leader(&cluster).await?;
    let url = masters::urls(&cluster)?.swap_remove(leader);
    let server = Server::new(url, &masters::certificates(&cluster))?;
    // Reads find their keys, whichever loads are selected.
    run(&mut RawClient::connect(&server).await?, Workload::Put, OPERATIONS).await?;
    counter.instrument().await?;
    for &load in loads {
        // The first requests are so slow that the master may close the connection.
        let (mut client, _) = wait_for("the warm-up", WARM_UP_TIMEOUT, async || {
            let mut client = RawClient::connect(&server).await?;
            run(&mut client, load, WARM_UP_OPERATIONS).await.map(|()| client)
        })
        .await?;
        let dir = dir.join(load.to_possible_value().context("a load has no name")?.get_name());
        for (role, count) in counter.count(leader, &dir, run(&mut client, load, OPERATIONS)).await?
        {
            let name = format!("{load}: instructions each, {role}");
            report.add(kind, &name, "thousand", count * 1e3 / OPERATIONS as f64);
        }
    }
    report.add(
        kind,
        "idle: instructions per second, three masters",
        "million",
        counter.idle_rate(),
    );
    Ok(())
}

async fn run(client: &mut RawClient, load: Workload, operations: u64) -> Result<()> {
    for number in 0..operations {
        workload::operate(client, load, number).await?;
    }
    Ok(())
}
