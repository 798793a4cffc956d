use std::collections::BTreeSet;

use super::*;
use crate::control_plane::codes::{BACKUP_FAILING, MASTER_DOWN};
use crate::control_plane::testing::{cluster, kill, node, probe, summary};
use crate::model::Seen;

#[test]
fn what_is_not_observed_is_not_healthy() {
    assert_eq!(evaluate(&Observations::default()).health, Health::Unavailable);
    let mut seen = Observations { nodes: Seen::Unknown("forbidden".into()), ..cluster(3) };
    assert_eq!(summary(&seen), "unknown 1: ClusterNotObserved");
    kill(&mut seen, 3);
    assert_eq!(evaluate(&seen).health, Health::Degraded);
    assert!(Verdict::unknown("it is stale").can_lose(&["m1"]).is_err());
}

#[test]
fn applications_and_warnings_leave_the_cluster_healthy() {
    let subject = Subject::new("Deployment", "default", "web");
    let reported = vec![
        applications::codes::WORKLOAD_DOWN.finding(subject, "web is down"),
        BACKUP_FAILING.finding(Subject::master("m1"), "it failed"),
    ];
    let verdict = evaluate(&Observations { reported, ..cluster(3) });
    assert_eq!(verdict.health, Health::Healthy);
    assert!(verdict.findings[0].is(&BACKUP_FAILING), "{verdict:?}");
    assert_eq!(Verdict::from(v1::VerdictResponse::from(verdict.clone())), verdict);
}

#[test]
fn a_dead_machine_has_one_name_for_its_master_and_its_node() {
    let mut seen = cluster(3);
    seen.nodes = Seen::Known(vec![node("box", "192.0.2.3", "Unknown")]);
    kill(&mut seen, 3);
    assert_eq!(summary(&seen), "degraded 0: MasterDown/m3 NodeNotReady/box");
    assert!(evaluate(&seen).findings[..2].iter().all(|finding| finding.machine == "box"));
}

#[test]
fn stale_caches_give_only_the_last_known_state() {
    let nodes = Seen::Known(vec![node("n1", "192.0.2.9", "Unknown")]);
    let mut behind = Observations { nodes, source: "m3".into(), ..cluster(3) };
    probe(&mut behind, 3).read_error = "timed out".into();
    let mut alone = behind.clone();
    kill(&mut alone, 1);
    kill(&mut alone, 2);
    for seen in [behind, alone] {
        let all = evaluate(&seen).findings;
        let finding = all.iter().find(|one| one.is(&nodes::codes::NODE_NOT_READY)).unwrap();
        assert_eq!(finding.severity, Severity::Info);
        assert!(finding.cause.starts_with("last known state: "), "{finding:?}");
    }
}

#[test]
fn causes_are_merged_up_to_a_limit_and_keep_their_remedies() {
    let finding = |n: usize| MASTER_DOWN.finding(Subject::master("m1"), n.to_string());
    let merged = merge((0..7).chain(0..7).map(finding));
    assert_eq!((merged.len(), merged[0].cause.as_str()), (1, "0; 1; 2; 3; 4 (and 2 more)"));
    let two = [finding(0).with_remedy("a").on_machine("x"), finding(1).with_remedy("b")];
    let merged = merge(two.into_iter().rev()).remove(0);
    assert_eq!((merged.sentence().as_str(), merged.machine.as_str()), ("0; a; 1; b", ""));
}

#[test]
fn every_code_has_its_own_name_and_a_remedy() {
    let names: BTreeSet<_> = codes().iter().map(|code| code.name).collect();
    assert_eq!(names.len(), codes().len());
    assert!(codes().iter().all(|code| !code.meaning.is_empty() && !code.remedy.is_empty()));
}
