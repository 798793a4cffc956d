use quorate_objects::{FieldSelector, kinds};
use serde_json::json;

use super::*;
use crate::Object;

fn fields(kind: &'static Kind, value: &Value) -> Vec<(&'static str, String)> {
    let fields = scan_metadata(kind, value.to_string().as_bytes()).unwrap().unwrap().fields;
    let paths = kind.selectable.iter().copied();
    let mut found: Vec<_> =
        paths.filter_map(|path| Some((path, fields.get(kind, path)?.to_owned()))).collect();
    found.sort_unstable();
    found
}

#[test]
fn fields_hold_any_text() {
    let long = "é\0".repeat(30_000);
    let event = json!({"metadata": {"name": "e"}, "reason": long, "type": ""});
    assert_eq!(fields(&kinds::EVENT, &event), [("reason", long), ("type", String::new())]);
}

#[test]
fn finds_offset_of_top_level_metadata() {
    // "data" comes first in the text, and looks like metadata.
    let data = json!({"metadata": "\"metadata\":{", "nested": "x"});
    let value = json!({"apiVersion": "v1", "kind": "ConfigMap", "data": data,
                       "metadata": {"name": "a", "labels": {"metadata": "{"}}});
    let text = value.to_string();
    let stored = scan_metadata(&kinds::CONFIG_MAP, text.as_bytes()).unwrap().unwrap();
    assert_eq!(stored.meta.name.as_deref(), Some("a"));
    let inside = stored.inside.unwrap();
    assert_eq!(&text[inside - 12..inside], "\"metadata\":{");
    assert!(text[inside..].starts_with("\"labels\""), "{}", &text[inside..]);
}

#[test]
fn non_canonical_json_has_no_offset() {
    let text = br#"{ "metadata" : { "name": "a" } }"#;
    assert_eq!(scan_metadata(&kinds::CONFIG_MAP, text).unwrap().unwrap().inside, None);
    let text = br#"{"metad\u0061ta":{"name":"a"}}"#;
    let stored = scan_metadata(&kinds::CONFIG_MAP, text).unwrap().unwrap();
    assert_eq!((stored.inside, stored.meta.name.as_deref()), (None, Some("a")));
    assert!(scan_metadata(&kinds::CONFIG_MAP, b"{}").unwrap().is_none());
    assert!(scan_metadata(&kinds::CONFIG_MAP, b"{\"metadata\":7}").is_err());
    assert!(scan_metadata(&kinds::CONFIG_MAP, b"{\"metadata\":{}} x").is_err());
    assert!(scan_metadata(&kinds::CONFIG_MAP, b"[]").is_err());
}

#[test]
fn extracts_only_selectable_fields() {
    let pod = json!({"metadata": {"name": "a"}, "spec": {
        "containers": [{"nodeName": "no", "restartPolicy": ["no"]}], "hostNetwork": true,
        "nodeName": "n1", "priority": -1, "x": 1.5, "y": null, "schedulerName": null,
    }, "status": "none"});
    let text = |path, text: &str| (path, text.to_owned());
    let found = [text("spec.hostNetwork", "true"), text("spec.nodeName", "n1")];
    assert_eq!(fields(&kinds::POD, &pod), found);
    let node = json!({"metadata": {"name": "n"}, "spec": {"unschedulable": true}});
    assert_eq!(fields(&kinds::NODE, &node), [("spec.unschedulable", "true".to_owned())]);
    let event = json!({"metadata": {"name": "e"}, "reason": "Killed", "source": {
        "component": "agent", "host": "n1"}, "involvedObject": {"kind": "Pod", "name": "p"}});
    let found = fields(&kinds::EVENT, &event);
    assert_eq!(
        found,
        [
            text("involvedObject.kind", "Pod"),
            text("involvedObject.name", "p"),
            text("reason", "Killed"),
            text("source", "agent"),
        ]
    );
}

/// Selectors see unset numbers as 0 and unset booleans as false, never as the empty string.
#[test]
fn selectors_match_unset_fields() {
    let matches = |kind: &'static Kind, rest: Value, selector: &str| {
        let mut value = rest;
        value["metadata"] = json!({"name": "a"});
        let object = Object::from_value(kind, value, 1).unwrap();
        object.matches_fields(&FieldSelector::parse(selector).unwrap())
    };
    assert!(matches(&kinds::EVENT, json!({"reportingComponent": "c"}), "source=c"));
    let done = json!({"status": {"succeeded": 1}});
    let placed = json!({"status": {"podIP": "10.1.0.2", "podIPs": [{"ip": "10.1.0.2"}],
        "nominatedNodeName": "n1"}});
    let active = json!({"status": {"phase": "Active"}});
    for (kind, value, selector, other) in [
        (
            &kinds::NODE,
            json!({"spec": {}}),
            "spec.unschedulable=false",
            "spec.unschedulable!=false",
        ),
        (&kinds::NODE, json!({}), "spec.unschedulable!=true", "spec.unschedulable=true"),
        (&kinds::JOB, done.clone(), "status.successful=1", "status.successful!=1"),
        (&kinds::JOB, done, "status.successful!=0", "status.successful=0"),
        (&kinds::JOB, json!({}), "status.successful=0", "status.successful=1"),
        (&kinds::REPLICA_SET, json!({}), "status.replicas=0", "status.replicas!=0"),
        (&kinds::POD, json!({}), "spec.nodeName=", "spec.nodeName!="),
        (&kinds::POD, json!({}), "spec.hostNetwork=false", "spec.hostNetwork!=false"),
        (&kinds::POD, json!({}), "status.nominatedNodeName=", "status.podIPs!="),
        (&kinds::POD, placed.clone(), "status.podIPs=10.1.0.2", "status.podIPs="),
        (&kinds::POD, placed, "status.nominatedNodeName=n1", "status.nominatedNodeName=n2"),
        (&kinds::NAMESPACE, active, "status.phase=Active", "status.phase=Terminating"),
    ] {
        assert!(matches(kind, value.clone(), selector), "{kind} {value} {selector}");
        assert!(!matches(kind, value.clone(), other), "{kind} {value} {other}");
    }
}
