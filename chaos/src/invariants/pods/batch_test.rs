use super::*;
use crate::evidence::{CronRuns, JobCount};
use crate::invariants::violations;

#[test]
fn a_job_that_counts_other_than_asked_or_ran_too_often_is_a_violation() {
    let check = |counted, succeeded| {
        let job = JobCount { name: "j".into(), wanted: 3, counted, succeeded };
        violations(&JOBS, &Evidence { jobs: vec![job], ..Evidence::default() }).len()
    };
    assert_eq!((check(3, 3), check(3, 2)), (0, 0), "pods may be gone already");
    assert_eq!((check(2, 2), check(4, 4), check(3, 4)), (1, 1, 1));
}

fn runs(minutes: u64, turns: u64, scheduled: &[&str]) -> Vec<String> {
    let scheduled = scheduled.iter().map(|time| (*time).to_owned()).collect();
    let cron = CronRuns { from: MINUTE, until: (minutes + 1) * MINUTE, turns, scheduled };
    violations(&CRON, &Evidence { cron: Some(cron), ..Evidence::default() })
}

#[test]
fn one_run_for_each_minute_and_each_turn() {
    assert!(runs(1, 0, &["12:01", "12:02"]).is_empty());
    assert!(runs(0, 1, &["12:01", "14:01", "12:02"]).is_empty());
    let burst = runs(0, 1, &["12:01", "12:02", "12:03", "12:04", "12:05"]);
    assert!(burst.len() == 1 && burst[0].contains("5 runs"), "{burst:?}");
    let twice = runs(3, 0, &["12:01", "12:01"]);
    assert!(twice.len() == 1 && twice[0].contains("12:01 ran twice"), "{twice:?}");
}
