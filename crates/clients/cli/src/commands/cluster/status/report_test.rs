use quorate_client::v1::{Member, ProbeResponse};
use quorate_client::{ClientError, Code, MasterEntry};
use quorate_health::applications::codes as applications;
use quorate_health::control_plane::codes::CA_ROTATION_UNFINISHED;
use quorate_health::{Seen, Subject, evaluate};
use quorate_pki::Refusal;
use serde_json::json;

use super::super::masters::{no_response, unqueried_members};
use super::super::observe;
use super::super::render::render;
use super::*;

/// One that `quorate up` has started.
fn master(name: &str, answer: Result<StatusResponse, ClientError>) -> MasterResponse {
    let (url, data_dir) = (format!("http://{name}"), format!("/c/{name}/data").into());
    let entry = MasterEntry { name: name.into(), url, data_dir, ..MasterEntry::default() };
    MasterResponse::new(entry, answer)
}

/// One that somebody has started on another machine.
fn elsewhere(asked: MasterResponse) -> MasterResponse {
    let entry = MasterEntry { data_dir: "".into(), ..asked.entry };
    MasterResponse { entry, ..asked }
}

fn answer(name: &str, role: &str, term: u64) -> StatusResponse {
    StatusResponse {
        cluster_id: "id".into(),
        name: name.into(),
        role: role.into(),
        term,
        leader_work_running: role == "leader",
        last_index: 10,
        ..StatusResponse::default()
    }
}

fn alive(name: &str, role: &str) -> MasterResponse {
    master(name, Ok(answer(name, role, 5)))
}

fn dead(name: &str) -> MasterResponse {
    master(name, Err(no_response("connection refused")))
}

/// The report when the CLI runs the rules itself.
pub fn evaluated(
    asked: Vec<MasterResponse>,
    agents: &[(NodeEntry, Option<u32>)],
    nodes: &[api::Node],
    pods: &[Object],
) -> Report {
    let (members, mut seen) = observe::members(asked);
    seen.nodes = Seen::Known(nodes.iter().cloned().map(Arc::new).collect());
    build(Path::new("/c"), &members, agents, &seen, Some(pods), evaluate(&seen))
}

/// The report of a single master, after a `change` to the observations.
fn observing(status: StatusResponse, change: impl FnOnce(&mut Observations)) -> Report {
    let (members, mut seen) = observe::members(vec![master("m1", Ok(status))]);
    seen.nodes = Seen::Known(Vec::new());
    change(&mut seen);
    build(Path::new("/c"), &members, &[], &seen, None, evaluate(&seen))
}

fn node_with(name: &str, ready: &str, reason: &str) -> api::Node {
    let ready = json!({"type": "Ready", "status": ready, "reason": reason, "message": "lost"});
    let value = json!({"metadata": {"name": name}, "status": {"conditions": [ready]}});
    serde_json::from_value(value).unwrap()
}

fn report(masters: Vec<MasterResponse>) -> Report {
    evaluated(masters, &[], &[], &[])
}

/// The report of a leader, a follower and `m3`.
fn with_third(m3: MasterResponse) -> Report {
    report(vec![alive("m1", "leader"), alive("m2", "follower"), m3])
}

/// A member that is in contact with its leader.
fn member(name: &str) -> Member {
    let (name, client_url) = (name.to_owned(), format!("http://{name}"));
    Member { name, client_url, lag: Some(0), last_contact_ms: Some(0), ..Member::default() }
}

#[test]
fn all_well() {
    let r = report(vec![alive("m1", "follower"), alive("m2", "leader"), alive("m3", "follower")]);
    assert!(r.quorum && r.problems.is_empty(), "{:?}", r.problems);
    assert_eq!((r.health, r.leader.as_str(), r.tolerance), ("healthy", "m2", 1));
}

#[test]
fn without_a_list_of_nodes_the_health_is_unknown() {
    let status = StatusResponse { nodes_ready: 2, nodes_total: 3, ..answer("m1", "leader", 5) };
    let r = observing(status, |seen| seen.nodes = Seen::Unknown("forbidden".into()));
    assert_eq!((r.nodes_ready, r.nodes_total, r.nodes_unknown), (2, 3, true));
    assert_eq!(r.health, "degraded");
    let r = observing(answer("m1", "leader", 5), |seen| seen.nodes = Seen::default());
    assert!(render(&r).starts_with("Cluster id: unknown\n") && r.problems.len() == 1, "{r:?}");
    let value = serde_json::to_value(&r).unwrap();
    assert_eq!(value["health"], "degraded");
    assert_eq!(value["verdict"], "unknown");
    assert_eq!(value["findings"][0]["code"], "ClusterNotObserved");
}

