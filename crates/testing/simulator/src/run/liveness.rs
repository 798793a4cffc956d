//! The liveness phase: all faults are healed, and the cluster must converge.

use anyhow::{Context as _, Result, ensure};
use quorate_chaos::evidence::Evidence;
use quorate_chaos::run::converge::{self, CONVERGENCE_TIMEOUT, goal};
use quorate_chaos::run::pods;
use quorate_chaos::workload::{History, RunningClients};

use super::{isolation, workloads};
use crate::cluster::Cluster;

pub(super) async fn check(
    cluster: &Cluster,
    history: &History,
    clients: &mut RunningClients,
    room: u32,
    isolated: Option<usize>,
    evidence: &mut Evidence,
) -> Result<()> {
    let client = cluster.client(0)?;
    // This also waits out the alarm of a master whose last write is in doubt. Until then, a majority
    // may need the master that is cut off below.
    let follow = async || all_follow_one_leader(cluster).await;
    goal(evidence, "all masters follow a working leader", CONVERGENCE_TIMEOUT, follow).await;
    clients.stop_clients().await;
    let partition = match isolated {
        Some(choice) => Some(isolation::begin(cluster, choice, evidence).await?),
        None => None,
    };
    let mut etcd = cluster.etcd(0)?;
    let marker = goal(evidence, "a write is acknowledged", CONVERGENCE_TIMEOUT, async || {
        // It may be with a machine that is no master.
        etcd.move_on();
        history.mark(&client, Some(etcd.clone())).await
    })
    .await;
    let marker = marker.context("no write was acknowledged after all faults were healed")?;
    let watched = async || history.check_watched(marker);
    goal(evidence, "every watcher has seen the last write", CONVERGENCE_TIMEOUT, watched).await;
    drop(partition);
    goal(evidence, "pods are what was asked for", CONVERGENCE_TIMEOUT, async || {
        pods::shrink_to_fit(&client, room).await?;
        pods::replicas_ready(&client).await.map(drop)
    })
    .await;
    goal(evidence, "every master decrypts the Secret", CONVERGENCE_TIMEOUT, async || {
        for master in cluster.masters() {
            workloads::read_secret(&cluster.client_of(&master)?).await?;
        }
        Ok(())
    })
    .await;
    let mut members = Vec::new();
    goal(evidence, "all members are at the same revision", CONVERGENCE_TIMEOUT, async || {
        let (masters, tls) = cluster.endpoints();
        members = converge::hashes_of(&masters, Some(&tls.client())).await?;
        ensure!(members.iter().all(|it| it.part == members[0].part), "their compactions differ");
        Ok(())
    })
    .await;
    evidence.members.extend(members);
    evidence.nodes = pods::offers(&client).await?;
    goal(evidence, "the final state is read", CONVERGENCE_TIMEOUT, async || {
        etcd.move_on();
        history.read_back(&client, Some(etcd.clone())).await
    })
    .await;
    Ok(())
}

async fn all_follow_one_leader(cluster: &Cluster) -> Result<()> {
    let mut statuses = Vec::new();
    for master in cluster.masters() {
        statuses.push(cluster.client_of(&master)?.status().await?);
    }
    let leader = statuses.iter().find(|status| status.leader_work_running);
    let leader = leader.context("no master runs the scheduler and the controllers")?;
    for status in &statuses {
        ensure!(status.leader == leader.name, "{} follows {:?}", status.name, status.leader);
        ensure!(status.alarms.is_empty(), "{} reports {:?}", status.name, status.alarms);
    }
    ensure!(leader.nodes_ready == leader.nodes_total, "{} nodes are ready", leader.nodes_ready);
    Ok(())
}
