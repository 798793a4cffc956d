use proptest::prelude::*;
use serde_json::{Value, json};

use super::Schema;
use crate::error::{Errors, FieldError};

fn schema() -> Schema {
    Schema::new(json!({
        "type": "object", "required": ["spec"],
        "properties": {
            "spec": {
                "type": "object", "required": ["cron"],
                "properties": {
                    "cron": {"type": "string", "pattern": "^[0-9* ]+$", "maxLength": 20},
                    "replicas": {"type": "integer", "minimum": 1, "maximum": 10, "default": 1},
                    "mode": {"type": "string", "enum": ["Allow", "Forbid"], "default": "Allow"},
                    "port": {"x-kubernetes-int-or-string": true},
                    "since": {"type": "string", "format": "date-time", "nullable": true},
                    "free": {"type": "object", "x-kubernetes-preserve-unknown-fields": true},
                    "labels": {"type": "object", "additionalProperties": {"type": "string"}},
                    "rules": {
                        "type": "array", "maxItems": 2,
                        "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["id"],
                        "items": {
                            "type": "object",
                            "properties": {
                                "id": {"type": "integer"},
                                "weight": {"type": "number", "default": 1.5},
                            },
                        },
                    },
                    "either": {"oneOf": [{"required": ["a"]}, {"required": ["b"]}],
                               "type": "object",
                               "properties": {"a": {"type": "string"}, "b": {"type": "string"}}},
                },
            },
        },
    }))
}

fn validate(schema: &Schema, object: &Value) -> Vec<FieldError> {
    let mut errors = Errors::default();
    schema.validate(object, &mut errors);
    errors.0
}

fn wrong(spec: Value) -> Vec<String> {
    let object = json!({"apiVersion": "a/v1", "kind": "K", "metadata": {}, "spec": spec});
    validate(&schema(), &object).iter().map(ToString::to_string).collect()
}

#[test]
fn errors_are_kubernetes() {
    let with = |field: &str, value: Value| {
        let mut spec = json!({"cron": "* * *"});
        spec[field] = value;
        wrong(spec)
    };
    assert_eq!(with("replicas", json!(3)), Vec::<String>::new());
    assert_eq!(wrong(json!({})), ["spec.cron: Required value"]);
    for (field, value, want) in [
        (
            "replicas",
            json!("3"),
            "spec.replicas: Invalid value: \"string\": spec.replicas in body must be of type \
             integer: \"string\"",
        ),
        (
            "replicas",
            json!(0),
            "spec.replicas: Invalid value: 0: spec.replicas in body should be greater than or \
             equal to 1",
        ),
        (
            "cron",
            json!("daily"),
            "spec.cron: Invalid value: \"daily\": spec.cron in body should match '^[0-9* ]+$'",
        ),
        (
            "mode",
            json!("Maybe"),
            "spec.mode: Unsupported value: \"Maybe\": supported values: \"Allow\", \"Forbid\"",
        ),
        ("rules", json!([{"id": 1}, {"id": 1}]), "spec.rules[1]: Duplicate value: {\"id\":1}"),
        (
            "since",
            json!("yesterday"),
            "spec.since: Invalid value: \"yesterday\": spec.since in body must be of type \
             date-time: \"yesterday\"",
        ),
        (
            "either",
            json!({"a": "x", "b": "y"}),
            "spec.either: Invalid value: {\"a\":\"x\",\"b\":\"y\"}: spec.either in body must \
             validate one and only one schema (oneOf)",
        ),
        (
            "labels",
            json!({"a": 1}),
            "spec.labels.a: Invalid value: \"integer\": spec.labels.a in body must be of type \
             string: \"integer\"",
        ),
    ] {
        assert_eq!(with(field, value), [want]);
    }
    for (field, fine) in [
        ("port", json!(80)),
        ("port", json!("http")),
        ("since", Value::Null),
        ("since", json!("2026-01-01T00:00:00Z")),
        ("either", json!({"a": "x"})),
        ("free", json!({"x": [1, {"y": null}]})),
    ] {
        assert_eq!(with(field, fine), Vec::<String>::new(), "{field}");
    }
    assert_eq!(with("port", json!(1.5)).len(), 1);
}

