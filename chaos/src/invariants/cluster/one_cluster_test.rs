use super::INVARIANT;
use crate::evidence::{Evidence, MarkerRead};
use crate::invariants::violations;

fn judged(reads: &[(&str, bool)]) -> Vec<String> {
    let read = |&(master, found): &(&str, bool)| MarkerRead { at: 0, master: master.into(), found };
    let marker_reads = reads.iter().map(read).collect();
    violations(&INVARIANT, &Evidence { marker_reads, ..Evidence::default() })
}

#[test]
fn a_master_that_denies_the_marker_is_reported_once() {
    assert!(judged(&[("m1", true), ("m2", true)]).is_empty());
    let found = judged(&[("m1", true), ("m1", false), ("m2", true), ("m1", false), ("m1", true)]);
    assert!(found.len() == 1 && found[0].starts_with("m1 serves another cluster"), "{found:?}");
}
