//! The rules that move votes.

use std::cmp::Reverse;

use crate::leader;
use crate::model::{Cluster, Id, Master, Plan, Role, Step, countdown};
use crate::voters::Voters;

/// With fewer, every copy of the log counts.
const MIN_VOTERS_AFTER_DEMOTION: usize = 3;

struct Swap<'a> {
    outgoing: &'a Master,
    incoming: &'a Master,
    after: Voters<'a>,
}

impl Swap<'_> {
    /// Whether it spreads the votes more evenly, or returns one home without spreading them less. Nothing
    /// is known about the spread unless both have a zone.
    fn is_gain(&self, before: &Voters<'_>) -> bool {
        let (old, new) = (before.placement(), self.after.placement());
        let is_homeward = new.standbys < old.standbys;
        if self.outgoing.zone.is_empty() || self.incoming.zone.is_empty() {
            return is_homeward;
        }
        // An even split is spread well, but depends on both of its zones.
        new < old && (is_homeward || self.after.critical_zones() <= before.critical_zones())
    }

    fn step(&self, cluster: &Cluster, is_unfit: bool, why: &str) -> Plan {
        let Self { outgoing, incoming, .. } = self;
        let step = Step::Swap { outgoing: outgoing.id, incoming: incoming.id, is_unfit };
        let text = format!("{} takes the vote of {}, because {why}", incoming.name, outgoing.name);
        leader::unless_leading(cluster, outgoing, Plan::Step(step, text))
    }

    fn wait(&self, when: &str) -> Plan {
        Plan::Wait(format!(
            "{} takes the vote of {} {when}",
            self.incoming.name, self.outgoing.name
        ))
    }
}

/// All swaps of a voter for a master with this role, the best first. A sole voter is never replaced.
fn swaps<'a>(cluster: &'a Cluster, before: &Voters<'a>, role: Role) -> Vec<Swap<'a>> {
    let mut swaps = Vec::new();
    if cluster.settings.swap_after.is_zero() || before.len() < 2 {
        return swaps;
    }
    for incoming in cluster.with_role(role) {
        for &outgoing in &before.members {
            let after = before.changed(Some(outgoing), &[incoming]);
            swaps.push(Swap { outgoing, incoming, after });
        }
    }
    swaps.sort_by_cached_key(|it| (Reverse(it.after.rank()), it.outgoing.id == cluster.leader));
    swaps
}

fn why_unhealthy(master: &Master) -> Option<String> {
    Some(format!("{} {}", master.name, master.problem.as_ref()?))
}

fn why_a_voter_is_unfit(cluster: &Cluster) -> Option<String> {
    cluster.with_role(Role::Voter).find_map(|it| cluster.why_unfit(it))
}

fn once_resolved(obstacle: String) -> String {
    format!("once that is safe; now {obstacle}")
}

/// When a standby may get a vote that the cluster needs, unless that is now.
fn needed_vote_delay(cluster: &Cluster, standby: &Master) -> Option<String> {
    let (past, settings) = (standby.past, cluster.settings);
    // The first demotion is free: the verdict may have been wrong.
    let backoff = countdown(past.demoted_ago, settings.backoff(past.demotions));
    let backoff = backoff.filter(|_| past.demotions > 1);
    let backoff = backoff.map(|when| format!("{when}, because it keeps losing its vote"));
    backoff.or_else(|| countdown(past.healthy_for, settings.settle()))
}

/// A standby borrows the vote of a voter that has been lost or unfit for the swap delay.
pub(crate) fn borrow(cluster: &Cluster) -> Plan {
    let before = Voters::of(cluster);
    if before.members.iter().all(|it| cluster.is_fit(it)) {
        return Plan::Rest;
    }
    let mut swaps = swaps(cluster, &before, Role::Standby);
    // So that the reason to wait is about a standby that can help, if there is one.
    swaps.sort_by_key(|it| it.incoming.problem.is_some());
    Plan::first(swaps.iter().map(|swap| {
        let Some(why) = cluster.why_unfit(swap.outgoing) else { return Plan::Rest };
        let obstacle = why_unhealthy(swap.incoming).or_else(|| swap.after.harm(&before));
        let delay = obstacle
            .map(once_resolved)
            .or_else(|| countdown(swap.outgoing.past.unfit_for, cluster.settings.swap_after))
            .or_else(|| needed_vote_delay(cluster, swap.incoming));
        match delay {
            Some(when) => swap.wait(&when),
            None => swap.step(cluster, true, &why),
        }
    }))
}

