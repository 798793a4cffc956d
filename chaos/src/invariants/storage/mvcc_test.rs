use super::*;
use crate::evidence::{Compaction, RevisionRead};
use crate::invariants::violations;

fn reading(sent: u64, revision: u64, digest: Option<u64>) -> RevisionRead {
    RevisionRead { sent, answered: sent + 2, revision, digest }
}

#[test]
fn a_revision_that_reads_differently_is_found() {
    let mut readings = vec![reading(1, 5, Some(7)), reading(2, 6, Some(8)), reading(3, 5, Some(7))];
    readings.push(reading(4, 5, None));
    let mut evidence = Evidence { readings, ..Evidence::default() };
    assert_eq!(violations(&STABLE_READS, &evidence), Vec::<String>::new());
    evidence.readings.push(reading(5, 6, Some(7)));
    assert!(violations(&STABLE_READS, &evidence)[0].starts_with("revision 6 "));
}

#[test]
fn a_compaction_takes_what_is_before_it_and_nothing_else() {
    let found = |acknowledged, reading| {
        let compactions = vec![Compaction { sent: 10, acknowledged, revision: 6 }];
        let evidence = Evidence { readings: vec![reading], compactions, ..Evidence::default() };
        violations(&COMPACTION, &evidence).len()
    };
    for digest in [None, Some(7)] {
        assert_eq!(found(Some(20), reading(15, 5, digest)), 0, "it is under way");
        assert_eq!(found(None, reading(30, 5, digest)), 0, "nobody knows what came of it");
    }
    assert_eq!(found(Some(20), reading(30, 5, None)), 0);
    assert_eq!(found(Some(20), reading(30, 6, Some(7))), 0);
    assert_eq!(found(Some(20), reading(30, 5, Some(7))), 1, "it has come back");
    assert_eq!(found(Some(20), reading(30, 6, None)), 1, "the revision itself stays");
    assert_eq!(found(Some(20), reading(5, 5, None)), 1, "before anybody asked");
}
