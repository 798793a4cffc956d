use serde_json::{Value, json};

use super::{KIND, Operation};
use crate::kinds_test::{object_of, wrong, wrong_update};

fn operation(spec: Value) -> Value {
    object_of(&KIND, json!({"spec": spec}))
}

#[test]
fn errors_name_the_field() {
    for (spec, path) in [
        (json!({}), "spec.type"),
        (json!({"type": "RotateCA"}), "metadata.namespace"),
        (json!({"type": "BackUpVolume", "claims": ["a", "b"]}), "spec.claims"),
        (json!({"type": "BackUpVolume", "claims": ["a"], "dryRun": true}), "spec.dryRun"),
        (json!({"type": "RestoreVolume", "claims": ["a"], "from": "../b"}), "spec.from"),
        (json!({"type": "Deploy"}), "spec.project"),
        (json!({"type": "MoveVolumes", "claims": ["a"]}), "spec.node"),
        (json!({"type": "MoveVolumes", "claims": ["a", "a"], "node": "n"}), "spec.claims[1]"),
    ] {
        let errors = wrong(operation(spec));
        assert!(errors.len() == 1 && errors[0].starts_with(&format!("{path}: ")), "{errors:?}");
    }
}

#[test]
fn a_reboot_names_its_machines_or_asks_for_all() {
    let errors = |mut spec: Value| {
        spec["type"] = json!("Reboot");
        let mut object = operation(spec);
        object["metadata"]["namespace"] = json!(super::CLUSTER_NAMESPACE);
        wrong(object)
    };
    assert!(errors(json!({"all": true, "required": true, "dryRun": true})).is_empty());
    for (spec, path) in [
        (json!({"required": true}), "spec.machines"),
        (json!({"machines": [], "all": false}), "spec.machines"),
        (json!({"machines": ["a"], "all": true}), "spec.all"),
        (json!({"machines": ["a", "b c"]}), "spec.machines[1]"),
        (json!({"all": true, "timeoutSeconds": 4}), "spec.timeoutSeconds"),
    ] {
        let errors = errors(spec);
        assert!(errors.len() == 1 && errors[0].starts_with(&format!("{path}: ")), "{errors:?}");
    }
}

#[test]
fn a_spec_is_stored_as_it_was_written() {
    for (spec, is_valid) in [
        (json!({"type": "BackUpVolume", "claims": ["a"], "verify": false, "cancel": false}), true),
        (json!({"type": "RestoreVolume", "claims": ["a"], "lostNode": "n", "request": ""}), true),
        (
            json!({"type": "MoveVolumes", "claims": ["a", "b"], "node": "n", "timeoutSeconds": 9}),
            true,
        ),
        (json!({"type": "PruneBackups", "claims": ["a"], "remove": []}), true),
        (json!({"type": "Deploy", "project": "shop"}), true),
        (json!({"type": "CheckBackups", "claims": ["a", "b"]}), false),
        (json!({"type": "RotateCA", "force": true, "cancel": true}), false),
    ] {
        let typed: Operation = serde_json::from_value(operation(spec.clone())).unwrap();
        assert_eq!((&json!(typed)["spec"], typed.spec.work.type_().is_some()), (&spec, is_valid));
    }
}

#[test]
fn an_update_can_only_cancel() {
    let with = |claim: &str, cancel: bool| {
        operation(json!({"type": "BackUpVolume", "claims": [claim], "cancel": cancel}))
    };
    assert!(wrong_update(with("a", true), with("a", false)).is_empty());
    assert_eq!(wrong_update(with("a", false), with("a", true)).len(), 1);
    assert_eq!(wrong_update(with("b", false), with("a", false)).len(), 1);
}

#[test]
fn the_table_marks_a_dry_run() {
    for (dry_run, message) in [(Some(true), "(dry run)"), (None, "")] {
        let work = super::Work::Reboot(super::Reboot { dry_run, ..Default::default() });
        let cells =
            crate::kind::Typed::cells(&Operation::new("a", work), jiff::Timestamp::UNIX_EPOCH);
        assert_eq!(cells.last().unwrap(), message);
    }
}
