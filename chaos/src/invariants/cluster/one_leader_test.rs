use super::INVARIANT;
use crate::evidence::{Evidence, MasterObservation};
use crate::invariants::violations;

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
    assert!(violations(&INVARIANT, &evidence).is_empty());
    masters.push(observation("m3", 2, true));
    let evidence = Evidence { masters, ..Evidence::default() };
    assert_eq!(violations(&INVARIANT, &evidence).len(), 1);
}
