//! End-to-end test of a master whose data is damaged.

use std::time::Duration;

use crate::cases;
use crate::suite::Case;
use anyhow::{Result, ensure};
use k8s_openapi::api::core::v1::ConfigMap;
use quorate_client::WriteOptions;
use quorate_test_programs::writer::config_map;
use quorate_testkit::TestCluster;
use quorate_testkit::process::has;

const TIMEOUT: Duration = Duration::from_secs(30);

pub(super) fn cases() -> Vec<Case> {
    cases![a_lost_log_is_reported_and_repaired]
}

async fn a_lost_log_is_reported_and_repaired(cluster: &TestCluster) -> Result<()> {
    let reports = async |words: &[&str]| {
        let check = async || has(&cluster.quorate(&["status"]).await?.to_string(), words);
        cluster.wait(words[0], check).await
    };
    reports(&["healthy"]).await?;
    cluster.kill("m3").await?;
    cluster.wait_leader("m3").await?;
    let object = config_map("acknowledged", "damage", "x");
    cluster.client_of("m2", TIMEOUT)?.create(&object, &WriteOptions::default()).await?;
    cluster.kill("m2").await?;
    cluster.kill("m1").await?;
    std::fs::remove_dir_all(cluster.data_dir("m2").join("log"))?;

    cluster.start_again("m2")?;
    cluster.start_again("m3")?;
    reports(&["m2 needs repair (CORRUPT)", "waiting for m1:", "unavailable"]).await?;
    let process = cluster.pids()?["m2"];

    cluster.start_again("m1")?;
    reports(&["healthy", "m2: data repairs in the last 24 hours: 1"]).await?;
    ensure!(cluster.pids()?["m2"] == process, "the repair needed a supervisor");
    for master in ["m2", "m3"] {
        cluster.client_of(master, TIMEOUT)?.get_as::<ConfigMap>("default", "acknowledged").await?;
    }
    Ok(())
}
