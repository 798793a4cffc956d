use std::ops::Range;

use quorate_health::nodes::codes::NODE_NOT_READY;
use quorate_health::{Finding, Subject};

use super::State::{Firing, Resolved};
use super::*;
use crate::history::ledger::tests::{master_down, workload};

/// The time, state and size of each message that is sent in an hour, from `receiver_up` on.
fn messages(faults: &[(Finding, Range<i64>)], receiver_up: i64) -> Vec<(i64, State, usize)> {
    let (mut ledger, mut sent) = (Ledger::default(), Vec::new());
    for now in (0..3600).step_by(5) {
        let active = faults.iter().filter(|(_, period)| period.contains(&now));
        let findings: Vec<Finding> = active.map(|(finding, _)| finding.clone()).collect();
        let present = ledger.record_findings(&findings, true, now);
        let plan = Plan { receiver: "chat", after: 60, present: &present, now };
        plan.mark_due(&mut ledger);
        if let Some(message) =
            plan.next(&ledger, |_| true, |_| false).filter(|_| now >= receiver_up)
        {
            acknowledge(&mut ledger, "chat", &message, now);
            sent.push((now, message.state, message.findings.len()));
        }
    }
    sent
}

#[test]
fn only_what_has_lasted_is_sent() {
    assert!(messages(&[(master_down("m1"), 0..20), (master_down("m1"), 70..90)], 0).is_empty());
    assert_eq!(messages(&[(master_down("m1"), 0..100)], 0), [(60, Firing, 1), (160, Resolved, 1)]);
}

#[test]
fn a_receiver_that_was_down_misses_nothing() {
    let sent = messages(&[(master_down("m1"), 0..100)], 1000);
    assert_eq!(sent, [(1000, Firing, 1), (1005, Resolved, 1)]);
}

#[test]
fn a_dead_machine_is_one_message_and_what_outlasts_it_is_another() {
    let node = NODE_NOT_READY.finding(Subject::new("Node", "", "m1"), "it is down");
    let mut faults = vec![
        (master_down("m1"), 0..1000),
        (node.on_machine("m1"), 5..1010),
        (workload("shop", 0).on_machine("m1"), 20..200),
        (workload("shop", 1).on_machine("m1"), 300..1030),
    ];
    assert_eq!(messages(&faults, 0), [(60, Firing, 3), (1070, Resolved, 3)]);
    faults[3].1.end = 3600;
    assert_eq!(messages(&faults, 0)[2..], [(1075, Firing, 1)]);
}

#[test]
fn a_flapping_finding_stays_firing() {
    let flaps = |period: i64| -> Vec<_> {
        (0..10).map(|n| (workload("shop", 0), n * period..n * period + period / 2)).collect()
    };
    assert_eq!(messages(&flaps(40), 0), [(120, Firing, 1), (440, Resolved, 1)]);
    assert_eq!(messages(&flaps(200), 0)[4..], [(460, Firing, 1), (2800, Resolved, 1)]);
}

#[test]
fn the_throttle_does_not_delay_the_clusters_findings() {
    let mut ledger = Ledger::default();
    for (finding, is_sent) in [(workload("shop", 0), false), (master_down("m1"), true)] {
        let present = ledger.record_findings(&[finding], true, 1);
        let plan = Plan { receiver: "chat", after: 0, present: &present, now: 1 };
        plan.mark_due(&mut ledger);
        assert_eq!(plan.next(&ledger, |_| true, |_| true).is_some(), is_sent);
    }
}
