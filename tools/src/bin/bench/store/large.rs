//! Large-store benchmark: disk use, memory, latency, restart time and member catch-up time with
//! many keys.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use quorate_testkit::wait_for;

use super::client::{self, Kv};
use super::report::Report;
use super::servers::Servers;
use super::workload::{self, Workload};

/// Clients of the loads before and after.
const CLIENTS: usize = 64;
/// Timeout for a new member to receive all keys.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(300);

/// Fills the store, and measures it before and after; `time` is that of one load.
pub async fn measure(
    servers: &mut Servers,
    keys: usize,
    time: Duration,
    report: &mut Report,
) -> Result<()> {
    let kind = servers.kind;
    let mut add =
        |what: &str, unit, value| report.add(kind, &format!("{keys} keys: {what}"), unit, value);
    let loads = [Workload::Put, Workload::LinearizableGet];
    let mut before = Vec::new();
    for load in loads {
        let done = workload::run(&servers.all, load, CLIENTS, time).await?;
        before.push(done.latencies.percentile(0.5));
    }
    let loading = Instant::now();
    workload::fill(&servers.all, keys).await?;
    add("load", "s", loading.elapsed().as_secs_f64());
    add("on disk, three servers", "MB", servers.disk_mb());
    add("memory, three servers", "MB", servers.processes()?.resident_mb()?);
    for (load, before) in loads.into_iter().zip(before) {
        let done = workload::run(&servers.all, load, CLIENTS, time).await?;
        let after = done.latencies.percentile(0.5);
        add(&format!("{load}, {CLIENTS} clients: rate"), "/s", done.latencies.per_second());
        add(&format!("{load}: median, times that of few keys"), "x", after / before);
    }
    let restarting = Instant::now();
    servers.restart().await?;
    add("restart of all to serving", "s", restarting.elapsed().as_secs_f64());
    let joining = Instant::now();
    let server = servers.replace_one().await?;
    wait_for("a new member with all keys", CATCH_UP_TIMEOUT, async || {
        let mut kv = Kv::new(server.connect().await?);
        let found = kv.range(client::count()).await?.into_inner().count;
        ensure!(usize::try_from(found).is_ok_and(|found| found >= keys), "{found} keys");
        Ok(())
    })
    .await?;
    add("a new member has all", "s", joining.elapsed().as_secs_f64());
    Ok(())
}