#[test]
fn applications_are_no_problems_and_warnings_keep_their_topics() {
    let codes = [
        &applications::IMAGE_UNAVAILABLE,
        &applications::SITE_CERTIFICATE_EXPIRED,
        &applications::VOLUME_LOST,
        &applications::WORKLOAD_DOWN,
    ];
    let findings = codes.map(|code| code.finding(Subject::cluster(), code.name).with_remedy(""));
    let r = observing(answer("m1", "leader", 5), |seen| seen.reported.extend(findings));
    assert_eq!((r.health, r.problems.len()), ("healthy", 0));
    assert_eq!(r.warnings, ["ImageUnavailable", "SiteCertificateExpired", "VolumeLost"]);
    let text = render(&r);
    assert!(text.split_once("Applications:").unwrap().1.contains("[WorkloadDown]"), "{text}");
}

#[test]
fn the_api_address_shows_its_holder_or_its_failure() {
    let screen = |holder: Seen<String>| {
        let address = Some(("https://api".to_owned(), holder));
        render(&observing(answer("m1", "leader", 5), |seen| seen.api_address = address))
    };
    assert!(screen(Seen::Known("m1".into())).contains("https://api (on m1)"));
    assert!(screen(Seen::Unknown("timed out".into())).contains("Problems:\n  - [ApiAddressDown]"));
}

#[test]
fn a_failure_counts_once_whether_the_leader_or_the_client_sees_it() {
    let with = |m3| with_third(m3).verdict;
    let (up, down) = (with(alive("m3", "follower")), with(dead("m3")));
    let slow = with(master("m3", Err(no_response("timed out"))));
    for (served, own) in [(&up, &down), (&down, &up), (&down, &slow)] {
        let both = local::combine(served.clone(), own.clone());
        assert_eq!((both.health, both.tolerance), (Health::Degraded, 0));
        assert_eq!(both.findings, down.findings);
        assert!(both.can_lose(&["m2"]).is_err());
    }
}

#[test]
fn one_dead_is_degraded() {
    let r = report(vec![dead("m1"), alive("m2", "leader"), alive("m3", "follower")]);
    assert_eq!((r.health, r.quorum, r.tolerance), ("degraded", true, 0));
    assert!(r.problems[0].contains("m1 is unreachable (connection refused)"));
    assert!(r.problems[0].contains("quorate up --dir /c"));
}

#[test]
fn an_alarm_is_a_problem_with_a_remedy() {
    let alarms = vec!["CORRUPT".to_owned()];
    let corrupt = master("m1", Ok(StatusResponse { alarms, ..answer("m1", "follower", 5) }));
    let r = report(vec![corrupt, alive("m2", "leader"), alive("m3", "follower")]);
    assert_eq!((r.health, r.problems.len()), ("degraded", 1));
    assert!(r.problems[0].contains("--rebuild"), "{:?}", r.problems);
    assert_eq!(r.tolerance, 0, "a corrupt master is no spare");
}

#[test]
fn damage_is_a_problem_with_or_without_alarm() {
    for alarms in [vec!["CORRUPT".to_owned()], Vec::new()] {
        let damage = "waiting for m9".to_owned();
        let m1 = master("m1", Ok(StatusResponse { alarms, damage, ..answer("m1", "follower", 5) }));
        let r = report(vec![m1, alive("m2", "leader"), alive("m3", "follower")]);
        assert_eq!((r.health, r.problems.len()), ("degraded", 1), "{:?}", r.problems);
        assert!(r.problems[0].ends_with("waiting for m9"), "{:?}", r.problems);
    }
}

fn probed(asked: MasterResponse, read_error: &str, unreachable: &[&str]) -> MasterResponse {
    let unreachable = unreachable.iter().map(|name| (*name).to_owned()).collect();
    let probe = ProbeResponse { read_error: read_error.into(), unreachable, callers: Vec::new() };
    MasterResponse { probe: Some(probe), ..asked }
}

#[test]
fn a_master_that_answers_but_is_stuck_or_cut_off_is_no_spare() {
    let r = with_third(probed(alive("m3", "follower"), "", &[]));
    assert_eq!((r.health, r.tolerance), ("healthy", 1));
    let r = with_third(probed(alive("m3", "follower"), "it lags", &[]));
    assert_eq!((r.health, r.tolerance), ("degraded", 0));
    assert!(r.problems[0].contains("m3 is running but not serving (it lags)"), "{:?}", r.problems);
    // Both follow the leader, but could not elect another.
    let r = with_third(probed(alive("m3", "follower"), "", &["m2"]));
    assert_eq!((r.health, r.tolerance), ("degraded", 0));
    assert!(r.problems[0].contains("m3 cannot reach m2"), "{:?}", r.problems);
}

