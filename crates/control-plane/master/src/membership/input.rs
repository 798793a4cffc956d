//! The planner's input, from the membership, the roster and the monitor's verdict.

use std::time::Duration;

use quorate_health::Verdict;
use quorate_health::control_plane::MasterVerdict;
use quorate_objects::kinds;
use quorate_planner::{Cluster, Master, Past, Presence, Role, Settings};
use quorate_registry::Registry;
use quorate_store::{Member, MemberStatus, Roster, StoreStatus};

const QUERY_TIMEOUT: Duration = Duration::from_millis(500);

/// Whether the verdict is of the present term and members, and no change of voters is in progress.
pub(super) fn is_about(verdict: &Verdict, status: &StoreStatus) -> bool {
    let is_same = |(judged, MemberStatus { member, .. }): (&MasterVerdict, &MemberStatus)| {
        (&judged.name, judged.learner) == (&member.name, member.learner)
            && !(member.incoming || member.outgoing)
    };
    verdict.term == status.leadership.term
        && verdict.masters.len() == status.members.len()
        && verdict.masters.iter().zip(&status.members).all(is_same)
}

/// The verdict must be [about](is_about) `status`. A member lags if the leader knows that it lacks the
/// entry `index`.
pub(super) fn cluster(
    status: &StoreStatus,
    verdict: &Verdict,
    roster: &Roster,
    settings: Settings,
    index: u64,
) -> Cluster {
    let id_of = |name: &String| {
        status.members.iter().find(|it| it.member.name == *name).map(|it| it.member.id)
    };
    let master = |(judged, known): (&MasterVerdict, &MemberStatus)| {
        let member = &known.member;
        let lags = status.leadership.ready.is_some() && known.matched_index < Some(index);
        Master {
            id: member.id,
            name: match member.name.as_str() {
                "" => format!("member {:x}", member.id),
                name => name.to_owned(),
            },
            role: role(member),
            declared_standby: roster.standbys.get(&member.name).copied(),
            zone: judged.zone.clone(),
            priority: member.leader_priority,
            is_serving: judged.serving,
            problem: problem(judged).or_else(|| lags.then(|| "lags behind the leader".to_owned())),
            presence: presence(judged),
            unreachable: judged.unreachable_peers.iter().filter_map(id_of).collect(),
            reaches_nodes: true,
            was_unfit: member.was_unfit,
            past: Past::default(),
        }
    };
    Cluster {
        masters: verdict.masters.iter().zip(&status.members).map(master).collect(),
        leader: status.leadership.leader.as_ref().map_or(0, |it| it.id),
        seats: roster.voters as usize,
        settings,
    }
}

pub(super) fn role(member: &Member) -> Role {
    match member {
        Member { learner: false, .. } => Role::Voter,
        Member { standby: true, .. } => Role::Standby,
        Member { joining: true, .. } => Role::Joining,
        _ => Role::Learner,
    }
}

fn problem(judged: &MasterVerdict) -> Option<String> {
    if !judged.reachable {
        return Some("does not answer the leader".to_owned());
    }
    let alarm = judged.alarms.first().map(|alarm| format!("has the alarm {alarm}"));
    alarm.or_else(|| (!judged.serving).then(|| "is not serving".to_owned()))
}

fn presence(judged: &MasterVerdict) -> Presence {
    if judged.running {
        Presence::Running
    } else if judged.error.to_lowercase().contains("connection refused") {
        Presence::Stopped
    } else {
        Presence::Silent
    }
}

/// Asks the other voters how many nodes they reach, if the planner may transfer leadership.
pub(super) async fn add_reach(cluster: &mut Cluster, registry: &Registry, grace: Duration) {
    let Some(first) = cluster.masters.first() else { return };
    let is_ordinary = |it: &Master| {
        it.role == Role::Voter && it.declared_standby != Some(true) && it.priority == first.priority
    };
    if cluster.masters.iter().all(is_ordinary) {
        return;
    }
    let nodes: Vec<String> =
        registry.cache().list(&kinds::NODE, None).iter().map(|it| it.name().to_owned()).collect();
    if nodes.is_empty() {
        return;
    }
    let seen = nodes.iter().filter_map(|node| registry.heartbeats().last_here(node));
    let own = seen.filter(|at| at.elapsed() < grace).count();
    let others = registry.query_peer_heartbeats(nodes, grace, QUERY_TIMEOUT).await;
    for master in &mut cluster.masters {
        master.reaches_nodes = others.iter().any(|(id, count)| *id == master.id && *count >= own);
    }
}
