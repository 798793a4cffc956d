//! Health checkers: the masters' findings and notifications agree with the injected faults.

use crate::evidence::Evidence;
use crate::evidence::health::{Expected, LastingFault};
use crate::history::Nanos;
use crate::invariants::{Findings, Invariant};

pub(in crate::invariants) const NAMED: Invariant = Invariant {
    name: "lasting faults are named",
    description: "every unaffected master reports a lasting fault with the right code and subject \
                  within 30 s, and latent disk damage within one scrub",
    check: named,
};

pub(in crate::invariants) const TOLERANCE: Invariant = Invariant {
    name: "tolerance is not overstated",
    description: "once a master has named a fault, or should have, it reports no higher tolerance \
                  than the real one",
    check: tolerance,
};

pub(in crate::invariants) const HEALED: Invariant = Invariant {
    name: "no finding is left",
    description: "the masters of a healed cluster report only advice and past events",
    check: healed,
};

pub(in crate::invariants) const CALM: Invariant = Invariant {
    name: "a calm cluster sends nothing",
    description: "a receiver gets no notification before the first fault, and gets one afterwards",
    check: calm,
};

fn millis_into(fault: &LastingFault, at: Nanos) -> u64 {
    at.saturating_sub(fault.from) / 1_000_000
}

fn named(evidence: &Evidence, findings: &mut Findings) {
    for fault in evidence.health.faults.iter().filter(|fault| !fault.expected.is_empty()) {
        findings.count_check();
        let slowest = fault.expected.iter().filter_map(|it| fault.named_at(it)).max();
        let wait = slowest.map(|at| millis_into(fault, at));
        findings.longest_wait_ms = findings.longest_wait_ms.max(wait);
        if let Some(Expected { master, codes, .. }) = fault.missing() {
            let last = fault.samples.iter().rfind(|sample| sample.master == *master);
            findings.violation(format!(
                "{}: {master} did not report {} within {} ms; its last findings: {:?}",
                fault.title,
                codes.join(" or "),
                millis_into(fault, fault.deadline),
                last.map(|sample| &sample.findings)
            ));
        }
    }
}

fn tolerance(evidence: &Evidence, findings: &mut Findings) {
    for fault in &evidence.health.faults {
        for expected in &fault.expected {
            let since = fault.named_at(expected).unwrap_or(fault.deadline);
            let samples = fault.samples.iter().filter(|sample| sample.master == expected.master);
            for sample in samples.filter(|sample| sample.at >= since) {
                findings.expect(sample.tolerance <= fault.tolerance, || {
                    format!(
                        "{}: after {} ms {} reported tolerance {}; the real one was {}",
                        fault.title,
                        millis_into(fault, sample.at),
                        sample.master,
                        sample.tolerance,
                        fault.tolerance
                    )
                });
            }
        }
    }
}

fn healed(evidence: &Evidence, findings: &mut Findings) {
    for healed in &evidence.health.healed {
        let left = healed.leftovers();
        findings.expect(left.is_empty(), || format!("after {}: {}", healed.after, left.join("; ")));
    }
}

fn calm(evidence: &Evidence, findings: &mut Findings) {
    let health = &evidence.health;
    match (health.calm, health.notifications.first()) {
        (Some(calm), Some(first)) => findings.step(calm.late_ms, |step| {
            step.expect(first.at > calm.until, || format!("it sent {}", first.body));
        }),
        // Silence proves nothing if notifications do not work.
        (Some(_), None) if !health.faults.is_empty() => {
            findings.violation("no lasting fault caused a notification either".to_owned());
        }
        _ => {}
    }
}

#[cfg(test)]
#[path = "health_test.rs"]
mod tests;
