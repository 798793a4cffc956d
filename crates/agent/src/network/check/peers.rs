//! Which other nodes the check asks, and what it concludes from their answers. No I/O and no clock:
//! it counts rounds, so a stalled agent blames nobody for the time that it missed.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use rand::seq::IteratorRandom as _;

use super::FAILURE_THRESHOLD;

/// Nodes of each kind that are asked in one round: failing ones, and others.
const SAMPLE: usize = 3;

/// Requests in a row that a node has not answered.
#[derive(Clone, Copy, Default)]
struct Missed {
    small: u32,
    full_size: u32,
}

/// The probes of the nodes that should answer, and the nodes' names.
pub type Targets = BTreeMap<Ipv4Addr, String>;

#[derive(Default)]
pub struct Peers {
    /// Only nodes that owe an answer.
    missed: BTreeMap<Ipv4Addr, Missed>,
    /// Rounds in a row without any answer.
    silent_rounds: u32,
}

/// The result for other nodes.
#[derive(Debug, PartialEq, Eq)]
pub enum Verdict {
    Reachable,
    /// Some answer is missing, but not for long.
    Undecided,
    Isolated,
    Unreachable(Vec<String>),
    LargePacketsLost(Vec<String>),
}

impl Peers {
    /// The probes to ask in this round.
    pub fn begin_round(&mut self, targets: &Targets) -> Vec<Ipv4Addr> {
        self.missed.retain(|address, _| targets.contains_key(address));
        // With a single other node, nobody can tell which of the two is broken.
        self.silent_rounds =
            if targets.len() < 2 { 0 } else { self.silent_rounds.saturating_add(1) };
        let mut failing: Vec<_> = self.missed.iter().map(|(ip, missed)| (*ip, *missed)).collect();
        failing.sort_by_key(|(_, missed)| std::cmp::Reverse(missed.full_size));
        failing.truncate(SAMPLE);
        self.missed = failing.into_iter().collect();
        let others = targets.keys().filter(|address| !self.missed.contains_key(address));
        let mut asked = others.copied().choose_multiple(&mut rand::rng(), SAMPLE);
        asked.extend(self.missed.keys());
        for address in &asked {
            let Missed { small, full_size } = self.missed.entry(*address).or_default();
            (*small, *full_size) = (small.saturating_add(1), full_size.saturating_add(1));
        }
        asked
    }

    /// Records an answer, however late.
    pub fn record_answer(&mut self, from: Ipv4Addr, is_full_size: bool) {
        self.silent_rounds = 0;
        if is_full_size {
            self.missed.remove(&from);
        } else if let Some(missed) = self.missed.get_mut(&from) {
            missed.small = 0;
        }
    }

    pub fn verdict(&self, targets: &Targets) -> Verdict {
        let failed = |count: fn(&Missed) -> u32| -> Vec<String> {
            let over = self.missed.iter().filter(|(_, missed)| count(missed) >= FAILURE_THRESHOLD);
            over.filter_map(|(address, _)| targets.get(address).cloned()).collect()
        };
        let (small, full_size) = (failed(|missed| missed.small), failed(|missed| missed.full_size));
        if self.silent_rounds >= FAILURE_THRESHOLD {
            Verdict::Isolated
        } else if !small.is_empty() {
            Verdict::Unreachable(small)
        } else if !full_size.is_empty() {
            Verdict::LargePacketsLost(full_size)
        } else if self.missed.is_empty() {
            Verdict::Reachable
        } else {
            Verdict::Undecided
        }
    }
}

#[cfg(test)]
#[path = "peers_test.rs"]
mod tests;
