//! The rules that transfer leadership. Elections ignore priorities, so a failover never waits for a
//! preferred master.

use std::cmp::Reverse;
use std::time::Duration;

use crate::model::{Cluster, Master, Plan, Role, Step, countdown};
use crate::votes;

/// How long a voter must have been able to lead. It doubles with each recent transfer to that voter,
/// because it may be leading that makes it fail.
const MIN_ABLE: Duration = Duration::from_secs(3);

/// Transfers leadership to the voter with the highest priority among the candidates that can lead.
fn transfer(cluster: &Cluster, is_candidate: impl Fn(&Master) -> bool, why: &str) -> Plan {
    let others = cluster.with_role(Role::Voter).filter(|it| it.id != cluster.leader);
    let mut candidates: Vec<_> = others.filter(|it| is_candidate(it)).collect();
    candidates.sort_by_key(|it| Reverse(it.priority));
    Plan::first(candidates.into_iter().map(|next| {
        // The node controller of a leader that reaches fewer nodes would transfer leadership back.
        let nodes = || format!("{} reaches fewer nodes than the leader", next.name);
        let obstacle = cluster.why_unfit(next).or_else(|| (!next.reaches_nodes).then(nodes));
        let needed = MIN_ABLE.saturating_mul(2_u32.saturating_pow(next.past.transfers));
        let delay = obstacle.map(|obstacle| format!("once it can; now {obstacle}"));
        let text = format!("{why}, so {} takes over as the leader", next.name);
        match delay.or_else(|| countdown(next.past.able_to_lead_for, needed)) {
            Some(when) => Plan::Wait(format!("{text} {when}")),
            None => Plan::Step(Step::TransferLeadership(next.id), text),
        }
    }))
}

/// `plan`, which takes the vote of `outgoing`; but a leader first transfers leadership.
pub(crate) fn unless_leading(cluster: &Cluster, outgoing: &Master, plan: Plan) -> Plan {
    if outgoing.id != cluster.leader {
        return plan;
    }
    transfer(cluster, |_| true, &format!("{} is to give up its vote", outgoing.name))
}

pub(crate) fn follow_priority(cluster: &Cluster) -> Plan {
    let Some(leader) = cluster.masters.iter().find(|it| it.id == cluster.leader) else {
        return Plan::Rest;
    };
    if cluster.with_role(Role::Voter).all(|it| it.priority <= leader.priority) {
        return Plan::Rest;
    }
    // It would only have to pass leadership on again.
    let outgoing = votes::next_outgoing(cluster);
    let is_preferred = |it: &Master| it.priority > leader.priority && Some(it.id) != outgoing;
    transfer(cluster, is_preferred, &format!("{} has a lower priority", leader.name))
}
