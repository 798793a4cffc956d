//! End-to-end tests of masters that run but are not well: stalls and a wrong clock.

use std::time::Duration;

use crate::cases;
use crate::suite::Case;
use crate::support::ClusterExt as _;
use anyhow::{Context as _, Result, ensure};
use nix::sys::signal::Signal;
use quorate_client::WriteOptions;
use quorate_objects::time;
use quorate_test_programs::writer::config_map;
use quorate_testkit::TestCluster;
use quorate_testkit::process::has;

const MASTERS: [&str; 3] = ["m1", "m2", "m3"];
const YEAR: i64 = 365 * 86_400;

pub(super) fn cases() -> Vec<Case> {
    cases![a_wrong_clock_is_named_and_not_used, a_stall_raises_the_suspicion_timeout]
}

async fn a_wrong_clock_is_named_and_not_used(cluster: &TestCluster) -> Result<()> {
    if !cluster.has_clock("m3") {
        println!("  skipped: the binary has no fault injection");
        return Ok(());
    }
    let client = cluster.client_of("m3", Duration::from_secs(30))?;
    // The first skew is harmless even before m3 has compared the clocks, and shows that it has.
    for (seconds, direction) in [(60, "ahead of"), (-YEAR, "behind"), (YEAR, "ahead of")] {
        cluster.skew_clock("m3", seconds)?;
        let named = async || {
            let status = cluster.quorate(&["status"]).await?.to_string();
            has(&status, &["degraded", "m3 has a wrong clock", direction])
        };
        cluster.wait("status names the master", named).await?;
        let object = config_map(&format!("skew{seconds}"), "clock", "x");
        let created = client.create(&object, &WriteOptions::default()).await?.value;
        let stamp =
            time::parse(created["metadata"]["creationTimestamp"].as_str().context("no time")?)?;
        ensure!(stamp.duration_since(time::timestamp()).as_hours() == 0, "{stamp}");
    }
    cluster.skew_clock("m3", 0)?;
    let healthy = async || has(&cluster.quorate(&["status"]).await?.to_string(), &["healthy"]);
    cluster.wait("the alarm ends", healthy).await
}

async fn a_stall_raises_the_suspicion_timeout(cluster: &TestCluster) -> Result<()> {
    let has_learned = |name: &&str| {
        cluster.log(name).is_ok_and(|log| log.contains("raised the leader suspicion timeout"))
    };
    let stall = async || {
        let leader = cluster.leader().await?;
        cluster.signal(&leader, Signal::SIGSTOP)?;
        tokio::time::sleep(Duration::from_millis(500)).await;
        cluster.signal(&leader, Signal::SIGCONT)?;
        ensure!(MASTERS.iter().all(has_learned), "not every master has learned");
        Ok(())
    };
    cluster.wait("the masters wait longer", stall).await
}
