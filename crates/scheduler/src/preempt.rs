//! Preemption: selects a node and the lower-priority pods to evict from it so that a pending pod
//! fits.

use std::cmp::Reverse;

use quorate_objects::pod::Resources;

use crate::filter::{self, NodeView, PodRules};
use crate::score;
use crate::snapshot::{AssignedPod, Class, ClusterSnapshot, PodId, PodKey, VolumeRule};

/// A node, and the pods to evict from it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Preemption {
    pub node: String,
    /// A minimal set of pods to delete. Empty if already terminating pods free enough capacity.
    pub victims: Vec<PodKey>,
    /// Number of victims whose eviction violates a PDB.
    pub violations: usize,
}

/// The cost of a candidate; lowest wins. Compares PDB violations, the highest victim priority, the
/// sum of priorities, the number of victims, their start time (latest wins), and a tie-break.
type Cost = (usize, i64, i64, usize, Reverse<i64>, Reverse<u64>);

/// A search for victims whose eviction lets a pod fit.
pub(crate) struct PreemptionSearch<'a> {
    pub snapshot: &'a ClusterSnapshot,
    pub key: &'a PodKey,
    pub class: &'a Class,
    pub rules: &'a PodRules<'a>,
    pub volumes: &'a [VolumeRule],
    pub ticket: u64,
}

struct Candidate {
    slot: usize,
    victims: Vec<PodId>,
    violations: usize,
}

impl PreemptionSearch<'_> {
    /// Picks the cheapest of the first `most` nodes in `slots` on which preemption makes the pod
    /// fit.
    pub fn run(&self, slots: impl Iterator<Item = usize>, most: usize) -> Option<Preemption> {
        let priority = self.class.needs().priority;
        let lower = |slot: &usize| {
            let priorities = &self.snapshot.nodes()[*slot].priorities;
            priorities.first_key_value().is_some_and(|(lowest, _)| *lowest < priority)
        };
        let candidates = slots.filter(lower).filter_map(|slot| self.on(slot));
        let best = candidates.take(most.max(1)).min_by_key(|candidate| self.cost(candidate))?;
        for id in &best.victims {
            let victim = self.snapshot.pod(*id).map(|pod| (pod.slot, pod.class.needs().priority));
            assert!(
                victim.is_some_and(|(slot, theirs)| slot == best.slot && theirs < priority),
                "a victim must be in slot {} and below priority {priority}, but is at {victim:?}",
                best.slot
            );
        }
        let keys = best.victims.iter().filter_map(|id| self.snapshot.pod(*id));
        Some(Preemption {
            node: self.snapshot.nodes()[best.slot].name.to_string(),
            victims: keys.map(|pod| pod.key.clone()).collect(),
            violations: best.violations,
        })
    }

    /// Selects a minimal set of victims on a node, or `None` if preemption cannot make the pod fit.
    fn on(&self, slot: usize) -> Option<Candidate> {
        let priority = self.class.needs().priority;
        let pods = self.snapshot.nodes()[slot].pods.iter();
        let lower: Vec<(PodId, &AssignedPod)> = pods
            .filter_map(|id| Some((*id, self.snapshot.pod(*id)?)))
            .filter(|(_, pod)| pod.class.needs().priority < priority)
            .collect();
        let mut without: Vec<PodId> = lower.iter().map(|(id, _)| *id).collect();
        let requests = lower.iter().map(|(_, pod)| pod.class.needs().requests);
        let mut freed = requests.fold(Resources::default(), Resources::plus);
        if without.is_empty() || !self.fits(slot, &without, freed) {
            return None;
        }
        // Terminating pods are free to remove. Try to spare the others: first those whose eviction
        // would violate a PDB, then by descending priority.
        let mut may_stay: Vec<(bool, PodId, &AssignedPod)> =
            lower.into_iter().filter(|(_, p)| !p.deleting).map(|(id, p)| (true, id, p)).collect();
        let order = |pod: &AssignedPod| (Reverse(pod.class.needs().priority), pod.since, pod.hash);
        may_stay.sort_by(|(_, _, a), (_, _, b)| {
            order(a).cmp(&order(b)).then_with(|| a.key.cmp(&b.key))
        });
        let mut account = self.snapshot.budgets.account();
        for (within, _, pod) in may_stay.iter_mut() {
            *within = account.take(pod.class.needs());
        }
        may_stay.sort_by_key(|(within, _, _)| *within);
        let (mut victims, mut violations) = (Vec::new(), 0);
        for (within, id, pod) in may_stay {
            let Some(at) = without.iter().position(|other| *other == id) else { continue };
            without.swap_remove(at);
            let less = freed.minus(pod.class.needs().requests);
            if self.fits(slot, &without, less) {
                freed = less;
            } else {
                without.push(id);
                victims.push(id);
                violations += usize::from(!within);
            }
        }
        Some(Candidate { slot, victims, violations })
    }

    /// Whether the pod fits once the pods in `without` are gone. `freed` is their total requests.
    fn fits(&self, slot: usize, without: &[PodId], freed: Resources) -> bool {
        let view = NodeView { snapshot: self.snapshot, slot, without, freed };
        filter::check(self.class.needs(), view, Some(self.key)).is_ok()
            && filter::check_volumes(self.volumes, view).is_ok()
            && self.rules.check(view).is_ok()
    }

    fn cost(&self, candidate: &Candidate) -> Cost {
        let pods = || candidate.victims.iter().filter_map(|id| self.snapshot.pod(*id));
        let priority = |pod: &AssignedPod| i64::from(pod.class.needs().priority);
        let highest = pods().map(priority).max().unwrap_or(i64::MIN);
        let oldest = pods().filter(|pod| priority(pod) == highest).map(|pod| pod.since).min();
        let hash = self.snapshot.nodes()[candidate.slot].hash;
        (
            candidate.violations,
            highest,
            // Offset priorities to be non-negative, so that an extra victim never lowers the cost.
            pods().map(|pod| priority(pod) - i64::from(i32::MIN)).sum(),
            candidate.victims.len(),
            Reverse(oldest.unwrap_or(i64::MAX)),
            Reverse(score::tie_break(self.ticket, hash)),
        )
    }
}

#[cfg(test)]
#[path = "preempt_test.rs"]
mod tests;
