use prost::Message as _;
use serde_json::{Value, json};

use super::*;

fn object(kind: &str, name: &str, uid: &str) -> v1::Object {
    let json = json!({
        "kind": kind, "metadata": {"name": name, "namespace": "d", "uid": uid},
        "spec": {"containers": [], "podCIDR": "10.1.0.0/24"},
    });
    v1::Object {
        kind: Some(v1::KindRef { api_version: "v1".into(), kind: kind.into() }),
        namespace: "d".into(),
        name: name.into(),
        uid: uid.into(),
        revision: 1,
        json: serde_json::to_vec(&json).unwrap().into(),
        content: None,
    }
}

fn message(term: u64, full: bool, set: Vec<v1::Object>) -> v1::Assignments {
    v1::Assignments { term, revision: 1, full, set, ..v1::Assignments::default() }
}

fn removal(v1::Object { kind, namespace, name, uid, .. }: v1::Object) -> v1::Assignments {
    let removed = vec![v1::ObjectKey { kind, namespace, name, uid }];
    v1::Assignments { removed, ..message(1, false, Vec::new()) }
}

fn uids(all: &Assignments) -> Vec<String> {
    all.pods().filter_map(|p| p.metadata.uid.clone()).collect()
}

#[test]
fn full_sync_replaces_and_delta_adds() {
    let mut all = Assignments::default();
    let set = vec![object("Pod", "a", "1"), object("Pod", "b", "2"), object("Node", "n", "9")];
    let change = all.apply(message(1, true, set)).unwrap();
    assert!(change.pods && change.node && !change.services && change.confirmed);
    assert_eq!(all.pod_cidr().as_deref(), Some("10.1.0.0/24"));
    all.apply(message(1, false, vec![object("Pod", "c", "3")])).unwrap();
    assert_eq!(uids(&all), ["1", "2", "3"]);
    let change = all.apply(message(2, true, vec![object("Pod", "c", "3")])).unwrap();
    assert!(change.pods);
    assert_eq!(uids(&all), ["3"]);
    let change = all.apply(message(2, true, vec![object("Pod", "c", "3")])).unwrap();
    assert_eq!(change, Change::default(), "the same again is no change");
}

#[test]
fn slice_change_names_its_old_and_new_service() {
    let slice = |service: &str| {
        let json = json!({"kind": "EndpointSlice", "addressType": "IPv4", "endpoints": [],
            "metadata": {"name": "s", "namespace": "d",
                "labels": {"kubernetes.io/service-name": service}}});
        v1::Object { json: json.to_string().into(), ..object("EndpointSlice", "s", "1") }
    };
    let mut all = Assignments::default();
    let mut changed = |message| -> Vec<String> {
        let change = all.apply(message).unwrap();
        change.endpoints.into_iter().map(|(_, name)| name).collect()
    };
    assert_eq!(changed(message(1, true, vec![slice("a")])), ["a"]);
    assert!(changed(message(1, false, vec![slice("a")])).is_empty());
    assert_eq!(changed(message(1, false, vec![slice("b")])), ["a", "b"]);
    assert_eq!(changed(removal(slice("b"))), ["b"]);
}

#[test]
fn routes_update_incrementally_and_persist() {
    let route = |node: &str, range: &str| v1::NodeRoute {
        node: node.into(),
        address: "192.0.2.7".into(),
        pod_cidr: range.into(),
        ..Default::default()
    };
    let told = |routes: Vec<v1::NodeRoute>, complete| v1::Assignments {
        routes: routes.iter().map(|route| route.encode_to_vec().into()).collect(),
        complete,
        ..message(1, false, Vec::new())
    };
    let mut all = Assignments::default();
    let known = |all: &Assignments| all.routes().into_keys().collect::<Vec<_>>();
    let two = vec![route("a", "10.1.1.0/24"), route("b", "10.1.2.0/24")];
    assert!(all.apply(told(two.clone(), true)).unwrap().routes);
    assert!(!all.apply(told(two, false)).unwrap().routes, "the same again is no change");
    assert!(!all.apply(told(Vec::new(), false)).unwrap().routes);
    assert!(all.apply(told(vec![route("a", "")], false)).unwrap().routes);
    assert_eq!(known(&all), ["b"]);
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("assignments.json");
    all.save(&file).unwrap();
    assert_eq!(known(&Assignments::load(&file).unwrap()), ["b"]);
    assert!(all.apply(told(Vec::new(), true)).unwrap().routes, "that was all");
    assert_eq!(known(&all), Vec::<String>::new());
}

#[test]
fn rejects_older_term_even_after_restart() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("assignments.json");
    let mut all = Assignments::default();
    all.apply(message(5, true, vec![object("Pod", "a", "1")])).unwrap();
    assert_eq!(all.apply(message(4, true, vec![])), Err(Rejection::OldTerm { term: 4, newest: 5 }));
    all.save(&file).unwrap();
    let mut again = Assignments::load(&file).unwrap();
    assert_eq!(uids(&again), ["1"]);
    assert!(all.is_confirmed() && !again.is_confirmed(), "pods may have gone meanwhile");
    assert!(again.apply(message(4, true, vec![])).is_err());
    assert_eq!(uids(&again), ["1"]);
}

