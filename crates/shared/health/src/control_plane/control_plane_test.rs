use std::sync::Arc;
use std::time::Duration;

use quorate_objects::node::ZONE;
use quorate_proto::v1::Caller;

use super::own::{self, Holder};
use super::testing::{cluster, kill, node, probe, silence, status, summary};
use super::{codes, hosts};
use crate::evaluate;
use crate::model::{Finding, Observations, Seen, Subject};

fn three(change: impl FnOnce(&mut Observations)) -> String {
    let mut seen = cluster(3);
    change(&mut seen);
    summary(&seen)
}

fn text(seen: &Observations) -> String {
    evaluate(seen).findings.iter().map(Finding::sentence).collect::<Vec<_>>().join("\n")
}

#[test]
fn a_calm_cluster_has_at_most_advice() {
    assert_eq!(summary(&cluster(1)), "healthy 0: NoTolerance");
    assert_eq!(summary(&cluster(3)), "healthy 1:");
    assert_eq!(summary(&cluster(5)), "healthy 2:");
}

#[test]
fn masters_die_one_by_one() {
    let mut seen = cluster(3);
    kill(&mut seen, 3);
    assert_eq!(summary(&seen), "degraded 0: MasterDown/m3");
    assert!(text(&seen).contains("quorate members remove m3"));
    kill(&mut seen, 2);
    assert_eq!(summary(&seen), "unavailable 0: NoQuorum MasterDown/m2 MasterDown/m3");
    assert!(text(&seen).starts_with("no quorum: 1 of 3") && !text(&seen).contains("remove"));
    kill(&mut seen, 1);
    assert!(text(&seen).starts_with("no master is reachable"));
}

#[test]
fn a_master_that_another_hears_is_running() {
    let mut seen = cluster(3);
    kill(&mut seen, 3);
    status(&mut seen, 1).members[2].last_contact_ms = None;
    assert!(!evaluate(&seen).masters[2].running);
    let starting = "waiting for free disk space".to_owned();
    probe(&mut seen, 2).callers = vec![Caller { name: "m3".into(), starting }];
    assert!(evaluate(&seen).masters[2].running);
    assert!(text(&seen).contains("its process runs, and is waiting for free disk space"));
    probe(&mut seen, 2).callers[0].starting.clear();
    probe(&mut seen, 2).unreachable.clear();
    assert!(text(&seen).contains("m2 reaches it") && !text(&seen).contains("remove"));
}

#[test]
fn a_quorum_needs_a_leader_that_serves() {
    assert_eq!(three(|it| kill(it, 1)), "unavailable 0: NoLeader MasterDown/m1");
    assert_eq!(three(|it| probe(it, 1).read_error = "late".into()), "unavailable 0: NoQuorum");
    let idle = three(|it| status(it, 1).leader_work_running = false);
    assert_eq!(idle, "degraded 1: ControllersNotRunning");
}

#[test]
fn of_two_leaders_the_newest_term_counts() {
    let mut seen = cluster(3);
    status(&mut seen, 1).term = 4;
    status(&mut seen, 2).role = "leader".into();
    let verdict = evaluate(&seen);
    assert_eq!((verdict.leader.as_str(), verdict.term), ("m2", 5));
}

#[test]
fn each_alarm_is_one_finding() {
    for (alarm, expected) in [
        ("CORRUPT", "degraded 0: MasterDamaged/m3"),
        ("DISK_STALLED", "degraded 0: DiskStalled/m3"),
        ("NOSPACE", "degraded 1: StoreFull/m3"),
        ("CLOCK_SKEW", "degraded 1: ClockSkew/m3"),
        ("LATER", "degraded 1: MasterAlarm/m3"),
    ] {
        assert_eq!(three(|it| status(it, 3).alarms.push(alarm.into())), expected);
    }
    assert_eq!(three(|it| status(it, 1).damage = "differs".into()), "degraded 1: DataNotConfirmed");
}

