use quorate_health::Verdict;
use quorate_health::applications::codes::APPLICATIONS_NOT_OBSERVED;
use quorate_health::control_plane::codes::{BACKUP_FAILING, NO_QUORUM};
use quorate_objects::own::operation::{BackUp, Work};
use quorate_objects::time;
use quorate_store::{Alarm, AlarmKind, MemoryStore, SharedStore};

use super::*;
use crate::history::joins::Joins;
use crate::history::outage::{Outage, Outages};
use crate::history::storage;

pub(crate) fn workload(namespace: &str, index: i64) -> Finding {
    let subject = Subject::new("Deployment", namespace, &index.to_string());
    WORKLOAD_DOWN.finding(subject, format!("{namespace}/{index} is down"))
}

pub(crate) fn master_down(name: &str) -> Finding {
    MASTER_DOWN.finding(Subject::master(name), "it is down").on_machine(name)
}

fn periods(ledger: &Ledger, code: &Code) -> Vec<(i64, Option<i64>)> {
    let entries = ledger.entries.values().filter(|entry| entry.finding.is(code));
    entries.map(|entry| (entry.began, entry.ended)).collect()
}

#[test]
fn what_cannot_be_observed_does_not_end() {
    let mut ledger = Ledger::default();
    let backup = BACKUP_FAILING.finding(Subject::master("m1"), "no space");
    let unknown = APPLICATIONS_NOT_OBSERVED.finding(Subject::cluster(), "timed out");
    let last_known = Finding { severity: Severity::Info, ..backup.clone() };
    let unreadable = OBJECT_UNREADABLE.finding(workload("shop", 0).subject, "invalid JSON");
    ledger.record_findings(&[backup, workload("shop", 0)], true, 1);
    ledger.record_findings(&[], false, 2);
    ledger.record_findings(&[last_known, unreadable], true, 2);
    ledger.record_findings(&[master_down("m1"), unknown], true, 3);
    ledger.record_findings(&[], true, 4);
    assert!(ledger.entries.values().all(|entry| entry.returns == 0));
    assert_eq!(periods(&ledger, &BACKUP_FAILING), [(1, Some(4))]);
    assert_eq!(periods(&ledger, &WORKLOAD_DOWN), [(1, Some(4))]);
}

#[test]
fn a_noisy_namespace_evicts_only_its_own_history() {
    let mut ledger = Ledger::default();
    ledger.record_findings(&[master_down("m1"), workload("shop", 0)], true, 1);
    for round in 1..100 {
        let noise: Vec<_> =
            (0..1000).map(|index| workload("noisy", round * 1000 + index)).collect();
        assert!(ledger.record_findings(&noise, true, round * 100).len() <= 21);
        ledger.trim();
    }
    assert!((500..=522).contains(&ledger.entries.len()), "{}", ledger.entries.len());
    assert!(ledger.header.complete_since > 100);
    assert_eq!(periods(&ledger, &MASTER_DOWN), [(1, Some(100))]);
    assert_eq!(periods(&ledger, &WORKLOAD_DOWN)[0], (1, Some(100)));
}

#[test]
fn an_evicted_operation_is_not_recorded_again() {
    let finished = |index: usize| {
        let mut operation = Operation::new("shop", Work::BackUpVolume(BackUp::default()));
        operation.metadata.uid = Some(index.to_string());
        operation.status.start_time = Some(time::now());
        operation.status.phase = Phase::Succeeded;
        Arc::new(operation)
    };
    let (mut ledger, operations) = (Ledger::default(), (0..300).map(finished).collect::<Vec<_>>());
    ledger.record_operations(&operations, |_| None, 1);
    ledger.trim();
    ledger.record_operations(&operations, |_| None, 2);
    assert_eq!(ledger.entries.len(), 250);
}