#[test]
fn listing_cached_objects_does_not_adopt_term() {
    let mut all = Assignments::default();
    let mut pod = object("Pod", "a", "1");
    let json = json!({"apiVersion": "v1", "kind": "Pod",
        "metadata": {"name": "a", "namespace": "d", "uid": "1", "resourceVersion": "7"}});
    pod.json = json.to_string().into();
    all.apply(message(3, true, vec![pod])).unwrap();
    let holding = all.holding(5).unwrap();
    let held = v1::Held {
        kind: Some(v1::KindRef { api_version: "v1".into(), kind: "Pod".into() }),
        namespace: "d".into(),
        name: "a".into(),
        uid: "1".into(),
        revision: 7,
    };
    assert_eq!((holding.term, holding.objects), (5, vec![held]));
    assert_eq!(all.fence().term(), 3);
    let complete = v1::Assignments { complete: true, ..message(5, false, Vec::new()) };
    all.apply(complete).unwrap();
    assert_eq!(uids(&all), ["1"]);
}

#[test]
fn cursor_survives_restart_but_not_damage() {
    let service = object("Service", "web", "1");
    let mut cursor = quorate_proto::cursor::Cursor::default();
    cursor.insert(&service.json);
    let mut all = Assignments::default();
    all.apply(message(1, true, vec![service, object("Pod", "a", "2")])).unwrap();
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join(FILE);
    all.save(&file).unwrap();
    let stored = || Assignments::load(&file).unwrap().holding(1).unwrap();
    assert_eq!((stored().objects.len(), stored().cursor), (1, cursor.encode()));

    let damaged = std::fs::read_to_string(&file).unwrap().replace("10.1.", "10.2.");
    std::fs::write(&file, damaged).unwrap();
    assert_ne!(stored().cursor, cursor.encode());
}

#[test]
fn oversized_cache_listing_is_not_sent() {
    let mut all = Assignments::default();
    let name = |number: usize| format!("{number:0>200}");
    let pods = (0..6000).map(|number| object("Pod", &name(number), "1")).collect();
    all.apply(message(1, true, pods)).unwrap();
    assert_eq!(all.holding(2), None);
    all.apply(message(2, true, vec![object("Pod", "a", "1")])).unwrap();
    assert_eq!(all.holding(2).unwrap().objects.len(), 1);
}

#[test]
fn stale_removal_spares_recreated_pod() {
    let mut all = Assignments::default();
    all.apply(message(1, true, vec![object("Pod", "a", "1")])).unwrap();
    all.apply(message(1, false, vec![object("Pod", "a", "2")])).unwrap();
    all.apply(removal(object("Pod", "a", "1"))).unwrap();
    assert_eq!(uids(&all), ["2"]);
    assert!(all.apply(removal(object("Pod", "a", "2"))).unwrap().pods);
    assert!(uids(&all).is_empty());
}