#[test]
fn a_full_disk_is_not_blamed_on_the_quota() {
    let mut seen = cluster(3);
    status(&mut seen, 3).alarms.push("NOSPACE".into());
    assert!(text(&seen).contains("--size-budget-mb"));
    status(&mut seen, 3).alarms.push("DISK_LOW".into());
    let (found, said) = (summary(&seen), text(&seen));
    assert!(found.contains("StoreFull/m3") && found.contains("DiskNearlyFull/m3"), "{found}");
    assert!(!said.contains("--size-budget-mb"), "{said}");
}

#[test]
fn a_master_that_responds_but_does_not_serve_is_no_spare() {
    let spoilers: [fn(&mut Observations); 5] = [
        |it| probe(it, 3).read_error = "it lags".into(),
        |it| it.masters[2].probe = Seen::Unknown("timed out".into()),
        |it| status(it, 1).members[2].last_contact_ms = None,
        |it| status(it, 1).members.truncate(2),
        |it| {
            it.masters[2].probe = Seen::Unsupported;
            status(it, 1).members[2].lag = Some(5_000);
        },
    ];
    for spoil in spoilers {
        assert_eq!(three(spoil), "degraded 0: MasterNotServing/m3");
    }
}

#[test]
fn a_follower_takes_its_broken_link_for_neither_a_death_nor_a_lost_quorum() {
    for other in [1, 2] {
        let mut seen = cluster(3);
        silence(&mut seen, other);
        // The CLI has no peer link, so for it the client port is down.
        assert_eq!(summary(&seen), format!("degraded 0: MasterDown/m{other}"));
        probe(&mut seen, 3).unreachable.push(format!("m{other}"));
        assert_eq!(summary(&seen), "degraded 0: MasterLinkDown/m3");
    }
}

#[test]
fn a_master_that_is_too_old_is_not_blamed_on_the_network() {
    let mut seen = cluster(3);
    let old = status(&mut seen, 3);
    (old.cluster_version, old.newest_cluster_version) = (3, 3);
    probe(&mut seen, 1).unreachable.push("m3".into());
    let findings = evaluate(&seen).findings;
    let link = findings.iter().find(|one| one.code == "MasterLinkDown").unwrap();
    assert!(link.remedy.starts_with("m3 runs a release that is too old"), "{link:?}");
}

#[test]
fn a_master_needs_a_status_but_no_probe() {
    assert_eq!(three(|it| it.masters[2].probe = Seen::Unsupported), "healthy 1:");
    assert_eq!(three(|it| it.masters[2].status = Seen::Unsupported), "degraded 0: MasterDown/m3");
}

#[test]
fn a_learner_does_not_count() {
    let mut seen = cluster(4);
    seen.masters[3].learner = true;
    assert!(evaluate(&seen).can_lose(&["m1", "m2"]).is_err());
    kill(&mut seen, 4);
    assert_eq!(summary(&seen), "degraded 1: MasterDown/m4");
    assert!(text(&seen).contains("systemctl start quorate-master"));
}

#[test]
fn two_clusters_under_one_id_can_lose_nothing() {
    for term in [1, 9] {
        let mut seen = cluster(3);
        let alone = status(&mut seen, 3);
        (alone.role, alone.term) = ("leader".into(), term);
        alone.members.retain(|member| member.name == "m3");
        let verdict = evaluate(&seen);
        assert!(verdict.has(&codes::SPLIT_CLUSTER) && verdict.tolerance == 0, "{verdict:?}");
        assert!(verdict.can_lose(&["m2"]).is_err());
    }
}

#[test]
fn a_refusal_names_the_obstacle() {
    let refusal = |seen: &Observations| evaluate(seen).can_lose(&["m2"]).unwrap_err().to_string();
    assert!(refusal(&cluster(2)).ends_with("needs three masters"));
    let mut seen = cluster(3);
    status(&mut seen, 3).alarms.push("CORRUPT".into());
    assert!(refusal(&seen).contains("no quorum without m2 while m3 is down"));
    assert_eq!(evaluate(&seen).can_lose(&["m3"]), Ok(()));
}

