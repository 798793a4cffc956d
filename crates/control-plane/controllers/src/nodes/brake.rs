//! Eviction brake: the zones in which so many nodes are unreachable that the network is the likely
//! fault, and no pod is evicted. Nodes without a zone count as one zone. No I/O.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::Node;
use quorate_objects::node;

const MASS_OUTAGE_MIN_NODES: usize = 3;
const MASS_OUTAGE_PERCENT: usize = 55;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Tally {
    pub unreachable: usize,
    nodes: usize,
}

impl Tally {
    fn is_most(self) -> bool {
        self.unreachable * 100 > self.nodes * MASS_OUTAGE_PERCENT
    }

    pub fn is_mass_outage(self) -> bool {
        self.nodes >= MASS_OUTAGE_MIN_NODES && self.is_most()
    }

    pub fn is_all(self) -> bool {
        self.unreachable == self.nodes
    }
}

#[derive(Clone, Debug, Default)]
pub(super) struct Brake {
    /// The nodes of all zones.
    pub cluster: Tally,
    held: BTreeSet<String>,
}

impl Brake {
    /// Takes every node of the cluster, and whether it is unreachable.
    pub fn new<'a>(nodes: impl IntoIterator<Item = (&'a Node, bool)>) -> Self {
        let mut cluster = Tally::default();
        let mut zones: BTreeMap<&str, Tally> = BTreeMap::new();
        for (object, is_unreachable) in nodes {
            let zone = zones.entry(node::zone(object).unwrap_or_default()).or_default();
            for tally in [zone, &mut cluster] {
                tally.nodes += 1;
                tally.unreachable += usize::from(is_unreachable);
            }
        }
        let is_everywhere = cluster.is_mass_outage() && zones.values().all(|zone| zone.is_most());
        // As in Kubernetes, a zone that is lost as a whole fails over to the others.
        zones.retain(|_, zone| is_everywhere || (zone.is_mass_outage() && !zone.is_all()));
        Self { cluster, held: zones.into_keys().map(str::to_owned).collect() }
    }

    /// Whether evictions are suspended in the node's zone.
    pub fn holds(&self, object: &Node) -> bool {
        self.held.contains(node::zone(object).unwrap_or_default())
    }

    pub fn holds_any(&self) -> bool {
        !self.held.is_empty()
    }
}

#[cfg(test)]
#[path = "brake_test.rs"]
mod tests;
