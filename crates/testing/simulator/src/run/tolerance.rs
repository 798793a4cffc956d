//! Judges swaps by the faults that were really in place, whatever the masters made of them.

use std::collections::{BTreeSet, VecDeque};

use quorate_chaos::history::Nanos;

use crate::cluster::Cluster;
use crate::plan::ZONES;
use crate::world::{Condition, DiskFault, Machine};

/// A leader may act on what was true this long before its last status without the swap: the swap
/// delay, and a verdict.
const MEMORY_NANOS: Nanos = 8_000_000_000;

/// A set of masters, as bits in the order of [`Cluster::master_machines`].
type Set = u32;

/// The state of the masters at one instant.
#[derive(PartialEq, Eq)]
struct Sample {
    working: Set,
    /// Those that have had a file damaged, and may or may not have repaired it yet.
    damaged: Set,
    /// Those with a full disk or a clock that is off by minutes.
    alarmed: Set,
    /// Pairs of masters.
    broken_links: Vec<Set>,
}

/// Each state with the last time at which it was seen, oldest first.
#[derive(Default)]
pub(super) struct Reality(VecDeque<(Nanos, Sample)>);

fn set_of(cluster: &Cluster, is_in: impl Fn(&Machine) -> bool) -> Set {
    let machines = cluster.master_machines.iter().enumerate();
    machines.filter(|(_, it)| is_in(it)).map(|(at, _)| 1 << at).sum()
}

impl Sample {
    fn take(cluster: &Cluster) -> Self {
        let has =
            |machine: &Machine, is: fn(&Condition) -> bool| machine.conditions().iter().any(is);
        let stops = |it: &Condition| {
            !matches!(
                it,
                Condition::Link { .. } | Condition::ClockOffset { .. } | Condition::Damaged
            )
        };
        let alarms = |it: &Condition| match it {
            Condition::ClockOffset { seconds } => seconds.abs() >= 600,
            other => *other == Condition::Disk(DiskFault::Full),
        };
        let mut broken_links = Vec::new();
        for (at, machine) in cluster.master_machines.iter().enumerate() {
            for condition in machine.conditions() {
                let Condition::Link { peers, .. } = condition else { continue };
                let others = cluster.master_machines.iter().enumerate();
                let cut = others.filter(|(_, other)| peers.contains(&other.address));
                broken_links.extend(cut.map(|(other, _)| 1 << at | 1 << other));
            }
        }
        Self {
            working: set_of(cluster, |it| it.pid().is_some() && !has(it, stops)),
            damaged: set_of(cluster, |it| has(it, |it| *it == Condition::Damaged)),
            alarmed: set_of(cluster, |it| has(it, alarms)),
            broken_links,
        }
    }

    /// How many masters may fail, and how many zones.
    fn tolerance(&self, voters: Set, failed: Set, zones: [Set; 3]) -> (i64, usize) {
        let spare = |lost: Set| {
            let left = voters & self.working & !failed & !lost;
            let is_group =
                |set: &Set| set & !left == 0 && self.broken_links.iter().all(|it| set & it != *it);
            let largest = (0..=left).filter(is_group).map(Set::count_ones).max().unwrap_or(0);
            i64::from(largest) - i64::from(voters.count_ones() / 2 + 1)
        };
        (spare(0), zones.into_iter().filter(|zone| spare(*zone) >= 0).count())
    }

    fn harm(&self, before: Set, after: Set, zones: [Set; 3]) -> Option<String> {
        let fall = |failed: Set| {
            let [old, new] = [before, after].map(|voters| self.tolerance(voters, failed, zones));
            (new.0 < old.0 || new.1 < old.1).then_some((old, new))
        };
        if let Some((old, new)) = fall(self.damaged).and(fall(0)) {
            return Some(format!(
                "the tolerance of masters and zones fell from {old:?} to {new:?}"
            ));
        }
        (after & !before & self.alarmed != 0)
            .then(|| "a master with an alarm got a vote".to_owned())
    }
}

impl Reality {
    pub(super) fn sample(&mut self, cluster: &Cluster, now: Nanos) {
        let sample = Sample::take(cluster);
        self.0.pop_back_if(|(_, last)| *last == sample);
        self.0.push_back((now, sample));
    }

    /// Drops what cannot explain a swap that a leader had not begun at `now`.
    pub(super) fn forget(&mut self, now: Nanos) {
        while self.0.len() > 1 && self.0.pop_front_if(|(at, _)| *at + MEMORY_NANOS < now).is_some()
        {
        }
    }

    /// The harm of a swap, if it did harm in every state on which it may have been decided.
    pub(super) fn harm(
        &self,
        cluster: &Cluster,
        before: &BTreeSet<String>,
        after: &BTreeSet<String>,
    ) -> Option<String> {
        let [old, new] =
            [before, after].map(|names| set_of(cluster, |it| names.contains(&it.name)));
        let zones = ZONES.map(|zone| set_of(cluster, |it| it.zone.get() == Some(&zone)));
        let harms: Option<Vec<_>> = self.0.iter().map(|(_, it)| it.harm(old, new, zones)).collect();
        Some(format!("{before:?} became {after:?}, and {}", harms?.pop()?))
    }
}
