use serde_json::{Value, json};

use super::{check_rules, definition_warnings, unenforced_rules, validate_rules};
use crate::error::Errors;

fn schema() -> Value {
    json!({"type": "object", "properties": {"spec": {
        "type": "object",
        "x-kubernetes-validations": [{
            "rule": "self.size < 3", "fieldPath": ".size", "reason": "FieldValueForbidden",
            "messageExpression": "'too large: ' + string(self.size)",
        }],
        "properties": {
            "size": {"type": "integer"},
            "wait": {"type": "string", "format": "duration", "x-kubernetes-validations": [
                {"rule": "oldSelf.hasValue() || self < duration('1m')", "optionalOldSelf": true},
            ]},
            "disks": {
                "type": "array", "x-kubernetes-list-map-keys": ["name"],
                "items": {"type": "object", "x-kubernetes-validations": [
                    {"rule": "self.size >= oldSelf.size", "message": "cannot shrink"},
                ]},
            },
        },
    }}})
}

fn violations(new: Value, old: Option<Value>) -> Vec<String> {
    let old = old.map(|spec| json!({"spec": spec}));
    let errors = validate_rules(&schema(), &json!({"spec": new}), old.as_ref());
    errors.iter().map(ToString::to_string).collect()
}

#[test]
fn rules_are_enforced_on_what_changes() {
    let large = json!({"size": 5});
    assert_eq!(violations(large.clone(), None), ["spec.size: Forbidden: too large: 5"]);
    assert!(violations(large.clone(), Some(large.clone())).is_empty());
    assert_eq!(violations(json!({"size": 6}), Some(large)).len(), 1);
}

#[test]
fn transition_rules_see_the_matching_old_value() {
    let wait = |wait: &str| json!({"size": 1, "wait": wait});
    assert!(violations(wait("5s"), None).is_empty());
    assert_eq!(violations(wait("5m"), None).len(), 1);
    assert!(violations(wait("5m"), Some(wait("5s"))).is_empty());
    let old = json!({"size": 1, "disks": [{"name": "a", "size": 2}]});
    let new = json!({"size": 1, "disks": [{"name": "b", "size": 0}, {"name": "a", "size": 1}]});
    let expected = "spec.disks[1]: Invalid value: \"object\": cannot shrink";
    assert_eq!(violations(new, Some(old)), [expected]);
}

#[test]
fn a_broken_rule_is_refused_or_warned_of() {
    let mut errors = Errors::default();
    check_rules(&schema()["properties"]["spec"], "schema", &mut errors);
    assert!(errors.0.is_empty(), "{errors:?}");
    let broken = json!({"x-kubernetes-validations": [{"rule": "other > 1", "fieldPath": ".x"}]});
    check_rules(&broken, "schema", &mut errors);
    assert_eq!(errors.0.len(), 2);
    assert!(validate_rules(&broken, &json!({}), None).is_empty());
    assert_eq!(unenforced_rules(&broken, &json!({})).len(), 1);
}

#[test]
fn an_unknown_function_is_warned_of_but_a_syntax_error_is_refused() {
    let node = |rule: &str| json!({"x-kubernetes-validations": [{"rule": rule}]});
    let refusals = |rule: &str| {
        let mut errors = Errors::default();
        check_rules(&node(rule), "schema", &mut errors);
        errors.0.len()
    };
    assert_eq!(refusals("self.includes(1)"), 0);
    assert_eq!(refusals("self.includes(1"), 1);
    assert_eq!(refusals("self.includes(1) && 'a'.matches('(')"), 1);

    let warnings = |schema: Value| {
        definition_warnings(
            &json!({"spec": {"versions": [{"schema": {"openAPIV3Schema": schema}}]}}),
        )
    };
    assert!(warnings(schema()).is_empty());
    let expected = "a rule for sizes[*] is not enforced; correct the CRD: \
                    undeclared reference to function 'includes'";
    let sizes = json!({"properties": {"sizes": {"items": node("self.includes(1)")}}});
    assert_eq!(warnings(sizes.clone()), [expected]);
    assert_eq!(unenforced_rules(&sizes, &json!({"sizes": [[1]]})).len(), 1);
}

#[test]
fn sets_and_map_lists_are_equal_in_any_order() {
    let schema = json!({
        "x-kubernetes-validations": [{"rule": "self == oldSelf"}],
        "properties": {
            "set": {"x-kubernetes-list-type": "set"},
            "map": {"x-kubernetes-list-type": "map"},
            "atomic": {"x-kubernetes-list-type": "atomic"},
        },
    });
    let equal = |field: &str, new: Value| {
        let old = json!({field: [{"a": 1}, {"a": 2}]});
        validate_rules(&schema, &json!({field: new}), Some(&old)).is_empty()
    };
    assert!(equal("set", json!([{"a": 2}, {"a": 1}])));
    assert!(equal("map", json!([{"a": 2}, {"a": 1}])));
    assert!(!equal("map", json!([{"a": 2}, {"a": 3}])));
    assert!(!equal("set", json!([{"a": 2}])));
    assert!(!equal("atomic", json!([{"a": 2}, {"a": 1}])));
}
