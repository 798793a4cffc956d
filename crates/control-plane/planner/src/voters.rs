//! A present or possible set of voters, and how it compares with another.

use std::cmp::Reverse;

use quorate_health::control_plane::largest_group;

use crate::model::{Cluster, Master, Role};

#[derive(Clone)]
pub(crate) struct Voters<'a> {
    cluster: &'a Cluster,
    pub members: Vec<&'a Master>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Tolerance {
    /// Negative if no majority reaches each other.
    machines: isize,
    /// The number of zones whose loss would end the quorum.
    zones: Reverse<usize>,
}

/// How well votes are placed if all are healthy. Less is better.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Placement {
    /// The sum of the squares of the votes per zone, which is least for an even spread.
    pub concentration: usize,
    pub standbys: usize,
}

impl<'a> Voters<'a> {
    pub fn of(cluster: &'a Cluster) -> Self {
        Self { cluster, members: cluster.with_role(Role::Voter).collect() }
    }

    pub fn len(&self) -> usize {
        self.members.len()
    }

    pub fn changed(&self, outgoing: Option<&Master>, incoming: &[&'a Master]) -> Self {
        let staying = self.members.iter().filter(|it| outgoing.is_none_or(|out| out.id != it.id));
        Self { cluster: self.cluster, members: staying.chain(incoming).copied().collect() }
    }

    /// Each zone of the cluster once.
    fn zones(&self) -> impl Iterator<Item = &'a str> {
        let masters = &self.cluster.masters;
        let is_first = |(at, it): &(usize, &Master)| {
            masters[..*at].iter().all(|before| before.zone != it.zone)
        };
        masters.iter().enumerate().filter(is_first).map(|(_, it)| it.zone.as_str())
    }

    /// How many more may fail once `lost_zone` has.
    fn spare(&self, lost_zone: Option<&str>) -> isize {
        let mut left = self.members.clone();
        left.retain(|it| it.is_serving && Some(it.zone.as_str()) != lost_zone);
        let working = largest_group(&left, &Master::is_linked_to).len();
        working.cast_signed() - (self.len() / 2 + 1).cast_signed()
    }

    fn tolerance(&self) -> Tolerance {
        let fatal = self.zones().filter(|zone| !zone.is_empty() && self.spare(Some(zone)) < 0);
        Tolerance { machines: self.spare(None), zones: Reverse(fatal.count()) }
    }

    fn votes_in(&self, zone: &str) -> usize {
        self.members.iter().filter(|it| it.zone == zone).count()
    }

    /// The number of zones with at least half of the votes.
    pub fn critical_zones(&self) -> usize {
        self.zones()
            .filter(|zone| !zone.is_empty() && self.votes_in(zone) * 2 >= self.len())
            .count()
    }

    pub fn placement(&self) -> Placement {
        Placement {
            concentration: self.zones().map(|zone| self.votes_in(zone).pow(2)).sum(),
            standbys: self.members.iter().filter(|it| it.is_declared_standby()).count(),
        }
    }

    /// Higher is better.
    pub fn rank(&self) -> impl Ord + use<> {
        (self.tolerance(), Reverse(self.placement()))
    }

    /// Why these voters are less safe than `before`, as far as machines and links go.
    pub fn harm_to_machines(&self, before: &Self) -> Option<String> {
        let (old, new) = (before.spare(None), self.spare(None));
        if new > old {
            return None;
        }
        for incoming in self.members.iter().filter(|it| !it.votes()) {
            let is_missed = |it: &&&Master| it.is_serving && !it.is_linked_to(incoming);
            if let Some(missed) = self.members.iter().find(is_missed) {
                return Some(format!("{} has no link to {}", incoming.name, missed.name));
            }
        }
        (new < old).then(|| "the cluster would survive the loss of fewer masters".to_owned())
    }

    /// Why these voters are less safe than `before`.
    pub fn harm(&self, before: &Self) -> Option<String> {
        self.harm_to_machines(before).or_else(|| {
            (self.tolerance().zones < before.tolerance().zones)
                .then(|| "the quorum would depend on one more zone".to_owned())
        })
    }
}