#[test]
fn load_tolerates_missing_or_corrupt_cache() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("assignments.json");
    assert!(uids(&Assignments::load(&file).unwrap()).is_empty());
    std::fs::write(&file, "{").unwrap();
    let empty = Assignments::load(&file).unwrap();
    assert!(uids(&empty).is_empty() && !empty.is_confirmed());

    let deep = format!("{}1{}", r#"{"f:a":"#.repeat(200), "}".repeat(200));
    let fields = format!(r#"{{"name":"s","managedFields":[{{"fieldsV1":{deep}}}]}}"#);
    let service = format!(r#"{{"kind":"Service","metadata":{fields}}}"#);
    let pod = String::from_utf8(object("Pod", "a", "1").json.into()).unwrap();
    let stored = format!(r#"{{"term":3,"revision":1,"objects":[{service},7,{pod}]}}"#);
    std::fs::write(&file, stored).unwrap();
    let all = Assignments::load(&file).unwrap();
    assert_eq!((uids(&all), all.fence().term()), (vec!["1".to_owned()], 3));
    assert_eq!(all.holding(3).unwrap().objects.len(), 1, "the leader sends the others again");
}

#[test]
fn cache_file_of_format_1_gets_an_incarnation() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join(FILE);
    std::fs::write(&file, r#"{"term":3,"revision":1,"objects":[],"routes":{}}"#).unwrap();
    let mut all = Assignments::load(&file).unwrap();
    let of = |incarnation| v1::Assignments { incarnation, ..message(3, true, Vec::new()) };
    all.apply(of(Some(u64::MAX))).unwrap();
    all.save(&file).unwrap();
    let saved: Value = serde_json::from_slice(&std::fs::read(&file).unwrap()).unwrap();
    assert_eq!((&saved["term"], &saved["revision"]), (&json!(3), &json!(1)));
    assert!(Assignments::load(&file).unwrap().apply(of(Some(1))).is_err(), "the pin is kept");
}

#[test]
fn policies_survive_restart() {
    let peer = |address| v1::Peer { address, ..Default::default() };
    let policy = v1::AssignedPolicy {
        policy: Some(object("NetworkPolicy", "p", "1")),
        ingress_groups: vec![7],
        egress_groups: Vec::new(),
    };
    let changes = |set, added, removed| v1::NetworkPolicies {
        set,
        removed: Vec::new(),
        groups: vec![v1::PeerGroup { id: 7, added, removed, cluster_dns: false }],
    };
    let with = |full, policies| v1::Assignments { policies, ..message(1, full, Vec::new()) };
    let mut all = Assignments::default();
    assert_eq!(all.policies(), None);
    all.apply(with(true, Some(changes(vec![policy], vec![peer(1)], vec![])))).unwrap();
    let moved = with(false, Some(changes(vec![], vec![peer(2)], vec![peer(1)])));
    assert!(all.apply(moved).unwrap().policies);
    let policies = all.policies().unwrap();
    let peers: Vec<u32> = policies.groups[&7].peers.iter().map(|p| p.address.to_bits()).collect();
    assert_eq!(peers, [2]);

    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join(FILE);
    all.save(&file).unwrap();
    let mut all = Assignments::load(&file).unwrap();
    assert!(!all.apply(with(false, None)).unwrap().policies);
    assert_eq!(all.policies(), Some(policies));
    assert!(all.apply(with(true, Some(v1::NetworkPolicies::default()))).unwrap().policies);
    assert_eq!(all.policies(), Some(Arc::default()));
}

#[test]
fn secrets_stay_off_disk_and_reboot_marks_them_lost() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join(FILE);
    let secret = json!({"kind": "Secret", "data": {"key": "aHVudGVy"},
        "metadata": {"name": "s", "namespace": "d", "uid": "1"}});
    let earlier = json!({"term": 3, "revision": 1, "objects": [secret], "routes": {}});
    std::fs::write(&file, earlier.to_string()).unwrap();
    for _ in 0..2 {
        let all = Assignments::load(&file).unwrap();
        assert!(all.secrets.len() == 1 && !all.has_lost_secret("d", "s"));
        assert!(!std::fs::read_to_string(&file).unwrap().contains("aHVudGVy"));
    }
    std::fs::remove_dir_all(quorate_node_fs::memory_dir(folder.path()).unwrap()).unwrap();
    Assignments::load(&file).unwrap().save(&file).unwrap();
    let mut all = Assignments::load(&file).unwrap();
    assert!(all.has_lost_secret("d", "s") && !all.has_lost_secret("d", "other"));
    assert!(all.holding(3).unwrap().objects.is_empty(), "the leader has to send it again");
    assert!(all.apply(message(3, true, Vec::new())).unwrap().configs);
    assert!(!all.has_lost_secret("d", "s"), "it was deleted meanwhile");
}

#[test]
fn mounted_secrets_are_kept_only_with_the_setting_and_their_pod() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join(FILE);
    let with = |kind: &str, name: &str, mut json: Value| {
        json["kind"] = json!(kind);
        json["metadata"] = json!({"name": name, "namespace": "d", "uid": name});
        v1::Object { json: json.to_string().into(), ..object(kind, name, name) }
    };
    let names = ["file", "projected", "token", "variable"];
    let secrets = names.map(|name| {
        let type_ = if name == "token" { "kubernetes.io/service-account-token" } else { "Opaque" };
        with("Secret", name, json!({"type": type_, "data": {"key": "aHVudGVy"}}))
    });
    let pod = |phase: &str| {
        let spec = json!({
            "containers": [{"name": "c", "envFrom": [{"secretRef": {"name": "variable"}}]}],
            "volumes": [
                {"name": "a", "secret": {"secretName": "file"}},
                {"name": "b", "projected": {"sources": [{"secret": {"name": "projected"}}]}},
                {"name": "c", "secret": {"secretName": "token"}}]});
        with("Pod", "p", json!({"spec": spec, "status": {"phase": phase}}))
    };
    let told = |keep_secrets, pod: v1::Object| {
        let set = secrets.iter().cloned().chain([pod]).collect();
        v1::Assignments { keep_secrets, ..message(1, true, set) }
    };
    let reboot = |all: &mut Assignments| {
        all.save(&file).unwrap();
        std::fs::remove_dir_all(quorate_node_fs::memory_dir(folder.path()).unwrap()).unwrap();
        *all = Assignments::load(&file).unwrap();
        let kept: Vec<_> = names.into_iter().filter(|it| !all.has_lost_secret("d", it)).collect();
        let on_disk = std::fs::read_to_string(&file).unwrap().matches("aHVudGVy").count();
        assert_eq!(on_disk, kept.len());
        kept
    };
    let mut all = Assignments::default();
    for last in [
        told(false, pod("Running")),
        told(true, pod("Failed")),
        told(true, object("Pod", "q", "q")),
    ] {
        all.apply(told(true, pod("Running"))).unwrap();
        for _ in 0..2 {
            assert_eq!(reboot(&mut all), ["file", "projected"]);
        }
        all.apply(last).unwrap();
        assert!(reboot(&mut all).is_empty());
    }
}
