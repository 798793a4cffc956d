use super::*;
use crate::evidence::{FencedWrite, QuietStep};
use crate::invariants::{Outcome, STALL_MS, verdict, violations};

fn observation(master: &str, term: u64, leads: bool) -> MasterObservation {
    MasterObservation { at: 0, master: master.into(), pid: 1, term, leads, revision: 1 }
}

#[test]
fn two_leaders_of_one_term_are_found() {
    let mut masters = vec![
        observation("m1", 1, true),
        observation("m2", 1, false),
        observation("m2", 2, true),
        // Deposed, and does not know it yet: another term.
        observation("m1", 1, true),
    ];
    let evidence = Evidence { masters: masters.clone(), ..Evidence::default() };
    assert!(violations(&ONE_LEADER, &evidence).is_empty());
    masters.push(observation("m3", 2, true));
    let evidence = Evidence { masters, ..Evidence::default() };
    assert_eq!(violations(&ONE_LEADER, &evidence).len(), 1);
}

#[test]
fn a_new_term_without_a_cause_is_a_violation() {
    let faults = || "kill a follower (m2)".to_owned();
    let step = |before, after| QuietStep { faults: faults(), before, after, late_ms: 0 };
    let mut evidence = Evidence { quiet: vec![step(4, 4)], ..Evidence::default() };
    assert_eq!(violations(&ELECTIONS, &evidence), Vec::<String>::new());
    evidence.quiet.push(step(4, 5));
    assert!(violations(&ELECTIONS, &evidence)[0].starts_with("the term went from 4 to 5"));
}

#[test]
fn a_failure_during_a_stall_is_skipped() {
    let step = |after, late_ms| QuietStep { faults: String::new(), before: 4, after, late_ms };
    let evidence = Evidence { quiet: vec![step(5, STALL_MS)], ..Evidence::default() };
    let stalled = verdict(&ELECTIONS, &evidence);
    assert_eq!((stalled.outcome, stalled.checked), (Outcome::NotChecked, 0));
    let quiet = vec![step(4, 0), step(5, STALL_MS), step(5, STALL_MS - 1)];
    let mixed = verdict(&ELECTIONS, &Evidence { quiet, ..Evidence::default() });
    assert!(matches!(&mixed.outcome, Outcome::Violated(texts) if texts.len() == 1));
    let said = "2 checked in 2 steps; 1 skipped: the machine stalled";
    assert_eq!(mixed.extent(), said);
}

#[test]
fn a_success_during_a_stall_counts() {
    let step = QuietStep { faults: String::new(), before: 4, after: 4, late_ms: STALL_MS };
    let held = verdict(&ELECTIONS, &Evidence { quiet: vec![step], ..Evidence::default() });
    assert_eq!((held.outcome, held.checked), (Outcome::Held, 1));
}

fn masters(observations: &[(u32, u64, u64)]) -> Evidence {
    let observation = |&(pid, term, revision): &(u32, u64, u64)| MasterObservation {
        master: "m1".into(),
        pid,
        term,
        revision,
        ..MasterObservation::default()
    };
    Evidence { masters: observations.iter().map(observation).collect(), ..Evidence::default() }
}

#[test]
fn going_back_is_found() {
    assert!(
        violations(&MONOTONIC, &masters(&[(1, 1, 5), (1, 1, 6), (2, 1, 2), (2, 3, 9)])).is_empty()
    );
    assert_eq!(violations(&MONOTONIC, &masters(&[(1, 2, 5), (2, 1, 6)])).len(), 1, "term");
    assert_eq!(violations(&MONOTONIC, &masters(&[(1, 2, 5), (1, 2, 4)])).len(), 1, "revision");
}

#[test]
fn a_term_may_go_back_only_with_the_disk() {
    let replaced = |master: &str, from| {
        let mut evidence = masters(&[(1, 2, 5), (2, 1, 3)]);
        evidence.masters[1].at = 10;
        evidence.disk_swaps.push(DiskSwap { master: master.into(), from, until: from + 2 });
        violations(&MONOTONIC, &evidence).len()
    };
    assert_eq!([replaced("m1", 5), replaced("m2", 5), replaced("m1", 11)], [0, 1, 1]);
}

#[test]
fn a_repair_counts_as_a_restart() {
    let repaired = |after| {
        let mut evidence = masters(&[(1, 2, 5), after]);
        evidence.repairs.push(DiskSwap { master: "m1".into(), from: 0, until: 1 });
        violations(&MONOTONIC, &evidence).len()
    };
    assert_eq!([repaired((1, 2, 3)), repaired((1, 1, 5))], [0, 1]);
}

fn write(decided_in: u64, committed_in: u64, effective: bool) -> FencedWrite {
    FencedWrite { master: "m1".into(), decided_in, committed_in, index: 9, effective }
}

#[test]
fn an_effect_of_an_older_term_is_found() {
    let good = vec![write(3, 3, true), write(2, 3, false)];
    let findings = FENCING.findings(&Evidence { fenced: good, ..Evidence::default() });
    assert_eq!(findings.checked, 1, "what came in time proves nothing");
    assert!(findings.violations.is_empty());
    let bad = vec![write(3, 3, true), write(2, 3, true)];
    assert_eq!(violations(&FENCING, &Evidence { fenced: bad, ..Evidence::default() }).len(), 1);
}
