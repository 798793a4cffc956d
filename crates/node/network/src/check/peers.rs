//! Peer selection and verdicts for the network check. No I/O and no clock: it counts rounds, so a
//! stalled agent does not mistake its own stall for a peer failure.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use rand::seq::IteratorRandom as _;

use super::FAILURE_THRESHOLD;

/// Each round probes up to this many failing nodes, plus as many randomly chosen other nodes.
const SAMPLE: usize = 3;

/// Consecutive unanswered requests to one node, by packet size.
#[derive(Clone, Copy, Default)]
struct Missed {
    small: u32,
    full_size: u32,
}

/// Maps the probe address of each node that should respond to the node's name.
pub type Targets = BTreeMap<Ipv4Addr, String>;

#[derive(Default)]
pub struct Peers {
    /// Contains only nodes with an unanswered request.
    missed: BTreeMap<Ipv4Addr, Missed>,
    /// Consecutive rounds without a response from any node.
    silent_rounds: u32,
}

/// Result of the cross-node connectivity check.
#[derive(Debug, PartialEq, Eq)]
pub enum Verdict {
    Reachable,
    /// Some responses are missing, but the failure threshold has not been reached.
    Undecided,
    Isolated,
    Unreachable(Vec<String>),
    LargePacketsLost(Vec<String>),
}

impl Peers {
    /// Starts a round, and returns the probe addresses to send requests to.
    pub fn begin_round(&mut self, targets: &Targets) -> Vec<Ipv4Addr> {
        self.missed.retain(|address, _| targets.contains_key(address));
        // With a single peer, it is impossible to tell which of the two nodes is broken.
        self.silent_rounds =
            if targets.len() < 2 { 0 } else { self.silent_rounds.saturating_add(1) };
        let mut failing: Vec<_> = self.missed.iter().map(|(ip, missed)| (*ip, *missed)).collect();
        failing.sort_by_key(|(_, missed)| std::cmp::Reverse(missed.full_size));
        failing.truncate(SAMPLE);
        self.missed = failing.into_iter().collect();
        let others = targets.keys().filter(|address| !self.missed.contains_key(address));
        let mut asked = others.copied().sample(&mut rand::rng(), SAMPLE);
        asked.extend(self.missed.keys());
        for address in &asked {
            let Missed { small, full_size } = self.missed.entry(*address).or_default();
            (*small, *full_size) = (small.saturating_add(1), full_size.saturating_add(1));
        }
        asked
    }

    /// Records a response, even a late one.
    pub fn record_answer(&mut self, from: Ipv4Addr, is_full_size: bool) {
        self.silent_rounds = 0;
        if is_full_size {
            self.missed.remove(&from);
        } else if let Some(missed) = self.missed.get_mut(&from) {
            missed.small = 0;
        }
    }

    /// Restarts the counts that have not reached the threshold. A known failure stays.
    pub fn restart_undecided(&mut self) {
        let counts = self.missed.values_mut().flat_map(|it| [&mut it.small, &mut it.full_size]);
        for count in counts.chain([&mut self.silent_rounds]) {
            if *count < FAILURE_THRESHOLD {
                *count = 0;
            }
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
