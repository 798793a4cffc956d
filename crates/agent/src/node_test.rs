use super::*;

#[test]
fn parses_kubectl_taint_syntax() {
    let taint = parse_taint("a=b:NoSchedule").unwrap();
    assert_eq!((taint.key.as_str(), taint.value.as_deref()), ("a", Some("b")));
    assert_eq!(parse_taint("a:NoExecute").unwrap().value, None);
    for wrong in ["a", "a=b", "a=b:Never", ":NoSchedule"] {
        assert!(parse_taint(wrong).unwrap_err().to_string().contains(wrong), "{wrong}");
    }
}

#[test]
fn only_changed_condition_gets_new_transition_time() {
    let now: Timestamp = "2026-01-01T00:00:00Z".parse().unwrap();
    let later: Timestamp = "2026-01-01T00:01:00Z".parse().unwrap();
    let first = conditions(&NodeProblems::default(), &[], now);
    let problems = NodeProblems { runtime: Some("gone".into()), ..Default::default() };
    let second = conditions(&problems, &first, later);
    let find = |kind: &str| second.iter().find(|c| c.type_ == kind).unwrap();
    assert_eq!(find("RuntimeReady").status, "False");
    assert_eq!(find("RuntimeReady").message.as_deref(), Some("gone"));
    assert_eq!(find("RuntimeReady").last_transition_time, Some(Time(later)));
    assert_eq!(find("NetworkUnavailable").last_transition_time, Some(Time(now)));
}

#[test]
fn capacity_uses_flags_or_detected_values() {
    let address = "127.0.1.1".parse().unwrap();
    let mut options = AgentOptions::new("n", vec![], "/tmp".into(), address);
    options.cpu_millis = Some(1500);
    let dir = tempfile::tempdir().unwrap();
    let resources = budget(&options, &Cgroups::default(), Some(dir.path())).unwrap().node;
    let node = object(&options, &RuntimeInfo::default(), resources);
    let status = node.status.unwrap();
    let (capacity, allocatable) = (status.capacity.unwrap(), status.allocatable.unwrap());
    assert_eq!(allocatable["cpu"], capacity["cpu"]);
    for name in ["memory", "ephemeral-storage"] {
        assert!(quantity::bytes(&allocatable[name]) < quantity::bytes(&capacity[name]), "{name}");
    }
    assert_eq!(quantity::cpu_millis(&capacity["cpu"]), 1500);
    assert!(quantity::bytes(&capacity["memory"]) > 1 << 26);
    assert_eq!(node.metadata.labels.unwrap()["kubernetes.io/hostname"], "n");
}

#[test]
fn disk_pressure_sets_only_its_condition() {
    let problems = NodeProblems { disk_pressure: Some("full".into()), ..Default::default() };
    let all = conditions(&problems, &[], Timestamp::UNIX_EPOCH);
    let status = |kind: &str| all.iter().find(|c| c.type_ == kind).unwrap().status.clone();
    let statuses = ["MemoryPressure", "DiskPressure", "PIDPressure"].map(status);
    assert_eq!(statuses, ["False", "True", "False"]);
}

#[test]
fn runtime_handlers_become_node_labels() {
    let options = AgentOptions::new("n", vec![], "/tmp".into(), "127.0.1.1".parse().unwrap());
    let handlers = vec!["runsc".to_owned(), "io.containerd.runc.v2".to_owned()];
    let runtime = RuntimeInfo { handlers, ..RuntimeInfo::default() };
    let node = object(&options, &runtime, NodeResources::default());
    let labels = node.metadata.labels.unwrap();
    let found: Vec<&str> = labels.keys().filter_map(|key| runtime_handler::of_label(key)).collect();
    assert_eq!(found, ["runsc"]);
}

#[test]
fn status_report_repeats_registered_features() {
    let options = AgentOptions::new("n", vec![], "/tmp".into(), "127.0.1.1".parse().unwrap());
    let node = object(&options, &RuntimeInfo::default(), NodeResources::default());
    assert!(!node_features::supports(&node, Feature::FloatingAddresses));
    let report = status(Vec::new(), &NodeProblems::default(), options.node_address, false);
    assert_eq!(report.declared_features, node.status.unwrap().declared_features);
}

#[test]
fn restic_has_a_condition_only_while_it_is_missing() {
    for restic_missing in [false, true] {
        let problems = NodeProblems { restic_missing, ..Default::default() };
        let all = conditions(&problems, &[], Timestamp::UNIX_EPOCH);
        let found = all.iter().find(|it| it.type_ == node::RESTIC_MISSING);
        assert_eq!(found.map(|it| it.status.as_str()), restic_missing.then_some("True"));
    }
}
