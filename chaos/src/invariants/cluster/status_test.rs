use super::INVARIANT;
use crate::evidence::{Evidence, MasterObservation, StatusSample};
use crate::invariants::violations;

const SECOND: u64 = 1_000_000_000;

/// A status at second 10 of 20. `revisions` gives those of m1 and of m3 at each second.
fn judged(said: (&str, usize), down: &[&str], revisions: fn(u64) -> (u64, u64)) -> Vec<String> {
    let observations = |second: u64| {
        let (m1, m3) = revisions(second);
        [("m1", m1), ("m3", m3)].map(|(master, revision)| MasterObservation {
            at: second * SECOND,
            master: master.into(),
            pid: 1,
            term: 1,
            leads: false,
            revision,
        })
    };
    let sample = StatusSample {
        from: 10 * SECOND,
        until: 10 * SECOND + 1,
        health: said.0.into(),
        tolerance: said.1,
        masters: ["m1", "m2", "m3"].map(str::to_owned).into(),
        down: down.iter().map(|name| (*name).to_owned()).collect(),
    };
    let masters = (0..20).flat_map(observations).collect();
    violations(&INVARIANT, &Evidence { masters, statuses: vec![sample], ..Evidence::default() })
}

#[test]
fn masters_that_are_down_do_not_count() {
    let level = |second| (second, second);
    assert!(judged(("healthy", 1), &[], level).is_empty());
    assert!(judged(("degraded", 0), &["m2"], level).is_empty());
    assert!(judged(("unavailable", 0), &["m1", "m2"], level).is_empty());
    assert_eq!(judged(("healthy", 2), &[], level).len(), 1);
    assert_eq!(judged(("degraded", 1), &["m2"], level).len(), 1);
    assert_eq!(judged(("healthy", 0), &["m2", "m3"], level).len(), 1);
}

#[test]
fn a_stuck_master_does_not_count() {
    let stuck = |second: u64| (second, second.min(3));
    let found = judged(("healthy", 1), &[], stuck);
    assert!(found.len() == 1 && found[0].contains("m3 was stuck"), "{found:?}");
    assert_eq!(judged(("degraded", 1), &[], stuck).len(), 1);
    assert!(judged(("degraded", 0), &[], stuck).is_empty());
}

#[test]
fn a_master_is_not_stuck_when_idle_slow_just_cut_off_or_just_back() {
    let histories: [fn(u64) -> (u64, u64); 4] = [
        |_| (3, 3),
        |second| (second, second / 2),
        |second| (second, second.min(7)),
        |second| (second, if second < 11 { 0 } else { second }),
    ];
    for (number, revisions) in histories.into_iter().enumerate() {
        assert!(judged(("healthy", 1), &[], revisions).is_empty(), "history {number}");
    }
}
