//! End-to-end test of leader priority.

use crate::cases;
use crate::suite::Case;
use crate::support::ClusterExt as _;
use anyhow::{Result, ensure};
use quorate_testkit::TestCluster;

/// The first in the cluster file, so clients start with it.
const SMALL: &str = "m1";

pub(super) fn cases() -> Vec<Case> {
    cases![small_master_sheds_leadership_and_clients]
}

async fn small_master_sheds_leadership_and_clients(cluster: &TestCluster) -> Result<()> {
    cluster.restart_with(SMALL, &["--leader-priority=0"]).await?;
    let client = cluster
        .wait("a new client leaves the small master", async || {
            let client = cluster.client()?;
            ensure!(client.status().await?.name == SMALL, "it does not serve yet");
            ensure!(client.status().await?.name != SMALL, "the client has stayed");
            Ok(client)
        })
        .await?;

    let transfer = async || anyhow::Ok(client.transfer_leader(Some(SMALL)).await?.term);
    let term = cluster.wait("the small master leads", transfer).await?;
    cluster
        .wait("the small master transfers leadership", async || {
            let status = client.status().await?;
            let has_moved = !status.leader.is_empty() && status.leader != SMALL;
            ensure!(has_moved && status.term > term, "the leader is {:?}", status.leader);
            Ok(())
        })
        .await
}