/// The standby that should take the vote of a member that the operator removes.
#[must_use]
pub fn successor(cluster: &Cluster, voter: Id) -> Option<Id> {
    let before = Voters::of(cluster);
    let is_ready = |it: &Swap<'_>| {
        it.outgoing.id == voter
            && it.incoming.problem.is_none()
            && it.after.harm_to_machines(&before).is_none()
    };
    swaps(cluster, &before, Role::Standby).into_iter().find(is_ready).map(|it| it.incoming.id)
}

/// How many healthy masters are declared voters, and how many masters should therefore vote.
fn wanted(cluster: &Cluster) -> (usize, usize) {
    let is_declared = |it: &&Master| {
        let is_voter = it.declared_standby.map_or(it.role == Role::Joining, |standby| !standby);
        is_voter && it.role != Role::Learner && it.problem.is_none()
    };
    let declared = cluster.masters.iter().filter(is_declared).count();
    (declared, declared.max(cluster.seats))
}

/// A master that was added as a voter gets its vote: from a standby, if one has its seat.
pub(crate) fn admit(cluster: &Cluster) -> Plan {
    let before = Voters::of(cluster);
    let is_full = before.len() >= wanted(cluster).1 && why_a_voter_is_unfit(cluster).is_none();
    let joining = cluster.with_role(Role::Joining).filter(|it| !it.is_declared_standby());
    Plan::first(joining.map(|new| {
        let harm = || before.changed(None, &[new]).harm_to_machines(&before);
        if let Some(obstacle) = why_unhealthy(new).or_else(harm) {
            return Plan::Wait(format!("{} gets its vote {}", new.name, once_resolved(obstacle)));
        }
        let takes_seat = |it: &Swap<'_>| {
            is_full
                && it.incoming.id == new.id
                && it.outgoing.is_declared_standby()
                && it.is_gain(&before)
                && it.after.harm(&before).is_none()
        };
        match swaps(cluster, &before, Role::Joining).into_iter().find(takes_seat) {
            Some(swap) => swap.step(cluster, false, "it has joined as a voter"),
            None => Plan::Step(Step::Promote(vec![new.id]), format!("{} gets its vote", new.name)),
        }
    }))
}

/// Standbys get the votes that are missing. Two at once where one would only make their number even.
pub(crate) fn fill(cluster: &Cluster) -> Plan {
    let (before, (declared, wanted)) = (Voters::of(cluster), wanted(cluster));
    if cluster.settings.swap_after.is_zero() || before.len() >= wanted {
        return Plan::Rest;
    }
    let standbys: Vec<_> = cluster.with_role(Role::Standby).collect();
    let mut groups = Vec::new();
    for (at, &one) in standbys.iter().enumerate() {
        groups.push(vec![one]);
        groups.extend(standbys[..at].iter().map(|&other| vec![other, one]));
    }
    groups.retain(|group| {
        let count = before.len() + group.len();
        count <= declared || (count <= wanted && count % 2 == 1)
    });
    groups.sort_by_cached_key(|group| Reverse(before.changed(None, group).rank()));
    Plan::first(groups.iter().map(|group| {
        let names = Vec::from_iter(group.iter().map(|it| it.name.as_str())).join(" and ");
        let text = format!("{} of {wanted} masters vote; a vote goes to {names}", before.len());
        let obstacle = group.iter().find_map(|it| why_unhealthy(it));
        let obstacle = obstacle.or_else(|| {
            let harm = before.changed(None, group).harm(&before)?;
            Some(format!("{harm}; `quorate members promote` overrides this"))
        });
        let delay = || group.iter().find_map(|it| needed_vote_delay(cluster, it));
        match obstacle.map(once_resolved).or_else(delay) {
            Some(when) => Plan::Wait(format!("{text} {when}")),
            None => Plan::Step(Step::Promote(group.iter().map(|it| it.id).collect()), text),
        }
    }))
}

