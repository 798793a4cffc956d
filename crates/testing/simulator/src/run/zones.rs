//! The checks of a cluster with zones: who votes and who leads, at rest and after the loss of a zone.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use quorate_chaos::evidence::{Check, CheckKind, Evidence};
use quorate_chaos::run::converge::{CONVERGENCE_TIMEOUT, goal};
use quorate_chaos::target::leads;
use quorate_chaos::workload::History;
use quorate_client::v1::{Member, StatusResponse};
use tokio::time::sleep;

use super::observer::Observer;
use crate::cluster::Cluster;
use crate::plan::{Role, SWAP_AFTER_MS, ZONES};
use crate::world::{Condition, Stop, trace};

/// Covers the longest damping of a swap, 16 swap delays, and of a transfer before and after it.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(600);
/// How long the roles must then stay as they are.
const REST: Duration = Duration::from_millis(SWAP_AFTER_MS + 2_000);

/// The names of the voters; during a swap, of the new ones.
pub(super) fn voters(members: &[Member]) -> BTreeSet<String> {
    members.iter().filter(|it| !it.learner && !it.outgoing).map(|it| it.name.clone()).collect()
}

/// Checks what holds at any time for the members that a leader lists.
pub(super) fn check_members(cluster: &Cluster, members: &[Member]) -> Result<()> {
    for (name, placement) in &cluster.placements {
        let member = members.iter().find(|it| it.name == *name);
        let member = member.with_context(|| format!("{name} is no longer a member"))?;
        ensure!(member.learner || placement.role != Role::Learner, "the learner {name} votes");
    }
    let wanted = cluster.placements.values().filter(|it| it.role == Role::Voter).count();
    let old = members.iter().filter(|it| !it.learner && !it.incoming).count();
    let new = voters(members).len();
    ensure!((old, new) == (wanted, wanted), "{old} old and {new} new voters, not {wanted}");
    Ok(())
}

/// Cuts the power of the leader's zone until the standbys of the other zones have replaced its voters.
pub(super) async fn lose_zone(
    cluster: &Cluster,
    observer: &Observer,
    history: &History,
    evidence: &mut Evidence,
) -> Result<()> {
    let Some(before) = settle(cluster, observer, evidence).await else { return Ok(()) };
    let zone = cluster.placements[&before.name].zone;
    trace::event("run", &format!("zone {zone} loses power"));
    let machines = cluster.machines_in(zone);
    let _down: Vec<_> =
        machines.iter().map(|it| it.impose(Condition::Down(Stop::PowerLoss))).collect();
    let client = cluster.client(0)?;
    let write = async || history.mark(&client, None).await;
    goal(evidence, "two zones acknowledge a write", CONVERGENCE_TIMEOUT, write).await;
    let left = cluster.placements.values().filter(|it| it.zone != zone && it.role != Role::Learner);
    let wanted = left.count().min(voters(&before.members).len());
    goal(evidence, "standbys replace the lost voters", CONVERGENCE_TIMEOUT, async || {
        let voters = voters(&leader_status(observer)?.members);
        let alive = voters.iter().filter(|name| cluster.placements[*name].zone != zone).count();
        ensure!(alive == wanted, "{alive} of {voters:?} are alive, but {wanted} could be");
        Ok(())
    })
    .await;
    trace::event("run", &format!("zone {zone} returns"));
    Ok(())
}

/// Expects a healed cluster to reach the right roles, and to keep them.
pub(super) async fn check_rest(cluster: &Cluster, observer: &Observer, evidence: &mut Evidence) {
    let Some(status) = settle(cluster, observer, evidence).await else { return };
    let before = (status.term, observer.swaps());
    sleep(REST).await;
    let after = (observer.term(), observer.swaps());
    let failure = (before != after)
        .then(|| format!("the term and the number of swaps went from {before:?} to {after:?}"));
    evidence.checks.push(Check { kind: CheckKind::StableRoles, failure });
}

/// Returns the leader's status, unless the goal was missed.
async fn settle(
    cluster: &Cluster,
    observer: &Observer,
    evidence: &mut Evidence,
) -> Option<StatusResponse> {
    let settled = async || {
        observer.unanimous_term(cluster).context("the masters do not name one leader")?;
        let status = leader_status(observer)?;
        check_roles(cluster, &status)?;
        Ok(status)
    };
    let what = "the roles follow declarations, zones and priorities";
    goal(evidence, what, SETTLE_TIMEOUT, settled).await
}

fn leader_status(observer: &Observer) -> Result<StatusResponse> {
    let status = observer.leader_status().context("no leader has answered")?;
    ensure!(leads(&status) && status.has_quorum, "{} does not lead a quorum", status.name);
    ensure!(!is_swapping(&status), "a swap is unfinished");
    Ok(status)
}

pub(super) fn is_swapping(status: &StatusResponse) -> bool {
    status.members.iter().any(|it| it.incoming || it.outgoing)
}

fn check_roles(cluster: &Cluster, leader: &StatusResponse) -> Result<()> {
    let highest = cluster.placements[&leader.name].priority;
    for member in &leader.members {
        let (name, planned) = (&member.name, cluster.placements[&member.name]);
        let is_standby = member.learner && planned.role != Role::Learner;
        let expected = (planned.zone.to_string(), Some(planned.priority), is_standby);
        let listed = (member.zone.clone(), member.leader_priority, member.standby);
        ensure!(listed == expected, "{name}'s zone, priority and standby flag are {listed:?}");
        ensure!(member.learner || planned.priority <= highest, "{name} outranks {}", leader.name);
    }
    let voters = voters(&leader.members);
    let eligible: Vec<_> =
        cluster.placements.iter().filter(|(_, it)| it.role != Role::Learner).collect();
    // Less is better: first the spread over the zones, then the number of voting standbys.
    let cost = |set: u32| {
        let chosen = || eligible.iter().enumerate().filter(move |(at, _)| set & (1 << at) != 0);
        let votes = |zone| chosen().filter(|(_, (_, it))| it.zone == zone).count();
        let spread: usize = ZONES.into_iter().map(|zone| votes(zone).pow(2)).sum();
        (spread, chosen().filter(|(_, (_, it))| it.role == Role::Standby).count())
    };
    let voting = eligible.iter().enumerate().filter(|(_, (name, _))| voters.contains(*name));
    let actual: u32 = voting.map(|(at, _)| 1 << at).sum();
    let possible =
        (0..1 << eligible.len()).filter(|set: &u32| set.count_ones() == actual.count_ones());
    ensure!(
        possible.map(cost).min() == Some(cost(actual)),
        "the voters {voters:?} are not spread best, or a standby has kept a vote"
    );
    Ok(())
}