#[test]
fn a_night_without_masters_is_one_entry_unless_others_had_a_quorum() {
    let sleep = |name: &str, from: i64, ledger: &mut Ledger| {
        let mut outages = Outages::default();
        outages.stamp(from);
        outages.restart(name, 30_000);
        outages.finished[0].record(ledger);
    };
    let mut ledger = Ledger::default();
    ledger.record_findings(&[master_down("m1")], true, 130);
    sleep("m1", 100, &mut ledger);
    assert!(periods(&ledger, &NO_QUORUM).is_empty());
    sleep("m2", 1020, &mut ledger);
    sleep("m3", 1000, &mut ledger);
    assert_eq!(periods(&ledger, &NO_QUORUM), [(1000, Some(30_000))]);
}

#[tokio::test]
async fn a_full_store_takes_the_history_and_a_lasting_finding_writes_nothing() {
    let store: SharedStore = MemoryStore::new();
    store.set_alarm(Alarm { member: 1, kind: AlarmKind::NoSpace.into() }, true).await.unwrap();
    let (mut ledger, mut saved) = (Ledger::default(), Ledger::default());
    let before = store.status().revision;
    for now in 1..5 {
        let finding = Finding { cause: format!("down for {now}s"), ..master_down("m1") };
        ledger.record_findings(&[finding], true, now);
        storage::save(&store, 0, &ledger, &mut saved, &[]).await.unwrap();
    }
    assert_eq!(store.status().revision, before + 1);
    assert_eq!(storage::load(&store).await.unwrap(), ledger);
    assert_eq!(storage::read(&store, 60).await.unwrap().entries.len(), 1);
}

#[test]
fn a_new_pod_ends_an_outage_only_when_it_is_ready() {
    let (mut ledger, down) = (Ledger::default(), workload("shop", 0));
    let starting = WORKLOAD_STARTING.finding(down.subject.clone(), "it has no ready pod yet");
    ledger.record_findings(&[down], true, 1);
    ledger.record_findings(&[starting], true, 2);
    ledger.record_findings(&[], true, 3);
    assert_eq!(periods(&ledger, &WORKLOAD_DOWN), [(1, Some(3))]);
}

#[test]
fn a_term_has_one_election() {
    let mut ledger = Ledger::default();
    for (term, now) in [(2, 10), (2, 80), (3, 90)] {
        ledger.record_election("m2", term, now);
    }
    assert_eq!(ledger.entries.values().map(|entry| entry.began).collect::<Vec<_>>(), [10, 90]);
}

#[test]
fn a_join_is_recorded_only_if_it_is_stuck() {
    let masters = vec![MasterVerdict { name: "m4".into(), learner: true, ..Default::default() }];
    let findings = vec![master_down("m2"), master_down("m4")];
    let verdict = Verdict { masters, findings, ..Verdict::default() };
    let (mut ledger, mut joins) = (Ledger::default(), Joins::default());
    for now in 1..40 {
        ledger.record_findings(&joins.excuse(&verdict, now), true, now);
    }
    // A new leader does not end it.
    ledger.record_findings(&Joins::default().excuse(&verdict, 40), true, 40);
    assert_eq!(periods(&ledger, &MASTER_DOWN), [(1, None), (31, None)]);
}

#[test]
fn a_rollback_keeps_its_number_and_user_when_its_release_is_deleted() {
    let mut operation = Operation::new("prod", Work::Deploy { project: "shop".into() });
    (operation.status.start_time, operation.status.phase) = (Some(time::now()), Phase::Succeeded);
    let mut release = Release::default();
    (release.spec.project, release.spec.rollback_to) = ("shop".into(), Some(3));
    (release.status.number, release.status.user) = (5, "ci".into());
    let (mut ledger, operations) = (Ledger::default(), [Arc::new(operation)]);
    ledger.record_operations(&operations, |_| Some(Arc::new(release.clone())), 1);
    ledger.record_operations(&operations, |_| None, 2);
    assert_eq!(
        ledger.entries.values().next().unwrap().finding.cause,
        "release 5 of the project prod/shop (rollback to release 3 by ci) succeeded"
    );
}

