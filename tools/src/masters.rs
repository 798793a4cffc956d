//! The Quorate cluster that is compared with other systems: three masters with TLS and no nodes.

use std::path::Path;

use anyhow::{Context as _, Result};
use quorate_testkit::{Certificates, Options, TestCluster};

use crate::hardware::{self, Hardware};

/// Starts three masters of `binary`. They make no scheduled backups, because the other systems make
/// none.
pub async fn start(binary: &Path, hardware: &mut Hardware) -> Result<TestCluster> {
    let options = Options {
        nodes: 0,
        links: hardware.is_simulated(),
        binary: Some(binary.to_owned()),
        ..Options::default()
    };
    let cluster = TestCluster::start(options).await?;
    // `quorate up` has no flag for backups, so the masters are restarted with one.
    let masters = cluster.file()?.masters;
    for master in &masters {
        cluster.kill(&master.name).await?;
    }
    for master in &masters {
        hardware.add_disk(&master.data_dir)?;
        let command = cluster.command_of(&master.name)?;
        let args = command.iter().map(String::as_str).chain(["--backup-interval", "0"]);
        cluster.remember_command(&master.name, args);
        cluster.start_again(&master.name)?;
    }
    hardware::delay(
        cluster.links(),
        &Vec::from_iter(masters.into_iter().map(|master| master.name)),
    );
    cluster.wait_ready().await?;
    Ok(cluster)
}

/// The administrator's certificates.
#[must_use]
pub fn certificates(cluster: &TestCluster) -> Certificates {
    Certificates::in_dir(&cluster.dir().join("pki"), "admin")
}

/// The masters' client URLs, past any proxy.
pub fn urls(cluster: &TestCluster) -> Result<Vec<String>> {
    Ok(cluster.file_behind_links()?.masters.into_iter().map(|master| master.url).collect())
}

/// The masters' process ids, in the order of [`urls`].
pub fn pids(cluster: &TestCluster) -> Result<Vec<i32>> {
    let pids = cluster.file()?.masters.into_iter().map(|master| master.pid.map(u32::cast_signed));
    pids.collect::<Option<_>>().context("a master has no process id")
}

/// The leader's position in [`urls`].
pub async fn leader(cluster: &TestCluster) -> Result<usize> {
    let leader = cluster.leader().await?;
    let index = cluster.file()?.masters.iter().position(|master| master.name == leader);
    index.with_context(|| format!("the leader {leader} is not in the cluster file"))
}
