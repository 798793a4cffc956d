//! The rules about zones: one that is down, and one that the quorum depends on.

use std::collections::BTreeMap;

use quorate_objects::node;
use quorate_proto::v1::MasterVerdict;

use super::codes;
use super::tolerance::{voters, votes};
use crate::model::{Finding, Observations, Subject};

/// Whether each node is Ready, by zone. A zone may have only masters.
fn zones<'a>(seen: &'a Observations, masters: &'a [MasterVerdict]) -> BTreeMap<&'a str, Vec<bool>> {
    let mut zones: BTreeMap<&str, Vec<bool>> =
        masters.iter().map(|master| (master.zone.as_str(), Vec::new())).collect();
    for object in seen.nodes.known().into_iter().flatten() {
        let zone = node::zone(object).unwrap_or_default();
        zones.entry(zone).or_default().push(node::is_ready(object));
    }
    zones.remove("");
    zones
}

/// A zone with a single node has only that node's finding.
pub(crate) fn outages(seen: &Observations) -> Vec<Finding> {
    let mut zones = zones(seen, &[]);
    zones.retain(|_, ready| ready.len() > 1 && !ready.contains(&true));
    let finding = |(zone, nodes): (&str, Vec<bool>)| {
        let cause = format!("none of the {} nodes in zone {zone} is Ready", nodes.len());
        codes::ZONE_DOWN.finding(Subject::cluster(), cause)
    };
    zones.into_iter().map(finding).collect()
}

/// A cluster in one zone, or with `NoTolerance`, does not expect to survive a zone.
pub(super) fn concentration(seen: &Observations, masters: &[MasterVerdict]) -> Vec<Finding> {
    let zones = zones(seen, masters);
    if zones.len() < 2 || voters(masters).count() < 3 {
        return Vec::new();
    }
    let finding = |zone: &str| {
        let outside = votes(masters, |master| master.zone != zone);
        let (inside, total) = (outside.total - outside.count, outside.total);
        let cause =
            format!("zone {zone} has {inside} of {total} voters, so its loss would end the quorum");
        outside
            .spare()
            .is_none()
            .then(|| codes::ZONE_HOLDS_QUORUM.finding(Subject::cluster(), cause))
    };
    zones.into_keys().filter_map(finding).collect()
}
