//! Who leads, which masters serve (responding is not enough), and whether they are one cluster.

use quorate_objects::node;
use quorate_proto::v1::{MasterVerdict, Member, StatusResponse};

use super::machine::node_of;
use super::tolerance::{self, voters, votes};
use crate::model::{MasterObservation, Observations, Seen};

/// A follower without contact to the leader for this long does not serve.
const CONTACT_TIMEOUT_MS: u64 = 2_000;
/// Without a probe, a follower that is this many entries behind does not serve.
const MAX_LAG: u64 = 4_096;

/// The state of Raft, as far as the observations prove it.
pub(crate) struct Consensus<'a> {
    /// The members' statuses.
    pub answers: Vec<&'a StatusResponse>,
    pub term: u64,
    /// Empty when there is no leader.
    pub leader_name: &'a str,
    /// `None` also if only its followers tell of the leader.
    pub leader: Option<&'a StatusResponse>,
    pub quorum: bool,
    /// In the order of [`Observations::masters`].
    pub masters: Vec<MasterVerdict>,
    /// Masters of another cluster with the same ID.
    pub rivals: Vec<&'a str>,
}

impl<'a> Consensus<'a> {
    pub fn of(seen: &'a Observations) -> Self {
        let answers: Vec<_> = seen.masters.iter().filter_map(|one| one.status.known()).collect();
        // After a partition two may call themselves leader: the newest term is right.
        let term = answers.iter().map(|answer| answer.term).max().unwrap_or_default();
        let leader = answers.iter().copied().find(|one| one.role == "leader" && one.term == term);
        let name = leader.map(|one| one.name.as_str()).or_else(|| witnessed_leader(seen, term));
        let newest = || answers.iter().copied().max_by_key(|one| one.applied_index);
        let members = leader.or_else(newest).map(|one| one.members.as_slice()).unwrap_or_default();
        let mut masters: Vec<_> = seen.masters.iter().map(|one| judge(one, leader, name)).collect();
        add_attributes(&mut masters, seen, members);
        add_signs_of_life(&mut masters, seen, members);
        let is_led = voters(&masters)
            .any(|one| Some(one.name.as_str()) == name && (one.serving || leader.is_none()));
        let quorum = is_led && votes(&masters, |one| one.reachable).spare().is_some();
        let rivals = rivals(answers.iter().copied().chain(&seen.non_members).collect());
        Self { answers, term, leader_name: name.unwrap_or(""), leader, quorum, masters, rivals }
    }

    pub fn tolerance(&self) -> usize {
        if self.quorum && self.rivals.is_empty() { tolerance::spare(&self.masters) } else { 0 }
    }

    /// Why the objects in the caches of the master `source` may be out of date.
    pub fn why_stale(&self, source: &str) -> Option<String> {
        if self.masters.iter().all(|one| !one.reachable) {
            return Some("no master is reachable".to_owned());
        }
        if !self.quorum {
            return Some("there is no quorum".to_owned());
        }
        let is_behind = self.masters.iter().any(|one| one.name == source && !one.serving);
        is_behind.then(|| format!("{source} is not up to date"))
    }

    /// Whether the master takes part in the quorum, even if the observer cannot reach it.
    pub fn is_in_contact(&self, name: &str) -> bool {
        let mut members = self.leader.iter().flat_map(|leader| &leader.members);
        let follows = members.any(|one| one.name == name && is_recent(one.last_contact_ms));
        self.quorum && (follows || name == self.leader_name)
    }
}

pub(super) fn has_alarm(status: &StatusResponse, name: &str) -> bool {
    status.alarms.iter().any(|alarm| alarm == name)
}

/// The alarm that keeps a master from serving, in words.
pub(super) fn disabling_alarm(status: &StatusResponse) -> Option<&'static str> {
    let alarms = [("CORRUPT", "its data is corrupt"), ("DISK_STALLED", "its disk has stalled")];
    alarms.into_iter().find(|(name, _)| has_alarm(status, name)).map(|(_, text)| text)
}

fn is_recent(contact_ms: Option<u64>) -> bool {
    contact_ms.is_some_and(|ms| ms <= CONTACT_TIMEOUT_MS)
}

/// A leader that has not reported to the observer, but has confirmed a follower's linearizable read.
fn witnessed_leader(seen: &Observations, term: u64) -> Option<&str> {
    seen.masters.iter().find_map(|witness| {
        let (status, probe) = (witness.status.known()?, witness.probe.known()?);
        let leader = seen.masters.iter().find(|one| one.name == status.leader)?;
        let is_confirmed = probe.read_error.is_empty() && !probe.unreachable.contains(&leader.name);
        (is_confirmed && status.term == term && leader.status.known().is_none())
            .then_some(leader.name.as_str())
    })
}

