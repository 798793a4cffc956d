//! End-to-end tests of standbys and autopilot.

use crate::cases;
use crate::suite::Case;
use crate::support::ClusterExt as _;
use anyhow::{Context as _, Result, ensure};
use quorate_testkit::TestCluster;
use serde_json::Value;

const VOTERS: [&str; 3] = ["m1", "m2", "m3"];

pub(super) fn cases() -> Vec<Case> {
    cases![a_standby_only_borrows_a_vote_and_its_removal_is_reported]
}

async fn wait_voters(cluster: &TestCluster, wanted: &[&str]) -> Result<()> {
    let check = async || {
        let members = cluster.client()?.members().await?;
        let voters =
            Vec::from_iter(members.iter().filter(|it| !it.learner).map(|it| it.name.as_str()));
        ensure!(voters == wanted, "the voters are {voters:?}");
        Ok(())
    };
    cluster.wait(&format!("the voters {wanted:?}"), check).await
}

/// The finding with this code, if there is a quorum.
async fn finding(cluster: &TestCluster, code: &str) -> Result<Option<Value>> {
    let status = cluster.json(&["status"]).await?;
    let findings = status["findings"].as_array().context("no findings")?;
    Ok(findings.iter().find(|it| it["code"] == code).cloned())
}

async fn wait_finding(cluster: &TestCluster, code: &str, text: &str) -> Result<()> {
    let check = async || {
        let found = finding(cluster, code).await?.unwrap_or_default().to_string();
        ensure!(found.contains(text), "{found}");
        Ok(())
    };
    cluster.wait(&format!("{code}: {text}"), check).await
}

async fn a_standby_only_borrows_a_vote_and_its_removal_is_reported(
    cluster: &TestCluster,
) -> Result<()> {
    for name in VOTERS {
        cluster.restart_with(name, &["--standby-swap-after=5s"]).await?;
    }
    wait_voters(cluster, &VOTERS).await?;
    let spare = cluster.add_master(cluster.new_slot()?, |_| Ok(())).await?;
    cluster.wait_voter(&spare).await?;
    cluster.restart_with(&spare, &["--standby"]).await?;
    wait_voters(cluster, &VOTERS).await?;

    cluster.kill("m2").await?;
    wait_voters(cluster, &["m1", "m3", &spare]).await?;
    wait_finding(cluster, "MembershipChange", &format!("m2 takes the vote of {spare}")).await?;
    cluster.start_again("m2")?;
    wait_voters(cluster, &VOTERS).await?;

    cluster.kill(&spare).await?;
    for name in VOTERS {
        cluster.restart_with(name, &["--autopilot-remove-after=5s"]).await?;
    }
    wait_finding(cluster, "MasterRemoved", &format!("quorate members remove {spare}")).await?;
    cluster.ok(&["members", "remove", &spare]).await?;
    let is_accepted = async || {
        ensure!(finding(cluster, "MasterRemoved").await?.is_none(), "it is still reported");
        Ok(())
    };
    cluster.wait("the smaller cluster is accepted", is_accepted).await?;
    cluster.quorate(&["members", "remove", &spare]).await?.fails_with(&["not found"])?;
    Ok(())
}
