use super::*;
use crate::evidence::Panics;
use crate::invariants::violations;

#[test]
fn every_panic_is_a_violation() {
    let log = |process: &str, messages: &[&str]| Panics {
        process: process.into(),
        messages: messages.iter().map(|message| (*message).to_owned()).collect(),
    };
    let mut evidence = Evidence { panics: vec![log("m1", &[])], ..Evidence::default() };
    assert_eq!(violations(&INVARIANT, &evidence), Vec::<String>::new());
    evidence.panics.push(log("n1", &["panicked at a.rs:1:1: no", "panicked at b.rs:2:2: none"]));
    let found = violations(&INVARIANT, &evidence);
    assert_eq!(found, ["n1: panicked at a.rs:1:1: no", "n1: panicked at b.rs:2:2: none"]);
}
