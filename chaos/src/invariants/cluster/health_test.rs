use super::*;
use crate::evidence::health::{Calm, Healed, HealthHistory, Notification, Reported, VerdictSample};
use crate::invariants::{STALL_MS, violations};

const SECOND: Nanos = 1_000_000_000;
const DOWN: &[(&str, &str)] = &[("MasterDown", "m3")];

fn sample(second: u64, master: &str, tolerance: u32, found: &[(&str, &str)]) -> VerdictSample {
    let findings = found.iter().map(|&(code, subject)| Reported {
        code: code.into(),
        subject: subject.into(),
        cause: String::new(),
    });
    let (at, findings) = (second * SECOND, findings.collect());
    VerdictSample { at, master: master.into(), tolerance, findings }
}

fn evidence(health: HealthHistory) -> Evidence {
    Evidence { health, ..Evidence::default() }
}

/// m3 is dead, which m1 has reported after 2 s.
fn killed(samples_of_m2: Vec<VerdictSample>) -> Evidence {
    let expected = ["m1", "m2"].map(|master| Expected {
        master: master.into(),
        codes: vec!["MasterDown".into()],
        subjects: vec!["m3".into()],
    });
    let fault = LastingFault {
        deadline: 30 * SECOND,
        expected: expected.to_vec(),
        samples: [vec![sample(2, "m1", 0, DOWN)], samples_of_m2].concat(),
        ..LastingFault::default()
    };
    evidence(HealthHistory { faults: vec![fault], ..HealthHistory::default() })
}

#[test]
fn a_fault_that_is_named_in_time_is_counted() {
    let evidence = killed(vec![sample(3, "m2", 1, &[]), sample(30, "m2", 0, DOWN)]);
    let found = NAMED.findings(&evidence);
    assert!(found.violations.is_empty(), "{found:?}");
    assert_eq!((found.checked, found.longest_wait_ms), (1, Some(30_000)));
    let found = TOLERANCE.findings(&evidence);
    assert_eq!((found.checked, found.violations.len()), (2, 0));
}

#[test]
fn a_late_wrong_or_missing_finding_is_a_violation() {
    for samples in [
        vec![sample(31, "m2", 0, DOWN)],
        vec![sample(5, "m2", 0, &[("ClockSkew", "m3")])],
        vec![sample(5, "m2", 0, &[("MasterDown", "m1")])],
        vec![sample(5, "m2", 0, &[])],
        Vec::new(),
    ] {
        let text = violations(&NAMED, &killed(samples)).concat();
        assert!(text.contains("m2 did not report MasterDown within 30000 ms"), "{text}");
    }
}

#[test]
fn an_earlier_finding_names_no_later_fault() {
    let mut evidence = killed(vec![sample(2, "m2", 0, DOWN)]);
    evidence.health.faults[0].before = sample(0, "m1", 0, DOWN).findings;
    assert_eq!(violations(&NAMED, &evidence).len(), 1);
}

#[test]
fn an_overstated_tolerance_is_a_violation() {
    for samples in [
        vec![sample(2, "m2", 1, DOWN)],
        vec![sample(2, "m2", 0, DOWN), sample(4, "m2", 1, &[])],
        vec![sample(31, "m2", 1, &[])],
    ] {
        let text = violations(&TOLERANCE, &killed(samples)).concat();
        assert!(text.contains("m2 reported tolerance 1; the real one was 0"), "{text}");
    }
}

#[test]
fn only_past_events_may_be_left() {
    let count = |found: &[(&str, &str)], errors: Vec<String>| {
        let samples = vec![sample(0, "m1", 1, &[]), sample(0, "m2", 1, found)];
        let healed = vec![Healed { samples, errors, ..Healed::default() }];
        violations(&HEALED, &evidence(HealthHistory { healed, ..HealthHistory::default() })).len()
    };
    assert_eq!(count(&[("MasterRepaired", "m3")], Vec::new()), 0);
    assert_eq!(count(DOWN, Vec::new()), 1);
    assert_eq!(count(&[("WorkloadDown", "web")], Vec::new()), 1);
    assert_eq!(count(&[], vec!["m3 gave no verdict".into()]), 1);
}

#[test]
fn silence_counts_only_with_a_receiver_that_works() {
    let check = |at: Option<Nanos>, late_ms: u64| {
        let mut evidence = killed(Vec::new());
        evidence.health.calm = Some(Calm { until: 10, late_ms });
        evidence.health.notifications.extend(at.map(|at| Notification { at, body: "{}".into() }));
        let found = CALM.findings(&evidence);
        (found.checked, found.violations.len())
    };
    assert_eq!(check(Some(11), 0), (1, 0));
    assert_eq!(check(Some(9), 0), (1, 1));
    assert_eq!(check(Some(9), STALL_MS), (0, 0));
    assert_eq!(check(None, 0), (0, 1));
}
