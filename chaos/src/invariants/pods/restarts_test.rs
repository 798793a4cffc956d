use super::INVARIANT;
use crate::evidence::{Container, Evidence, SteadyWindow};
use crate::invariants::{STALL_MS, violations};

fn container(id: &str, started_at: &str, running: bool) -> Container {
    Container { id: id.into(), started_at: started_at.into(), running, ..Container::default() }
}

fn window(after: Vec<Container>) -> Evidence {
    let before = vec![container("a", "t1", true)];
    let window =
        SteadyWindow { faults: "kill the leader".into(), before, after, ..SteadyWindow::default() };
    Evidence { steady: vec![window], ..Evidence::default() }
}

#[test]
fn every_kind_of_notice_is_found() {
    let same = container("a", "t1", true);
    let new = container("b", "t2", true);
    assert!(violations(&INVARIANT, &window(vec![same, new.clone()])).is_empty());
    for bad in [new, container("a", "t2", true), container("a", "t1", false)] {
        assert_eq!(violations(&INVARIANT, &window(vec![bad.clone()])).len(), 1, "{bad:?}");
    }
}

#[test]
fn a_replacement_is_a_violation_even_if_the_old_container_stays() {
    let mut evidence = window(vec![container("a", "t1", true)]);
    evidence.steady[0].replacements.push("default/web-2".into());
    assert_eq!(violations(&INVARIANT, &evidence).len(), 1);
}

#[test]
fn what_had_ended_before_may_go() {
    let same = container("a", "t1", true);
    let mut evidence = window(vec![same]);
    evidence.steady[0].before.push(container("b", "t0", false));
    assert_eq!(violations(&INVARIANT, &evidence), Vec::<String>::new());
}

#[test]
fn a_failure_during_a_stall_is_skipped() {
    let mut evidence = window(Vec::new());
    evidence.steady[0].late_ms = STALL_MS;
    assert_eq!(violations(&INVARIANT, &evidence), Vec::<String>::new());
    evidence.steady[0].late_ms = STALL_MS - 1;
    assert_eq!(violations(&INVARIANT, &evidence).len(), 1);
}
