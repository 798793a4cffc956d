//! Split-brain checker: no master bootstraps a second cluster under the same cluster id.

use std::collections::BTreeSet;

use crate::evidence::Evidence;
use crate::invariants::{Findings, Invariant};

pub(in crate::invariants) const INVARIANT: Invariant = Invariant {
    name: "one cluster per id",
    description: "every master that answers a linearizable read has the marker object created at \
                  bootstrap",
    check,
};

fn check(evidence: &Evidence, findings: &mut Findings) {
    let mut reported = BTreeSet::new();
    for read in &evidence.marker_reads {
        findings.expect(read.found || !reported.insert(&read.master), || {
            format!(
                "{} serves another cluster under this one's id: at {:.1} s it reported the marker \
                 object, created at bootstrap, as not found",
                read.master,
                read.at as f64 / 1e9
            )
        });
    }
}

#[cfg(test)]
#[path = "one_cluster_test.rs"]
mod tests;