#[test]
fn unknown_fields_go_and_defaults_come() {
    let mut object = json!({
        "apiVersion": "a/v1", "kind": "K", "metadata": {"name": "n"}, "extra": 1,
        "spec": {
            "cron": "*", "crom": "*", "replicas": null,
            "free": {"any": {"thing": 1}}, "labels": {"a": "b"},
            "rules": [{"id": 1, "colour": "red"}],
        },
    });
    schema().prune(&mut object);
    schema().default(&mut object);
    assert_eq!(
        object,
        json!({
            "apiVersion": "a/v1", "kind": "K", "metadata": {"name": "n"},
            "spec": {
                "cron": "*", "replicas": 1, "mode": "Allow",
                "free": {"any": {"thing": 1}}, "labels": {"a": "b"},
                "rules": [{"id": 1, "weight": 1.5}],
            },
        })
    );
}

fn any_json() -> impl Strategy<Value = Value> {
    let leaf = prop_oneof![
        Just(Value::Null),
        any::<bool>().prop_map(Value::from),
        any::<i64>().prop_map(Value::from),
        "[a-z*]{0,8}".prop_map(Value::from),
    ];
    leaf.prop_recursive(4, 32, 4, |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..4).prop_map(Value::from),
            prop::collection::btree_map("cron|rules|spec|free|id|a|x", inner, 0..4)
                .prop_map(|map| json!(map)),
        ]
    })
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    /// Whatever comes: no panic, and pruning or filling in twice is the same as once.
    #[test]
    fn pruning_and_defaults_settle(spec in any_json()) {
        let mut object = json!({"spec": spec});
        schema().prune(&mut object);
        schema().default(&mut object);
        let once = object.clone();
        schema().prune(&mut object);
        schema().default(&mut object);
        prop_assert_eq!(&object, &once);
        schema().validate(&object, &mut Errors::default());
    }
}

fn of_spec(spec: Value) -> Schema {
    Schema::new(json!({"type": "object", "properties": {"spec": spec}}))
}

#[test]
fn the_work_of_one_validation_is_limited() {
    let alternatives = vec![json!({"minLength": 1}); 10_000];
    for (schema, spec) in [
        (json!({"pattern": "(a|b){5000}c"}), json!("ab".repeat(100_000))),
        (json!({"not": {"pattern": "(a|b){5000}c"}}), json!("ab".repeat(100_000))),
        (json!({"items": {"allOf": alternatives}}), json!(vec!["a".repeat(1000); 1000])),
    ] {
        let errors = validate(&of_spec(schema), &json!({"spec": spec}));
        let [error] = errors.as_slice() else { panic!("{} errors", errors.len()) };
        assert!(error.message.starts_with("validation against the schema takes more than"));
    }
    let wrong = json!({"spec": vec![1; 10_000]});
    let errors = validate(&of_spec(json!({"items": {"type": "string"}})), &wrong);
    assert_eq!(errors.len(), crate::error::MAX_ERRORS);
}

#[test]
fn large_ordinary_objects_are_validated() {
    let host = r"^[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?(\.[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?)*$";
    let base64 = "^(?:[A-Za-z0-9+/]{4})*(?:[A-Za-z0-9+/]{2}==|[A-Za-z0-9+/]{3}=)?$";
    for (schema, spec) in [
        (json!({"items": {"pattern": host}}), json!(vec!["web.shop.example.com"; 10_000])),
        (json!({"pattern": base64}), json!("aGVs".repeat(300_000))),
    ] {
        assert_eq!(validate(&of_spec(schema), &json!({"spec": spec})), []);
    }
}