/// The members that are not known to be declared standbys, healthy or not.
fn possible_voters(cluster: &Cluster) -> usize {
    let members = cluster.masters.iter().filter(|it| it.role != Role::Learner);
    members.filter(|it| it.declared_standby != Some(true)).count()
}

/// Says why a declared standby votes for good.
pub(crate) fn explain_seat(cluster: &Cluster) -> Plan {
    let (voters, declared) = (Voters::of(cluster), possible_voters(cluster));
    match voters.members.iter().find(|it| it.is_declared_standby() && declared < voters.len()) {
        Some(standby) => Plan::Wait(format!(
            "{} votes despite --standby until a master joins without that flag, because the cluster \
             has {} seats and {declared} such masters (docs/reference/zones.md)",
            standby.name,
            voters.len()
        )),
        None => Plan::Rest,
    }
}

/// A voter too many becomes a standby. Declared voters that are away keep their seats.
pub(crate) fn demote(cluster: &Cluster) -> Plan {
    let before = Voters::of(cluster);
    let wanted = possible_voters(cluster).max(cluster.seats).max(MIN_VOTERS_AFTER_DEMOTION);
    if cluster.settings.swap_after.is_zero() || before.len() <= wanted {
        return Plan::Rest;
    }
    // Among equals the newest goes, so that a tie moves nothing.
    let mut voters = before.members.clone();
    voters.sort_by_cached_key(|it| {
        (Reverse(before.changed(Some(it), &[]).rank()), it.id == cluster.leader, Reverse(it.id))
    });
    let stable_for = voters.iter().map(|it| it.past.fit_for).min().unwrap_or_default();
    Plan::first(voters.into_iter().map(|voter| {
        let text = format!(
            "{} masters vote instead of {wanted}; {} becomes a standby",
            before.len(),
            voter.name
        );
        let harm = || before.changed(Some(voter), &[]).harm(&before);
        let obstacle = why_a_voter_is_unfit(cluster).or_else(harm).map(once_resolved);
        match obstacle.or_else(|| countdown(stable_for, cluster.settings.swap_after)) {
            Some(when) => Plan::Wait(format!("{text} {when}")),
            None => {
                leader::unless_leading(cluster, voter, Plan::Step(Step::Demote(voter.id), text))
            }
        }
    }))
}

/// The swaps that would place the votes better, each with what keeps it from being safe.
fn gains<'a>(cluster: &'a Cluster, before: &Voters<'a>) -> Vec<(Swap<'a>, Option<String>)> {
    let with_obstacle = |swap: Swap<'a>| {
        let unfit = cluster.why_unfit(swap.incoming).or_else(|| why_a_voter_is_unfit(cluster));
        let obstacle = unfit.or_else(|| swap.after.harm(before));
        (swap, obstacle)
    };
    let swaps = swaps(cluster, before, Role::Standby).into_iter();
    swaps.filter(|it| it.is_gain(before)).map(with_obstacle).collect()
}

/// Votes return home, or go where they improve the spread, once the receiver has stayed fit.
pub(crate) fn improve(cluster: &Cluster) -> Plan {
    let before = Voters::of(cluster);
    Plan::first(gains(cluster, &before).into_iter().map(|(swap, obstacle)| {
        let past = swap.incoming.past;
        let delay = || countdown(past.fit_for, cluster.settings.backoff(past.demotions));
        if let Some(when) = obstacle.map(once_resolved).or_else(delay) {
            return swap.wait(&when);
        }
        let why = match swap.after.placement().concentration < before.placement().concentration {
            true => "that spreads the votes over the zones",
            false => "a standby only borrows a vote",
        };
        swap.step(cluster, false, why)
    }))
}

/// The voter that is next to lose its vote to a better place, if nothing changes.
pub(crate) fn next_outgoing(cluster: &Cluster) -> Option<Id> {
    let gains = gains(cluster, &Voters::of(cluster));
    let best = gains.into_iter().find(|(_, obstacle)| obstacle.is_none());
    best.map(|(swap, _)| swap.outgoing.id)
}
