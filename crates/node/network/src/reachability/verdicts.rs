//! Failure detector: which nodes to probe, and which are unreachable. It counts rounds, not time,
//! so a stall of this agent costs a node one miss at most. No I/O.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use super::Nodes;

/// Consecutive missed probes after which a node is unreachable.
const FAILURE_THRESHOLD: u32 = 3;
/// Rounds for which a verdict stands against a leader that reports the node as Ready. A new leader
/// gives even a dead node a grace period, but a node that only drops probes must get traffic again.
const MAX_DISPUTED_ROUNDS: u32 = 60;

/// A node on another machine that has serving endpoints.
pub struct Target {
    pub node: String,
    pub bridge: Ipv4Addr,
    /// What a leader last reported.
    pub is_ready: bool,
}

#[derive(Default)]
struct Suspect {
    misses: u32,
    disputed_rounds: u32,
}

#[derive(Default)]
pub struct Verdicts {
    /// The nodes that missed their last probe.
    suspects: BTreeMap<String, Suspect>,
}

impl Verdicts {
    /// Returns the targets to probe, and forgets all other nodes. With a leader, only those that
    /// are already unreachable remain.
    pub fn begin_round(&mut self, mut targets: Vec<Target>, has_leader: bool) -> Vec<Target> {
        let mut before = std::mem::take(&mut self.suspects);
        targets.retain(|target| {
            let Some(mut suspect) = before.remove(&target.node) else { return !has_leader };
            suspect.disputed_rounds =
                if has_leader && target.is_ready { suspect.disputed_rounds + 1 } else { 0 };
            let stays = !has_leader
                || (suspect.misses == FAILURE_THRESHOLD
                    && suspect.disputed_rounds <= MAX_DISPUTED_ROUNDS);
            if stays {
                self.suspects.insert(target.node.clone(), suspect);
            }
            stays
        });
        targets
    }

    pub fn record(&mut self, node: &str, answered: bool) {
        if answered {
            self.suspects.remove(node);
        } else {
            let suspect = self.suspects.entry(node.to_owned()).or_default();
            suspect.misses = FAILURE_THRESHOLD.min(suspect.misses + 1);
        }
    }

    pub fn unreachable(&self) -> Nodes {
        let failed = self.suspects.iter().filter(|(_, one)| one.misses == FAILURE_THRESHOLD);
        failed.map(|(node, _)| node.clone()).collect()
    }
}

#[cfg(test)]
#[path = "verdicts_test.rs"]
mod tests;