#[test]
fn defaults_do_not_multiply_without_bound() {
    let schema = of_spec(json!({"items": {"properties": {"a": {"default": "x".repeat(100_000)}}}}));
    let mut object = json!({"spec": vec![json!({}); 10_000]});
    schema.default(&mut object);
    assert!((2 << 20..3 << 20).contains(&object.to_string().len()));
}

#[test]
fn unchanged_values_are_not_validated() {
    let old = json!({"spec": {"cron": "daily", "replicas": 1}});
    let errors = |new: Value| {
        let mut errors = Errors::default();
        schema().validate_change(&new, Some(&old), &mut errors);
        errors.0.len()
    };
    assert_eq!(errors(json!({"spec": {"cron": "daily", "replicas": 2}})), 0);
    assert_eq!(errors(json!({"spec": {"cron": "weekly", "replicas": 1}})), 1);
}

#[test]
fn embedded_resources_keep_their_metadata_and_need_a_kind() {
    let schema = of_spec(json!({
        "type": "object", "x-kubernetes-embedded-resource": true,
        "properties": {"metadata": {"type": "object"}},
    }));
    let mut object = json!({"spec": {"apiVersion": "v1", "metadata": {"name": "a"}, "x": 1}});
    schema.prune(&mut object);
    assert_eq!(object, json!({"spec": {"apiVersion": "v1", "metadata": {"name": "a"}}}));
    assert_eq!(validate(&schema, &object)[0].path, "spec.kind");
}

#[test]
fn preserved_lists_keep_the_fields_of_their_items() {
    let item = json!({"type": "object", "properties": {"closed": {"type": "object"}}});
    let schema = Schema::new(json!({"type": "object", "properties": {
        "any": {"x-kubernetes-preserve-unknown-fields": true},
        "open": {"type": "array", "x-kubernetes-preserve-unknown-fields": true, "items": item},
        "strict": {"type": "array", "items": item},
    }}));
    let items = json!([{"a": 1, "closed": {"b": 2}}]);
    let any = json!([{"a": 1}, [{"b": [{"c": 2}]}]]);
    let mut object = json!({"any": any, "open": items, "strict": items});
    schema.prune(&mut object);
    let expected =
        json!({"any": any, "open": [{"a": 1, "closed": {}}], "strict": [{"closed": {}}]});
    assert_eq!(object, expected);
}

#[test]
fn nulls_in_lists_and_maps_take_the_default_unless_nullable() {
    let port = json!({"type": "integer", "default": 80});
    let nullable = json!({"type": "integer", "default": 80, "nullable": true});
    let nested = json!({"type": "object", "default": {}, "properties": {"port": port}});
    for (schema, spec, expected) in [
        (json!({"items": port}), json!([1, null]), json!([1, 80])),
        (json!({"items": nullable}), json!([null]), json!([null])),
        (json!({"items": nested}), json!([null]), json!([{"port": 80}])),
        (json!({"additionalProperties": port}), json!({"web": null}), json!({"web": 80})),
        (json!({"additionalProperties": nullable}), json!({"web": null}), json!({"web": null})),
        (json!({"additionalProperties": {"type": "integer"}}), json!({"web": null}), json!({})),
    ] {
        let schema = of_spec(schema);
        let mut object = json!({"spec": spec});
        schema.prune(&mut object);
        schema.default(&mut object);
        assert_eq!(object["spec"], expected);
    }
}

#[test]
fn embedded_metadata_keeps_no_nulls() {
    let fields = json!({"creationTimestamp": {"type": "string"}, "labels": {"type": "object"}});
    let schema = of_spec(json!({
        "type": "object", "x-kubernetes-embedded-resource": true,
        "properties": {"metadata": {"type": "object", "properties": fields}},
    }));
    let metadata = json!({"annotations": {"a": null}, "creationTimestamp": null, "labels": null});
    let mut object = json!({"spec": {"apiVersion": "v1", "kind": "Pod", "metadata": metadata}});
    schema.prune(&mut object);
    assert_eq!(object["spec"]["metadata"], json!({"annotations": {"a": ""}}));
    assert_eq!(validate(&schema, &object), []);
}
