use quorate_client::v1::MasterVerdict;
use quorate_health::Verdict;

use super::*;

const OLD: &str = "0.9.0";
const NEW: &str = "0.10.0";

/// A cluster led by m1. A master without a version is down.
fn cluster(versions: &[&str]) -> Report {
    let master = |(index, version): (usize, &&str)| Master {
        name: format!("m{}", index + 1),
        reachable: !version.is_empty(),
        serving: !version.is_empty(),
        version: (*version).to_owned(),
        newest_cluster_version: if *version == NEW { 5 } else { 4 },
        ..Master::default()
    };
    let masters: Vec<Master> = versions.iter().enumerate().map(master).collect();
    let serving = masters.iter().filter(|master| master.serving).count();
    let quorum = serving > masters.len() / 2;
    let judged = Vec::from_iter(masters.iter().map(|master| MasterVerdict {
        name: master.name.clone(),
        serving: master.serving,
        ..MasterVerdict::default()
    }));
    Report {
        leader: "m1".into(),
        cluster_version: 4,
        quorum,
        verdict: Verdict { quorum, masters: judged, ..Verdict::default() },
        masters,
        ..Report::default()
    }
}

fn next(report: &Report) -> (Step, String) {
    let plan = Plan::new(report, NEW);
    (plan.step, plan.next.join(" "))
}

#[test]
fn followers_come_first_then_the_leader_the_agents_and_finalize() {
    assert_eq!(Plan::new(&cluster(&[OLD; 3]), NEW).safe_to_restart, ["m2", "m3", "m1"]);
    assert_eq!(next(&cluster(&[OLD, NEW, OLD])), (Step::Masters, "m3".into()));
    assert_eq!(next(&cluster(&[OLD, NEW, NEW])), (Step::Masters, "m1".into()));
    let mut report = cluster(&[NEW; 3]);
    report.nodes.resize_with(1, Default::default);
    (report.nodes[0].name, report.nodes[0].version) = ("n1".into(), OLD.into());
    assert_eq!(next(&report), (Step::Agents, "n1".into()));
    report.nodes[0].version = NEW.into();
    assert_eq!(next(&report).0, Step::Finalize);
    report.cluster_version = 5;
    assert_eq!(next(&report).0, Step::Done);
}

#[test]
fn no_restart_costs_the_quorum() {
    let plan = Plan::new(&cluster(&[OLD, "", OLD]), NEW);
    assert_eq!(plan.step, Step::Wait);
    assert_eq!(plan.safe_to_restart, ["m2"], "it is down already");
    assert!(Plan::new(&cluster(&[OLD, "", ""]), NEW).safe_to_restart.is_empty());
    assert_eq!(next(&cluster(&[OLD, "", OLD, OLD, OLD])), (Step::Masters, "m3".into()));
    assert_eq!(next(&cluster(&[NEW, NEW, ""])).0, Step::Wait, "m3's release is unknown");
}

#[test]
fn a_single_master_is_upgraded_with_downtime() {
    let plan = Plan::new(&cluster(&[OLD]), NEW);
    assert!(plan.needs_downtime && plan.safe_to_restart.is_empty());
    assert!(plan.step == Step::Masters && plan.render().contains("API is down"), "{plan:?}");
}

#[test]
fn an_older_binary_plans_no_downgrade() {
    assert_eq!(Plan::new(&cluster(&[NEW, OLD, OLD]), OLD).step, Step::Wait);
}

#[test]
fn nodes_that_were_not_listed_do_not_count_as_upgraded() {
    assert_eq!(next(&Report { nodes_unknown: true, ..cluster(&[NEW; 3]) }).0, Step::Wait);
    let plan = Plan::new(&Report { nodes_unknown: true, ..cluster(&[OLD; 3]) }, NEW);
    assert!(plan.step == Step::Masters && !plan.advice.contains("upgrade apply"), "{plan:?}");
}

#[test]
fn apply_is_named_where_it_works() {
    let names_apply =
        |versions: &[&str]| Plan::new(&cluster(versions), NEW).advice.contains("upgrade apply");
    assert!(names_apply(&[OLD; 3]));
    assert!(!names_apply(&[NEW; 3]));
    let with_unready_node = Report { nodes: vec![Default::default()], ..cluster(&[OLD; 3]) };
    assert!(!Plan::new(&with_unready_node, NEW).advice.contains("upgrade apply"));
    assert!(!names_apply(&[OLD, "", OLD, OLD, OLD]));
}

#[test]
fn an_old_cluster_gets_both_ways_forward() {
    let plan = Plan::new(&Report { cluster_version: 3, ..cluster(&[OLD; 3]) }, NEW);
    assert!(plan.step == Step::Wait && plan.next.is_empty() && plan.safe_to_restart.is_empty());
    assert!(plan.advice.contains("upgrade finalize") && plan.advice.contains("stop all masters"));
}

#[test]
fn a_dead_standby_has_a_remedy() {
    let mut report = cluster(&[NEW, NEW, NEW, ""]);
    report.masters[3].standby = true;
    assert!(Plan::new(&report, NEW).advice.contains("members remove m4"));
}

#[test]
fn refused_credentials_are_not_a_lost_quorum() {
    let mut report = cluster(&["", "", ""]);
    assert!(Plan::new(&report, NEW).advice.contains("no quorum"));
    report.masters[1].is_unauthenticated = true;
    assert!(Plan::new(&report, NEW).advice.contains("authentication"));
}
