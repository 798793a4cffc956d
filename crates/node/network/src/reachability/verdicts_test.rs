use super::*;

#[derive(Clone, Copy, PartialEq)]
enum Leader {
    Absent,
    ReportsReady,
    ReportsNotReady,
}

/// Runs rounds in which n2 does not answer. Returns whether it is unreachable afterwards.
fn miss(verdicts: &mut Verdicts, rounds: u32, leader: Leader) -> bool {
    for _ in 0..rounds {
        let is_ready = leader != Leader::ReportsNotReady;
        let target = Target { node: "n2".into(), bridge: Ipv4Addr::new(10, 1, 2, 1), is_ready };
        for target in verdicts.begin_round(vec![target], leader != Leader::Absent) {
            verdicts.record(&target.node, false);
        }
    }
    verdicts.unreachable().contains("n2")
}

#[test]
fn only_consecutive_misses_count_and_one_answer_clears_them() {
    let mut verdicts = Verdicts::default();
    for _ in 0..2 {
        assert!(!miss(&mut verdicts, FAILURE_THRESHOLD - 1, Leader::Absent));
        verdicts.record("n2", true);
    }
    assert!(miss(&mut verdicts, FAILURE_THRESHOLD, Leader::Absent));
    assert!(miss(&mut verdicts, 1000, Leader::Absent));
    verdicts.record("n2", true);
    assert!(verdicts.unreachable().is_empty());
}

#[test]
fn no_node_becomes_unreachable_under_a_leader() {
    let mut verdicts = Verdicts::default();
    assert!(!miss(&mut verdicts, FAILURE_THRESHOLD - 1, Leader::Absent));
    assert!(!miss(&mut verdicts, 10, Leader::ReportsReady));
    assert!(!miss(&mut verdicts, 1, Leader::Absent));
}

#[test]
fn a_verdict_outlasts_a_new_leaders_grace_period_and_then_yields() {
    let mut verdicts = Verdicts::default();
    assert!(miss(&mut verdicts, FAILURE_THRESHOLD, Leader::Absent));
    assert!(miss(&mut verdicts, MAX_DISPUTED_ROUNDS, Leader::ReportsReady));
    assert!(!miss(&mut verdicts, 1, Leader::ReportsReady));
}

#[test]
fn a_verdict_that_the_leader_shares_stays_until_the_endpoints_are_gone() {
    let mut verdicts = Verdicts::default();
    assert!(miss(&mut verdicts, FAILURE_THRESHOLD, Leader::Absent));
    assert!(miss(&mut verdicts, 1000, Leader::ReportsNotReady));
    verdicts.begin_round(Vec::new(), true);
    assert!(verdicts.unreachable().is_empty());
}
