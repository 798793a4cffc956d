use super::*;
use crate::evidence::JobCount;
use crate::invariants::violations;

#[test]
fn a_job_that_counts_other_than_asked_or_ran_too_often_is_a_violation() {
    let check = |counted, succeeded| {
        let job = JobCount { name: "j".into(), wanted: 3, counted, succeeded };
        violations(&INVARIANT, &Evidence { jobs: vec![job], ..Evidence::default() }).len()
    };
    assert_eq!((check(3, 3), check(3, 2)), (0, 0), "pods may be gone already");
    assert_eq!((check(2, 2), check(4, 4), check(3, 4)), (1, 1, 1));
}
