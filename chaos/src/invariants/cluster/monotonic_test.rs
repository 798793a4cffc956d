use super::INVARIANT;
use crate::evidence::{DiskSwap, Evidence, MasterObservation};
use crate::invariants::violations;

fn masters(observations: &[(u32, u64, u64)]) -> Evidence {
    let observation = |&(pid, term, revision): &(u32, u64, u64)| MasterObservation {
        at: 0,
        master: "m1".into(),
        pid,
        term,
        leads: false,
        revision,
    };
    Evidence { masters: observations.iter().map(observation).collect(), ..Evidence::default() }
}

#[test]
fn going_back_is_found() {
    assert!(
        violations(&INVARIANT, &masters(&[(1, 1, 5), (1, 1, 6), (2, 1, 2), (2, 3, 9)])).is_empty()
    );
    assert_eq!(violations(&INVARIANT, &masters(&[(1, 2, 5), (2, 1, 6)])).len(), 1, "term");
    assert_eq!(violations(&INVARIANT, &masters(&[(1, 2, 5), (1, 2, 4)])).len(), 1, "revision");
}

#[test]
fn a_term_may_go_back_only_with_the_disk() {
    let replaced = |master: &str, from| {
        let mut evidence = masters(&[(1, 2, 5), (2, 1, 3)]);
        evidence.masters[1].at = 10;
        evidence.disk_swaps.push(DiskSwap { master: master.into(), from, until: from + 2 });
        violations(&INVARIANT, &evidence).len()
    };
    assert_eq!([replaced("m1", 5), replaced("m2", 5), replaced("m1", 11)], [0, 1, 1]);
}

#[test]
fn a_repair_counts_as_a_restart() {
    let repaired = |after| {
        let mut evidence = masters(&[(1, 2, 5), after]);
        evidence.repairs.push(DiskSwap { master: "m1".into(), from: 0, until: 1 });
        violations(&INVARIANT, &evidence).len()
    };
    assert_eq!([repaired((1, 2, 3)), repaired((1, 1, 5))], [0, 1]);
}