fn judge(
    master: &MasterObservation,
    leader: Option<&StatusResponse>,
    leader_name: Option<&str>,
) -> MasterVerdict {
    let error = own_failure(master).or_else(|| match (leader, leader_name) {
        (Some(leader), _) => replication_failure(master, leader).map(str::to_owned),
        (None, Some(name)) if name != master.name && master.probe.known().is_none() => {
            Some("it has not reported whether it serves".to_owned())
        }
        (None, _) => None,
    });
    let (status, probe) = (master.status.known(), master.probe.known());
    MasterVerdict {
        name: master.name.clone(),
        learner: master.learner,
        reachable: status.is_some(),
        alarms: status.map(|status| status.alarms.clone()).unwrap_or_default(),
        declared_standby: status.and_then(|status| status.declared_standby),
        serving: error.is_none() && leader_name.is_some(),
        error: error.unwrap_or_default(),
        unreachable_peers: probe.map(|probe| probe.unreachable.clone()).unwrap_or_default(),
        ..MasterVerdict::default()
    }
}

/// Fills in zones and roles from the newest membership.
fn add_attributes(masters: &mut [MasterVerdict], seen: &Observations, members: &[Member]) {
    // The observer may have missed a swap, and roles from two memberships do not add up.
    let has_swaps = members.iter().any(|one| one.standby || one.incoming || one.outgoing);
    for (master, observed) in masters.iter_mut().zip(&seen.masters) {
        let Some(member) = members.iter().find(|one| one.name == master.name) else { continue };
        let zone = match member.zone.as_str() {
            "" => node_of(seen, observed).and_then(node::zone).unwrap_or_default(),
            own => own,
        };
        zone.clone_into(&mut master.zone);
        if has_swaps {
            (master.learner, master.standby) = (member.learner, member.standby);
            (master.incoming, master.outgoing) = (member.incoming, member.outgoing);
        }
    }
}

/// Finds the masters that do not answer the observer, but are in contact with some other master.
fn add_signs_of_life(masters: &mut [MasterVerdict], seen: &Observations, members: &[Member]) {
    let probes = || seen.masters.iter().filter_map(|one| one.probe.known());
    for master in masters {
        let name = &master.name;
        let calls = || probes().flat_map(|probe| &probe.callers).filter(|it| it.name == *name);
        master.running = master.reachable
            || calls().next().is_some()
            || members.iter().any(|it| it.name == *name && is_recent(it.last_contact_ms))
            // A master that cannot read may not know all members.
            || probes().any(|it| it.read_error.is_empty() && !it.unreachable.contains(name));
        if let Some(call) = calls().find(|it| !master.reachable && !it.starting.is_empty()) {
            master.error = format!("its process runs, and is {}", call.starting);
        }
    }
}

/// Why a master does not serve, by its own responses.
fn own_failure(master: &MasterObservation) -> Option<String> {
    if let Some(alarm) = master.status.known().and_then(disabling_alarm) {
        return Some(alarm.to_owned());
    }
    match (&master.status, &master.probe) {
        (Seen::Unknown(error), _) | (Seen::Known(_), Seen::Unknown(error)) => Some(error.clone()),
        (Seen::Unsupported, _) => Some("what responds at its URL is no master".to_owned()),
        (_, Seen::Known(probe)) if !probe.read_error.is_empty() => Some(probe.read_error.clone()),
        _ => None,
    }
}

/// Why a master does not serve, by the leader's status.
fn replication_failure(
    master: &MasterObservation,
    leader: &StatusResponse,
) -> Option<&'static str> {
    let status = master.status.known();
    if status.is_some_and(|status| other_incarnation(status, leader)) {
        return Some("it belongs to another cluster with the same id");
    }
    let Some(member) = leader.members.iter().find(|member| member.name == master.name) else {
        return (!leader.members.is_empty()).then_some("the leader does not list it as a member");
    };
    if !is_recent(member.last_contact_ms) {
        return Some("the leader cannot reach it");
    }
    // One that has gone back in time has less than the leader believes.
    let lag = member.lag.unwrap_or(u64::MAX);
    let believed = leader.last_index.saturating_sub(lag);
    let missing = status.map_or(0, |status| believed.saturating_sub(status.last_index));
    (master.probe.known().is_none() && lag.max(missing) > MAX_LAG)
        .then_some("it lags behind the leader")
}

fn other_incarnation(one: &StatusResponse, other: &StatusResponse) -> bool {
    one.incarnation != 0 && other.incarnation != 0 && one.incarnation != other.incarnation
}

/// The masters that respond for another cluster than the newest of the `answers`, under its ID.
fn rivals(answers: Vec<&StatusResponse>) -> Vec<&str> {
    let informed = answers.iter().copied().filter(|one| !one.members.is_empty());
    let newest = informed.max_by_key(|one| (one.term, one.role == "leader", one.applied_index));
    let Some(newest) = newest else { return Vec::new() };
    let knows = |status: &StatusResponse, name: &str| status.members.iter().any(|m| m.name == name);
    let is_rival = |status: &&StatusResponse| {
        // A deposed leader has no quorum, and is a member.
        let leads_apart = status.has_quorum && !knows(newest, &status.name);
        // A member's name on an empty disk: it leads a cluster that has never had our leader.
        let leads_alone =
            status.role == "leader" && !status.members.is_empty() && !knows(status, &newest.name);
        status.cluster_id == newest.cluster_id
            && (other_incarnation(status, newest) || leads_apart || leads_alone)
    };
    answers.into_iter().filter(is_rival).map(|status| status.name.as_str()).collect()
}