#[test]
fn a_leader_that_cannot_serve_a_read_has_no_quorum() {
    let leader = probed(alive("m1", "leader"), "no quorum", &["m2", "m3"]);
    let r = report(vec![leader, alive("m2", "follower"), alive("m3", "follower")]);
    assert_eq!((r.health, r.quorum, r.tolerance), ("unavailable", false, 0));
}

#[test]
fn two_clusters_under_one_id_are_not_healthy() {
    let split =
        |m1, m2| report(vec![master("m1", Ok(m1)), master("m2", Ok(m2)), alive("m3", "follower")]);
    let members = |names: &[&str]| names.iter().copied().map(member).collect();
    let alone = StatusResponse { members: members(&["m1"]), ..answer("m1", "leader", 9) };
    let real =
        StatusResponse { members: members(&["m1", "m2", "m3"]), ..answer("m2", "leader", 5) };
    let with_quorum = StatusResponse { has_quorum: true, ..real.clone() };
    let r = split(alone, with_quorum);
    assert_eq!(r.health, "degraded");
    assert!(r.problems[0].contains("two clusters have this id"), "{:?}", r.problems);

    // The same when the real cluster has the higher term.
    let alone = StatusResponse { members: members(&["m1"]), ..answer("m1", "leader", 1) };
    let r = split(alone, real);
    assert_eq!((r.health, r.tolerance), ("degraded", 0));
    assert!(r.problems[0].contains("m1 belongs to the other one"), "{:?}", r.problems);
}

#[test]
fn an_open_upgrade_and_differing_flags_are_warnings() {
    let new = |name, role, minutes| {
        let options = vec![format!("--history-minutes={minutes}")];
        let status = StatusResponse { newest_cluster_version: 2, options, ..answer(name, role, 5) };
        master(name, Ok(status))
    };
    let r =
        report(vec![new("m1", "leader", 10), new("m2", "follower", 10), new("m3", "follower", 0)]);
    assert_eq!((r.health, r.cluster_version), ("healthy", 1));
    assert!(r.warnings[1].contains("quorate upgrade finalize"), "{:?}", r.warnings);
    assert!(r.warnings[0].contains("--history-minutes differs"), "{:?}", r.warnings);
    let r =
        report(vec![new("m1", "leader", 10), new("m2", "follower", 10), alive("m3", "follower")]);
    assert_eq!(r.warnings, [""; 0], "m3 supports version 1 only");
}

#[test]
fn two_dead_is_no_majority() {
    let r = report(vec![dead("m1"), dead("m2"), alive("m3", "follower")]);
    assert_eq!((r.health, r.quorum, r.tolerance), ("unavailable", false, 0));
    assert!(r.problems.iter().any(|p| p.contains("no quorum: 1 of 3") && p.contains("--stale")));
}

#[test]
fn all_dead() {
    let r = report(vec![dead("m1"), dead("m2"), dead("m3")]);
    assert_eq!(r.health, "unavailable");
    assert!(r.problems[0].starts_with("no master is reachable"), "{:?}", r.problems);
    assert!(render(&r).contains("\nNodes:     unknown\n"));
    assert!(!render(&r).contains("no quorum"), "that is unknown");
    assert!(r.problems[0].ends_with("`quorate up --dir /c`"), "{:?}", r.problems);
}

#[test]
fn refused_credentials_are_no_lost_quorum() {
    let revoked = ClientError::new(Code::Unauthenticated, "Unauthorized", "revoked\nCopy");
    let untrusted = ClientError::new(Code::Unavailable, "CertificateRejected", "untrusted");
    for (error, why) in [(revoked, "(revoked)"), (untrusted, "(untrusted)")] {
        let refusing = |name| master(name, Err(error.clone()));
        let r = report(vec![refusing("m1"), refusing("m2"), dead("m3")]);
        assert_eq!((r.health, r.quorum, r.verdict.health), ("unavailable", false, Health::Unknown));
        assert_eq!(r.problems.len(), 2, "{:?}", r.problems);
        assert!(r.problems[0].starts_with("m3 is unreachable"), "{:?}", r.problems);
        assert!(r.problems[1].contains(why), "{:?}", r.problems);
        let text = render(&r);
        assert!(text.starts_with("Cluster unknown: unknown\nLeader:    unknown\n"), "{text}");
        assert!(text.contains("\nNodes:     unknown\n"), "{text}");
        assert!(!text.contains("no master is reachable"), "{text}");

        // The masters that accept the credentials speak for the cluster.
        let r = report(vec![refusing("m1"), dead("m2"), alive("m3", "follower")]);
        assert!(r.problems[0].starts_with("no quorum"), "{:?}", r.problems);
    }
}

