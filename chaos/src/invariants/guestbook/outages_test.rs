use super::INVARIANT;
use crate::evidence::{Evidence, Outage, PodObservation};
use crate::invariants::{container, violations};

const EVICTED: &str = "evicted before a replacement was ready";

fn starting(uid: &str) -> PodObservation {
    PodObservation { uid: uid.into(), owner: Some("web".into()), ..PodObservation::default() }
}

fn ready(uid: &str) -> PodObservation {
    PodObservation { ready: true, ..starting(uid) }
}

fn deleting(uid: &str) -> PodObservation {
    PodObservation { deleting: true, ..ready(uid) }
}

/// An outage of m1 that the containers of the pods `a` and `b` outlast, and those of `after` survive.
fn outage(after: &[&str]) -> Outage {
    let before = vec![container("a", "m1"), container("b", "m1")];
    Outage {
        fault: "cut m1 off".into(),
        machine: "m1".into(),
        during: before.clone(),
        before,
        after: after.iter().map(|pod| container(pod, "m1")).collect(),
        revision: 100,
    }
}

/// Checks an outage with these pod changes, and expects one violation for each of `problems`.
#[track_caller]
fn expect(outage: Outage, changes: &[PodObservation], problems: &[&str]) {
    let pods = [ready("a"), ready("b")].into_iter().chain(changes.iter().cloned());
    let pods = pods.zip(1..).map(|(pod, revision)| PodObservation { revision, ..pod }).collect();
    let mut evidence = Evidence { pods, ..Evidence::default() };
    evidence.guestbook.outages.push(outage);
    let found = violations(&INVARIANT, &evidence);
    assert_eq!(found.len(), problems.len(), "{found:?}");
    assert!(found.iter().zip(problems).all(|(text, part)| text.contains(part)), "{found:?}");
}

#[test]
fn a_pod_may_stay_or_go_after_its_replacement_is_ready() {
    expect(outage(&["a", "b"]), &[starting("c"), deleting("c")], &[]);
    expect(outage(&["b", "c"]), &[starting("c"), ready("c"), deleting("a")], &[]);
}

#[test]
fn a_deletion_before_the_replacement_is_ready_is_a_violation() {
    let gone = PodObservation { gone: true, ..ready("a") };
    let early = [starting("c"), deleting("a"), ready("c"), gone.clone()];
    expect(outage(&["b", "c"]), &early, &[EVICTED]);
    expect(outage(&["b"]), &[gone], &[EVICTED]);
    expect(outage(&["b", "c"]), &[ready("c"), starting("c"), deleting("a")], &[EVICTED]);
}

#[test]
fn a_replacement_has_the_same_owner_and_counts_once() {
    let other = PodObservation { owner: Some("db".into()), ..ready("c") };
    expect(outage(&["b", "c"]), &[other, deleting("a")], &[EVICTED]);
    expect(outage(&["c"]), &[ready("c"), deleting("a"), deleting("b")], &["default/b/web"]);
}

#[test]
fn a_restart_is_a_violation_even_if_a_later_step_replaces_the_pod() {
    let mut restarted = outage(&["a", "b"]);
    restarted.after[0].started_at = "t2".into();
    restarted.revision = 2;
    expect(restarted, &[ready("c"), deleting("a")], &["restarted in its pod"]);
}

#[test]
fn a_machine_that_is_cut_off_must_keep_its_containers() {
    let stopped = Outage { during: vec![container("b", "m1")], ..outage(&["b", "c"]) };
    expect(stopped, &[ready("c"), deleting("a")], &["while its machine was cut off"]);
}