/// Every set of broken links among five masters, and every set of losses.
#[test]
fn the_tolerance_never_exceeds_the_real_one() {
    let names = ["m1", "m2", "m3", "m4", "m5"];
    let links: Vec<(usize, usize)> = (0..5).flat_map(|a| (0..a).map(move |b| (a, b))).collect();
    let has = |set: usize, at: usize| set & (1_usize << at) != 0;
    for broken in 0..(1_usize << links.len()) {
        let cut: Vec<_> =
            (0..links.len()).filter(|at| has(broken, *at)).map(|at| links[at]).collect();
        let mut seen = cluster(5);
        for &(a, b) in &cut {
            probe(&mut seen, a + 1).unreachable.push(names[b].into());
        }
        let verdict = evaluate(&seen);
        let is_linked = |a: usize, b: usize| !cut.contains(&(a.max(b), a.min(b)));
        for losses in 1..32 {
            let (lost, left): (Vec<usize>, Vec<usize>) = (0..5).partition(|at| has(losses, *at));
            let votes = |a: usize| left.iter().filter(|b| is_linked(a, **b)).count();
            let can_elect = left.iter().any(|a| votes(*a) >= 3);
            let lost: Vec<&str> = lost.into_iter().map(|at| names[at]).collect();
            match verdict.can_lose(&lost) {
                Ok(()) => assert!(can_elect, "{cut:?} {lost:?}"),
                Err(_) => assert!(lost.len() > verdict.tolerance, "{cut:?} {lost:?}"),
            }
        }
    }
}

#[test]
fn the_api_address_needs_a_holder_and_agents() {
    let mut seen = cluster(3);
    seen.nodes = Seen::Known(vec![node("a", "192.0.2.1", "True"), node("b", "192.0.2.2", "True")]);
    seen.api_address = Some(("https://192.0.2.9:7001".into(), Seen::Unknown("timed out".into())));
    assert_eq!(summary(&seen), "degraded 1: ApiAddressDown MasterWithoutAgent/m3");
    kill(&mut seen, 1);
    assert!(text(&seen).contains("cannot move without a quorum"));
}

#[test]
fn a_local_cluster_shares_no_machine_and_needs_no_uploads() {
    let mut seen = cluster(1);
    status(&mut seen, 1).options.clear();
    assert_eq!(summary(&seen), "healthy 0: BackupsOnlyOnMasters NoTolerance");
    seen.masters[0].url = "https://127.0.0.1:7001".into();
    assert_eq!(summary(&seen), "healthy 0: NoTolerance");
    assert!(!hosts(&node("n1", "127.0.0.1", "True"), "m1", &seen.masters[0].url));
}