#[test]
fn a_majority_without_leader_has_no_quorum() {
    let r = report(vec![alive("m1", "candidate"), alive("m2", "follower"), dead("m3")]);
    assert!(!r.quorum);
    assert!(r.problems.iter().any(|p| p.contains("no leader")));
}

#[test]
fn of_two_leaders_the_newest_term_counts() {
    let old = master("m1", Ok(answer("m1", "leader", 4)));
    let r = report(vec![old, alive("m2", "leader"), alive("m3", "follower")]);
    assert_eq!((r.leader.as_str(), r.term), ("m2", 5));
}

/// `m3` was replaced by `m4`, and `m5` added as a learner, behind the file's back.
#[test]
fn the_members_count_and_not_the_file() {
    let members =
        vec![member("m1"), member("m2"), member("m4"), Member { learner: true, ..member("m5") }];
    let leader = master("m1", Ok(StatusResponse { members, ..answer("m1", "leader", 5) }));
    let mut asked = vec![leader, alive("m2", "follower"), dead("m3")];
    let unknown: Vec<_> =
        unqueried_members(&asked, &asked).into_iter().map(|entry| entry.url).collect();
    assert_eq!(unknown, ["http://m4", "http://m5"]);
    asked.extend([elsewhere(alive("m4", "follower")), elsewhere(dead("m5"))]);
    assert!(unqueried_members(&asked, &asked).is_empty());

    let r = report(asked);
    let names: Vec<_> = r.masters.iter().map(|m| (m.name.as_str(), m.learner)).collect();
    assert_eq!(names, [("m1", false), ("m2", false), ("m4", false), ("m5", true)]);
    assert_eq!((r.quorum, r.tolerance), (true, 1));
    let [problem] = r.problems.as_slice() else { panic!("{:?}", r.problems) };
    assert!(problem.starts_with("m5 "), "{problem}");
    assert!(problem.contains("systemctl start quorate-master"), "{problem}");
}

#[test]
fn nobody_is_told_to_start_here_what_runs_elsewhere() {
    let two = [alive("m1", "leader"), alive("m2", "follower")];
    let node = node_with("n1", "Unknown", "");
    let masters = two.into_iter().chain([dead("m3")]).map(elsewhere).collect();
    let r = evaluated(masters, &[], &[node], &[]);
    assert!(r.problems[0].contains("quorate members remove m3"), "{:?}", r.problems);
    assert!(r.problems[1].contains("quorate agent"), "{:?}", r.problems);
    let r = report(["m1", "m2", "m3"].map(|name| elsewhere(dead(name))).into());
    assert!(r.problems[0].contains("/c/cluster.json"), "{:?}", r.problems);
    let all = r.problems.join("\n");
    assert!(!all.contains("members remove") && !all.contains("quorate up"), "{all}");
}

#[test]
fn a_process_of_hollow_nodes_is_no_node() {
    let process = NodeEntry { name: "hollow".into(), hollow: 2, ..NodeEntry::default() };
    assert!(runs(&process, "hollow-1") && !runs(&process, "hollow") && !runs(&process, "n1"));
    let node = NodeEntry { hollow: 0, ..process };
    assert!(runs(&node, "hollow") && !runs(&node, "hollow-1"));
}

#[test]
fn revocation_is_told_apart_from_other_failures() {
    let rejects = |code, refusal: Refusal| {
        let error = ClientError::new(code, "Unauthorized", refusal.to_string());
        Master::new(&master("m1", Err(error)), &[], None, &Verdict::default()).rejects_as_revoked
    };
    assert!(rejects(Code::Unauthenticated, Refusal::Revoked));
    assert!(!rejects(Code::Unauthenticated, Refusal::Expired));
    assert!(!rejects(Code::Unavailable, Refusal::Revoked));
}

#[test]
fn a_shutdown_is_recognized_by_its_reason() {
    let object = node_with("n1", "False", node::SHUTDOWN);
    let r = evaluated(vec![alive("m1", "leader")], &[], &[object], &[]);
    assert!(r.problems[0].contains("wait for its reboot"), "{:?}", r.problems);
}

