//! Autopilot: removes a master that has been lost for a set time, if the cluster can do without it.

use crate::model::{Cluster, Master, Plan, Presence, Role, Step, countdown};

pub(crate) fn remove(cluster: &Cluster) -> Plan {
    let after = cluster.settings.remove_after;
    if after.is_zero() {
        return Plan::Rest;
    }
    let members = cluster.with_role(Role::Voter).chain(cluster.with_role(Role::Standby));
    Plan::first(members.filter(|it| it.presence != Presence::Running).map(|lost| {
        let text = format!("autopilot removes {}", lost.name);
        let replacement = replacement(cluster, lost);
        let obstacle = obstacle(cluster, lost, replacement.is_some());
        match obstacle.or_else(|| countdown(lost.past.lost_for, after)) {
            Some(when) => Plan::Wait(format!("{text} {when}")),
            None => {
                let step = Step::Remove { lost: lost.id, replacement: replacement.map(|it| it.id) };
                Plan::Step(step, format!("{text}, which no master is in contact with"))
            }
        }
    }))
}

/// A master that has joined since `lost` was lost; a voter, if that is one.
fn replacement<'a>(cluster: &'a Cluster, lost: &Master) -> Option<&'a Master> {
    cluster.masters.iter().find(|it| {
        let has_role = it.votes() || (it.role == Role::Standby && !lost.votes());
        has_role && it.is_serving && it.past.joined_ago.is_some_and(|ago| ago < lost.past.lost_for)
    })
}

fn obstacle(cluster: &Cluster, lost: &Master, is_replaced: bool) -> Option<String> {
    let voters = cluster.with_role(Role::Voter);
    let (total, live) = (voters.clone().count(), voters.filter(|it| it.is_serving).count());
    if live * 2 <= total {
        return Some("once most voters serve".to_owned());
    }
    if !lost.votes() && live < total {
        return Some("once all voters serve".to_owned());
    }
    if lost.votes() && !is_replaced && (live < 3 || live % 2 == 0) {
        return Some("once a replacement has joined".to_owned());
    }
    // Two masters behind a partition still reach each other.
    let is_unheard =
        |it: &&Master| it.id != lost.id && !it.is_serving && it.presence != Presence::Stopped;
    cluster.masters.iter().find(is_unheard).map(|other| {
        format!(
            "once {0} serves, because it may be in contact with {0}; if {1} is gone, run `quorate \
             members remove {1}`",
            other.name, lost.name
        )
    })
}
