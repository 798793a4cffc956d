//! Status checker: `quorate status` never overstates the cluster's health. Its output is compared
//! with what the harness knows independently: which masters were down, and which applied nothing
//! while the others made progress.

use crate::evidence::{Evidence, MasterObservation, StatusSample};
use crate::history::Nanos;
use crate::invariants::{Findings, Invariant};

pub(in crate::invariants) const INVARIANT: Invariant = Invariant {
    name: "status is truthful",
    description: "`quorate status` never reports healthy while a master is down or stuck, and \
                  never overstates how many master failures the cluster tolerates",
    check,
};

/// Time that the cluster gets to notice a master that applies nothing.
const DETECTION_GRACE: Nanos = 5_000_000_000;
/// The master must still be stuck this long after the status: it may have been reachable again.
const RECOVERY_GRACE: Nanos = 2_000_000_000;

fn check(evidence: &Evidence, findings: &mut Findings) {
    for sample in &evidence.statuses {
        let reason = |master: &String| match sample.down.contains(master) {
            true => Some(format!("{master} was down")),
            false => {
                is_stuck(master, sample, &evidence.masters).then(|| format!("{master} was stuck"))
            }
        };
        let unusable: Vec<String> = sample.masters.iter().filter_map(reason).collect();
        let (total, quorum) = (sample.masters.len(), sample.masters.len() / 2 + 1);
        let tolerance = (total - unusable.len()).saturating_sub(quorum);
        let healthy = sample.health == "healthy";
        findings.expect(sample.tolerance <= tolerance && (!healthy || unusable.is_empty()), || {
            format!(
                "at {:.1} s status reported {:?} with tolerance {}; the actual tolerance of \
                 {total} masters was {tolerance}: [{}]",
                sample.from as f64 / 1e9,
                sample.health,
                sample.tolerance,
                unusable.join(", ")
            )
        });
    }
}

/// Did one process stay at one revision from well before the status until after it, although
/// another master had applied more from the beginning?
fn is_stuck(master: &str, sample: &StatusSample, observations: &[MasterObservation]) -> bool {
    let Some(since) = sample.from.checked_sub(DETECTION_GRACE) else { return false };
    let earlier = || observations.iter().filter(|seen| seen.at <= since);
    let before = earlier().rfind(|seen| seen.master == master);
    // The second: the answer of the first may have been given long before it was recorded.
    let after = observations
        .iter()
        .filter(|s| s.master == master && s.at >= sample.until + RECOVERY_GRACE)
        .nth(1);
    let (Some(before), Some(after)) = (before, after) else { return false };
    (before.pid, before.revision) == (after.pid, after.revision)
        && earlier().any(|seen| seen.master != master && seen.revision > before.revision)
}

#[cfg(test)]
#[path = "status_test.rs"]
mod tests;