#[test]
fn flags_and_open_upgrades_are_no_failures() {
    let mut seen = cluster(3);
    (1..=3).for_each(|n| status(&mut seen, n).cluster_version = 3);
    status(&mut seen, 1).options.push("--b=2".into());
    assert_eq!(summary(&seen), "healthy 1: FlagsDiffer UpgradeNotFinalized");
    assert!(text(&seen).contains(r#"--b differs between masters (m1: "2", m2: "default""#));
    status(&mut seen, 1).ignored_options.push("--b=2 is ignored".into());
    kill(&mut seen, 3);
    assert_eq!(summary(&seen), "degraded 0: MasterDown/m3 FlagIgnored/m1");
}

#[test]
fn what_masters_report_appears_once() {
    let mut seen = cluster(4);
    for n in [1, 2] {
        let finding = codes::CA_EXPIRING.finding(Subject::cluster(), format!("in {n}s"));
        own::report(status(&mut seen, n), finding);
    }
    assert_eq!(status(&mut seen, 2).warnings, ["in 2s; run `quorate ca rotate`"]);
    assert_eq!(summary(&seen), "healthy 1: CaExpiring");
    assert!(text(&seen).starts_with("in 1s; run `quorate ca rotate`"));
}

#[test]
fn a_certificate_gets_a_second_finding_on_its_last_day() {
    let day = 24 * 3600;
    let count = |now| own::certificate(Holder::Node("n1"), 0, 365 * day, now).len();
    assert_eq!([300 * day, 340 * day, 365 * day - 1, 400 * day].map(count), [0, 1, 2, 2]);
    assert!(own::certificate(Holder::Authority, 0, 3600, 60).is_empty(), "it is short-lived");
}

#[test]
fn backups_and_the_quota_have_margins() {
    let hour = Duration::from_secs(3600);
    assert!(own::is_backup_overdue(hour, hour, None));
    assert!(!own::is_backup_overdue(hour, Duration::ZERO, None));
    assert!(!own::is_upload_overdue(hour, hour, hour * 2));
    assert!(own::is_upload_overdue(hour, hour, hour * 3));
    let is_reported = |(bytes, quota)| own::store_usage("m1", bytes, quota).is_some();
    assert_eq!([(80, 100), (81, 100), (81, 0)].map(is_reported), [false, true, false]);
}

#[test]
fn the_ca_gets_half_a_year_of_notice() {
    let day = 24 * 3600;
    let count =
        |left: i64| own::certificate(Holder::Authority, 0, 3650 * day, (3650 - left) * day).len();
    assert_eq!([181, 179].map(count), [0, 1]);
}

#[test]
fn a_swap_restores_the_tolerance_only_when_it_is_complete() {
    let mut seen = cluster(4);
    let members = &mut status(&mut seen, 1).members;
    (members[2].outgoing, members[3].incoming) = (true, true);
    assert_eq!(summary(&seen), "healthy 1:");
    kill(&mut seen, 3);
    assert_eq!(summary(&seen), "degraded 0: MasterDown/m3");
    assert!(evaluate(&seen).can_lose(&["m2"]).is_err());
    assert_eq!(evaluate(&seen).can_lose(&["m4"]), Ok(()));

    let members = &mut status(&mut seen, 1).members;
    (members[2].outgoing, members[3].incoming) = (false, false);
    (members[2].learner, members[2].standby) = (true, true);
    assert_eq!(summary(&seen), "healthy 1: StandbyDown/m3");
    kill(&mut seen, 2);
    assert_eq!(summary(&seen), "degraded 0: MasterDown/m2 StandbyDown/m3");
}

#[test]
fn voters_need_three_zones() {
    let spread = |zones: [&str; 3]| {
        three(|it| {
            for (member, zone) in status(it, 1).members.iter_mut().zip(zones) {
                member.zone = zone.into();
            }
        })
    };
    assert_eq!(spread(["a", "b", "c"]), "healthy 1:");
    assert_eq!(spread(["a", "a", "a"]), "healthy 1:");
    assert_eq!(spread(["a", "a", "b"]), "healthy 1: ZoneHoldsQuorum");
}

#[test]
fn node_labels_locate_masters_and_outages() {
    let mut nodes = Vec::new();
    for (n, zone, ready) in
        [(1, "a", "True"), (2, "a", "True"), (8, "b", "Unknown"), (9, "b", "Unknown")]
    {
        let mut object = node(&format!("n{n}"), &format!("192.0.2.{n}"), ready);
        Arc::make_mut(&mut object).metadata.labels = Some([(ZONE.into(), zone.into())].into());
        nodes.push(object);
    }
    let found = text(&Observations { nodes: Seen::Known(nodes), ..cluster(3) });
    assert!(found.contains("zone a has 2 of 3 voters"), "{found}");
    assert!(found.contains("none of the 2 nodes in zone b") && !found.contains("nodes in zone a"));
}
