use super::*;

#[test]
fn parses_delete_options_from_body() {
    let body = json!({
        "gracePeriodSeconds": 0, "propagationPolicy": "Foreground", "dryRun": ["All"],
        "preconditions": {"uid": "u", "resourceVersion": "7"},
    });
    let options = parse_options(&body, Propagation::Background).unwrap();
    assert_eq!((options.grace_seconds, options.revision), (Some(0), Some(7)));
    assert_eq!((options.uid.as_deref(), options.dry_run), (Some("u"), true));
    assert_eq!(options.propagation, Propagation::Foreground);
    let none = parse_options(&json!({}), Propagation::Background).unwrap();
    assert_eq!((none.grace_seconds, none.propagation), (None, Propagation::Background));
}

#[test]
fn rejects_invalid_delete_options() {
    for wrong in [
        json!({"gracePeriodSeconds": -1}),
        json!({"gracePeriodSeconds": "soon"}),
        json!({"propagationPolicy": "Sometimes"}),
        json!({"dryRun": ["Some"]}),
        json!({"preconditions": {"resourceVersion": "x"}}),
    ] {
        assert!(parse_options(&wrong, Propagation::Background).is_err(), "{wrong}");
    }
}

#[test]
fn replication_controller_orphans_unless_told_otherwise() {
    assert_eq!(default_propagation(&kinds::REPLICA_SET), Propagation::Background);
    let default = default_propagation(&kinds::REPLICATION_CONTROLLER);
    for (body, wanted) in [
        (Value::Null, Propagation::Orphan),
        (json!({"orphanDependents": false}), Propagation::Background),
        (json!({"propagationPolicy": "Background"}), Propagation::Background),
    ] {
        assert_eq!(parse_options(&body, default).unwrap().propagation, wanted, "{body}");
    }
}
