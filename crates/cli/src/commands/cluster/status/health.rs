//! Health evaluation for `status`: which masters are actually serving (responding is not enough),
//! split-brain detection, and failure tolerance.

use quorate_client::v1::StatusResponse;

use super::report::{Master, MasterResponse};

/// A follower without contact to the leader for this long counts as unreachable.
const CONTACT_TIMEOUT_MS: u64 = 2_000;
/// Without a probe, a follower that is this many entries behind does not count.
const MAX_LAG: u64 = 4_096;

/// Why a master that answers does not serve, if it does not.
pub fn failure(master: &MasterResponse, leader: Option<&StatusResponse>) -> Option<String> {
    let status = master.answer.as_ref().ok()?;
    if status.alarms.iter().any(|alarm| alarm == "CORRUPT") {
        return Some("its data is corrupt".into());
    }
    if status.alarms.iter().any(|alarm| alarm == "DISK_STALLED") {
        return Some("its disk has stalled".into());
    }
    if let Some(probe) = master.probe.as_ref().filter(|probe| !probe.read_error.is_empty()) {
        return Some(probe.read_error.clone());
    }
    let leader = leader?;
    if other_incarnation(status, leader) {
        return Some("it belongs to another cluster with the same id".into());
    }
    let member = leader.members.iter().find(|member| member.name == status.name)?;
    if member.last_contact_ms.is_none_or(|ms| ms > CONTACT_TIMEOUT_MS) {
        return Some("the leader cannot reach it".into());
    }
    // A master of release 0.1 cannot be probed. One that has gone back in time has less than the
    // leader believes.
    let believed = leader.last_index.saturating_sub(member.lag.unwrap_or(u64::MAX));
    let lags = member.lag.is_none_or(|lag| lag > MAX_LAG) || status.last_index + MAX_LAG < believed;
    (master.probe.is_none() && lags).then(|| "it lags behind the leader".into())
}

fn other_incarnation(one: &StatusResponse, other: &StatusResponse) -> bool {
    one.incarnation != 0 && other.incarnation != 0 && one.incarnation != other.incarnation
}

/// Masters that answer for another cluster under the same id as the `leader`'s.
pub fn rivals<'a>(asked: &'a [MasterResponse], leader: &StatusResponse) -> Vec<&'a str> {
    let knows = |status: &StatusResponse, name: &str| status.members.iter().any(|m| m.name == name);
    let is_rival = |status: &&StatusResponse| {
        // A deposed leader has no quorum, and is a member.
        let leads_apart =
            status.has_quorum && !leader.members.is_empty() && !knows(leader, &status.name);
        // A member's name on an empty disk: it leads a cluster that has never had our leader.
        let leads_alone =
            status.role == "leader" && !status.members.is_empty() && !knows(status, &leader.name);
        status.cluster_id == leader.cluster_id
            && (other_incarnation(status, leader) || leads_apart || leads_alone)
    };
    let answers = asked.iter().filter_map(|master| master.answer.as_ref().ok());
    answers.filter(is_rival).map(|status| status.name.as_str()).collect()
}

/// How many voters may die, whichever they are, with a quorum left that can elect a leader.
pub fn tolerance(masters: &[Master]) -> usize {
    let voters = masters.iter().filter(|master| !master.learner);
    let majority = voters.clone().count() / 2 + 1;
    let mut working: Vec<_> = voters.filter(|master| master.serving).collect();
    // Leave out whoever has the most broken links, until all that are left reach each other.
    loop {
        let cut = |a: &Master, b: &Master| a.unreachable_peers.contains(&b.name);
        let broken = |a: &Master| working.iter().filter(|b| cut(a, b) || cut(b, a)).count();
        match working.iter().enumerate().map(|(at, master)| (broken(master), at)).max() {
            Some((links, at)) if links > 0 => {
                working.swap_remove(at);
            }
            _ => return working.len().saturating_sub(majority),
        }
    }
}