/// An outage from second 100 to 140, of which a receiver was told.
fn announced_outage(observer: &str, verdict: &Verdict) -> Outage {
    let mut outages = Outages::default();
    for now in [100, 140] {
        outages.extend(observer, NO_QUORUM.finding(Subject::cluster(), "no quorum"), now);
        outages.ongoing.as_mut().unwrap().note_missing(verdict);
    }
    let mut outage = outages.ongoing.unwrap();
    outage.stages.insert("chat".into(), Stage::Fired);
    outage
}

#[test]
fn a_survivor_dates_the_failures_of_masters_unless_it_was_cut_off() {
    let findings = vec![master_down("m1"), master_down("m3")];
    let outage = announced_outage("m2", &Verdict { findings, ..Verdict::default() });
    assert!(outage.finding().cause.contains("could not reach m1, m3"));
    let recorded = |down: &str, began: i64| {
        let mut ledger = Ledger::default();
        ledger.record_findings(&[master_down(down)], true, began);
        ledger.record_findings(&[], true, 146);
        outage.record(&mut ledger);
        outage.record(&mut ledger);
        periods(&ledger, &MASTER_DOWN)
    };
    assert_eq!(recorded("m3", 143), [(100, Some(140)), (100, Some(146))]);
    assert_eq!(recorded("m2", 101), [(101, Some(146))]);
}

#[test]
fn a_swap_is_recorded_once() {
    let masters = |spare: &str| {
        ["m1", "m2", "m3", "m4"].map(|name| MasterVerdict {
            name: name.into(),
            learner: name == spare,
            standby: name == spare,
            ..MasterVerdict::default()
        })
    };
    let mut joint = masters("");
    (joint[0].outgoing, joint[3].incoming) = (true, true);
    let mut ledger = Ledger::default();
    for (now, seen) in (1..).zip([masters("m4"), joint, masters("m1"), masters("m1")]) {
        ledger.record_swaps(&seen, now);
    }
    let causes: Vec<_> = ledger.entries.values().map(|it| it.finding.cause.as_str()).collect();
    assert_eq!(causes, ["the standby m4 replaced m1 as a voter"]);
}

#[test]
fn a_cut_off_standby_is_no_outage() {
    let master = |name: &str, is_own: bool| MasterVerdict {
        name: name.into(),
        learner: is_own,
        reachable: is_own,
        ..MasterVerdict::default()
    };
    let masters = vec![master("m1", false), master("m4", true)];
    let verdict = Verdict { masters, findings: vec![master_down("m1")], ..Verdict::default() };
    let outage = announced_outage("m4", &verdict);
    assert!(outage.announcement().is(&STANDBY_DOWN));
    let mut ledger = Ledger::default();
    ledger.record_findings(&[STANDBY_DOWN.finding(Subject::master("m4"), "down")], true, 101);
    outage.record(&mut ledger);
    assert_eq!(ledger.entries.len(), 1, "{ledger:?}");
    // No leader has missed it, so the voters were down.
    let mut ledger = Ledger::default();
    outage.record(&mut ledger);
    assert_eq!(periods(&ledger, &NO_QUORUM), [(100, Some(140))]);
}

#[test]
fn a_removal_is_no_recovery() {
    let mut ledger = Ledger::default();
    ledger.record_findings(&[master_down("m2"), master_down("m3")], true, 10);
    for _ in 0..2 {
        ledger.record_findings(&[], true, 20);
        ledger.record_removals(|subject| subject.name == "m3", 20);
    }
    for Entry { finding, .. } in ledger.entries.values() {
        let expected = usize::from(finding.subject.name == "m3");
        assert_eq!(finding.cause.matches("was removed").count(), expected, "{finding:?}");
    }
}
