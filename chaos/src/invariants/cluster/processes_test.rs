use super::*;
use crate::evidence::{Panics, StepExits};
use crate::invariants::violations;

#[test]
fn a_process_that_ended_by_itself_is_a_violation() {
    let step = |ended: &[&str]| StepExits {
        faults: "transfer the leadership (m1)".into(),
        ended: ended.iter().map(|name| (*name).to_owned()).collect(),
    };
    let mut evidence = Evidence { ends: vec![step(&[])], ..Evidence::default() };
    assert_eq!(violations(&EXITS, &evidence), Vec::<String>::new());
    evidence.ends.push(step(&["m2"]));
    assert!(violations(&EXITS, &evidence)[0].starts_with("m2 exited unexpectedly"));
}

#[test]
fn every_panic_is_a_violation() {
    let log = |process: &str, messages: &[&str]| Panics {
        process: process.into(),
        messages: messages.iter().map(|message| (*message).to_owned()).collect(),
    };
    let mut evidence = Evidence { panics: vec![log("m1", &[])], ..Evidence::default() };
    assert_eq!(violations(&PANICS, &evidence), Vec::<String>::new());
    evidence.panics.push(log("n1", &["panicked at a.rs:1:1: no", "panicked at b.rs:2:2: none"]));
    let found = violations(&PANICS, &evidence);
    assert_eq!(found, ["n1: panicked at a.rs:1:1: no", "n1: panicked at b.rs:2:2: none"]);
}