#[test]
fn nodes_and_their_pods() {
    let pod = |phase: &str, ready: &str| {
        let status = json!({"phase": phase, "conditions": [{"type": "Ready", "status": ready}]});
        crate::testing::object("Pod", json!({"spec": {"nodeName": "n1"}, "status": status}))
    };
    let agents = [(NodeEntry { name: "n3".into(), ..NodeEntry::default() }, None)];
    let pods = [pod("Running", "True"), pod("Pending", "False"), pod("Succeeded", "False")];
    let nodes = [node_with("n2", "Unknown", ""), node_with("n1", "True", "")];
    let r = evaluated(vec![alive("m1", "leader")], &agents, &nodes, &pods);
    let names: Vec<_> = r.nodes.iter().map(|n| (n.name.as_str(), n.status.as_str())).collect();
    assert_eq!(names, [("n1", "Ready"), ("n2", "NotReady"), ("n3", "Unknown")]);
    assert_eq!((r.nodes[0].pods, r.nodes[0].pods_ready), (2, 1));
    assert_eq!((r.nodes_ready, r.nodes_total, r.health), (1, 3, "degraded"));
    assert!(!r.nodes_unknown);
    assert!(r.problems[0].contains("node n2 is NotReady (lost)"), "{:?}", r.problems);
    assert!(r.problems[1].ends_with("start it with `quorate up --dir /c`"), "{:?}", r.problems);
}

#[test]
fn a_flag_that_only_some_masters_set_is_a_warning() {
    let with = |name, role, flags: &str| {
        let options = flags.split(' ').map(str::to_owned).collect();
        master(name, Ok(StatusResponse { options, ..answer(name, role, 5) }))
    };
    let r = report(vec![with("m1", "leader", "--a=1 --b=2"), with("m2", "follower", "--a=1")]);
    assert_eq!(r.warnings.len(), 1, "{:?}", r.warnings);
    assert!(r.warnings[0].contains(r#"--b differs between masters (m1: "2", m2: "default")"#));

    let uploading = with("m2", "follower", "--a=1 --backup-url=s3://b");
    let r = report(vec![with("m1", "leader", "--a=1"), uploading]);
    assert!(r.warnings[0].contains("no backup is uploaded while"), "{:?}", r.warnings);
}

#[test]
fn backups_certificates_and_warnings_are_summarized() {
    let rotating = CA_ROTATION_UNFINISHED.finding(Subject::cluster(), "rotating");
    let with = |name, role, time| {
        let status = StatusResponse {
            last_backup: time,
            certificate_expires: time,
            encryption_key: "k1".into(),
            findings: vec![rotating.clone().into()],
            ..answer(name, role, 5)
        };
        master(name, Ok(status))
    };
    let masters = [("m1", "leader", 10), ("m2", "follower", 20), ("m3", "follower", 0)];
    let r = report(masters.map(|(name, role, time)| with(name, role, time)).into());
    assert_eq!((r.last_backup, r.certificate_expires), (Some(20), Some(10)));
    assert_eq!((r.health, r.encryption_key.as_str()), ("healthy", "k1"));
    assert!(matches!(&r.warnings[..], [only] if only.starts_with("rotating")), "{:?}", r.warnings);
}

#[test]
fn a_master_that_has_moved_is_queried_at_its_new_address() {
    let moved = Member { client_url: "http://moved".into(), ..member("m2") };
    let members = vec![member("m1"), moved, member("m3")];
    let survivor = master("m1", Ok(StatusResponse { members, ..answer("m1", "follower", 5) }));
    let mut asked = vec![survivor, dead("m2"), dead("m3")];
    let entry = unqueried_members(&asked, &asked).remove(0);
    assert_eq!(entry.url, "http://moved");
    asked.push(MasterResponse { entry, ..alive("m2", "follower") });
    assert!(unqueried_members(&asked, &asked).is_empty());
    let reachable: Vec<_> = report(asked).masters.iter().map(|master| master.reachable).collect();
    assert_eq!(reachable, [true, true, false]);
}

#[test]
fn unlisted_pods_are_unknown() {
    assert!(!report(vec![alive("m1", "leader")]).pods_unknown);
    let r = observing(answer("m1", "leader", 5), |seen| {
        seen.nodes = Seen::Known(vec![Arc::new(node_with("n1", "True", ""))]);
    });
    assert!(r.pods_unknown && !render(&r).contains("0/0"), "{r:?}");
}

#[test]
fn unread_site_certificates_are_unknown() {
    let site = json!({"metadata": {}, "spec": {"tls": [{"secretName": "site"}]}});
    let sites = Seen::Known(vec![Arc::new(serde_json::from_value(site).unwrap())]);
    assert!(matches!(observe::tls_secrets(&sites), Seen::Unknown(_)));
    assert!(observe::tls_secrets(&Seen::Known(Vec::new())).known().is_some());
}
