//! Robustness tests for patches: any patch yields an object or an error, and whatever is stored can
//! be read back.

use std::time::{Duration, Instant};

use k8s_openapi::api::apps::v1::Deployment;
use proptest::prelude::*;
use proptest::test_runner::TestRunner;
use quorate_objects::{FieldValidation, kinds};
use serde_json::json;

use super::*;
use crate::testing::fixture;
use crate::{ApplyOptions, Code, Consistency};

/// The vocabulary of generated patches: real field names, directives and edge cases.
const WORDS: &[&str] = &[
    "metadata",
    "spec",
    "status",
    "name",
    "namespace",
    "labels",
    "annotations",
    "finalizers",
    "ownerReferences",
    "managedFields",
    "resourceVersion",
    "uid",
    "generation",
    "containers",
    "template",
    "ports",
    "containerPort",
    "protocol",
    "env",
    "selector",
    "replicas",
    "apiVersion",
    "kind",
    "fieldsV1",
    "manager",
    "creationTimestamp",
    "$patch",
    "$retainKeys",
    "delete",
    "replace",
    "merge",
    "$setElementOrder/containers",
    "$deleteFromPrimitiveList/finalizers",
    "web",
    "",
    "0",
    "-",
    "~",
    "a/b",
    "f:x",
    "k:{}",
    "v:1",
    ".",
];

fn word() -> impl Strategy<Value = String> {
    prop_oneof![
        9 => prop::sample::select(WORDS).prop_map(str::to_owned),
        1 => any::<String>(),
    ]
}

fn value() -> impl Strategy<Value = Value> {
    let leaf = prop_oneof![
        Just(Value::Null),
        any::<bool>().prop_map(Value::from),
        any::<i64>().prop_map(Value::from),
        any::<f64>().prop_map(Value::from),
        word().prop_map(Value::from),
    ];
    leaf.prop_recursive(5, 40, 5, |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..5).prop_map(Value::from),
            prop::collection::vec((word(), inner), 0..5)
                .prop_map(|fields| Value::Object(fields.into_iter().collect())),
        ]
    })
}

fn pointer() -> impl Strategy<Value = String> {
    prop::collection::vec(word(), 0..5).prop_map(|words| {
        words.iter().map(|word| format!("/{}", word.replace('/', "~1"))).collect()
    })
}

fn operations() -> impl Strategy<Value = Value> {
    let names =
        prop::sample::select(&["add", "remove", "replace", "move", "copy", "test", "x"][..]);
    let operation = (names, pointer(), pointer(), value()).prop_map(
        |(op, path, from, value)| json!({"op": op, "path": path, "from": from, "value": value}),
    );
    prop::collection::vec(operation, 0..6).prop_map(Value::from)
}

/// Random bytes, random JSON, and JSON whose outer structure matches the Deployment.
fn body() -> impl Strategy<Value = Vec<u8>> {
    let inside = value().prop_map(|inner| json!({"metadata": {"name": "web"}, "spec": inner}));
    let deeper = value().prop_map(|inner| json!({"spec": {"template": {"spec": inner}}}));
    let text = |value: Value| value.to_string().into_bytes();
    prop_oneof![
        1 => prop::collection::vec(any::<u8>(), 0..40),
        4 => value().prop_map(text),
        4 => operations().prop_map(text),
        2 => inside.prop_map(text),
        2 => deeper.prop_map(text),
    ]
}

fn deployment() -> Value {
    json!({
        "apiVersion": "apps/v1", "kind": "Deployment",
        "metadata": {
            "name": "web", "namespace": "default", "finalizers": ["a/b"], "labels": {"a": "b"},
        },
        "spec": {
            "replicas": 1, "selector": {"matchLabels": {"app": "web"}},
            "template": {
                "metadata": {"labels": {"app": "web"}},
                "spec": {"containers": [
                    {"name": "web", "image": "web:1", "ports": [{"containerPort": 80}]},
                ]},
            },
        },
    })
}

#[test]
fn arbitrary_patches_never_corrupt_object() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let f = runtime.block_on(fixture());
    let options = WriteOptions::default();
    runtime.block_on(f.registry.create(deployment(), &options)).unwrap();
    let config = ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(3000) };
    let kinds =
        prop::sample::select(&[PatchKind::Json, PatchKind::Merge, PatchKind::Strategic][..]);
    let parts = prop::sample::select(&[Subresource::Main, Subresource::Status][..]);
    let case = (prop::option::of(kinds), parts, any::<bool>(), body());
    TestRunner::new(config)
        .run(&case, |(how, part, strict, body)| {
            runtime.block_on(async {
                let write = WriteOptions {
                    field_validation: if strict {
                        FieldValidation::Strict
                    } else {
                        FieldValidation::Ignore
                    },
                    field_manager: Some("m".into()),
                    ..WriteOptions::default()
                };
                let (kind, registry) = (&kinds::DEPLOYMENT, &f.registry);
                let done = match how {
                    Some(how) => {
                        registry.patch(kind, "default", "web", how, &body, part, &write).await
                    }
                    None => {
                        let Ok(applied) = serde_json::from_slice::<Value>(&body) else {
                            return Ok(());
                        };
                        let options = ApplyOptions {
                            manager: "a".into(),
                            force: true,
                            deny_create: None,
                            write,
                        };
                        let done =
                            registry.apply(kind, "default", "web", &applied, part, &options).await;
                        done.map(|applied| applied.object)
                    }
                };
                if let Err(error) = &done {
                    prop_assert!(!matches!(error, RegistryError::Internal(_)), "{error}");
                }
                let consistency = Consistency::Linearizable;
                let found = registry.get(kind, "default", "web", consistency).await.unwrap();
                prop_assert!(found.typed::<Deployment>().is_ok());
                Ok(())
            })
        })
        .unwrap();
}

fn apply_to(value: Value, patch: Value) -> Result<Value, RegistryError> {
    apply_patch(&ObjectKey::new(&kinds::CONFIG_MAP, "default", "m"), PatchKind::Json, &patch, value)
}

#[test]
fn json_patch_matches_kubernetes_leniency() {
    for (op, path, expected) in [
        ("replace", "/x/new", Some(json!({"list": [1, 2], "new": 9}))),
        ("replace", "/x/list/-1", Some(json!({"list": [1, 9]}))),
        ("add", "/x/list/-1", Some(json!({"list": [1, 2, 9]}))),
        ("remove", "/x/list/-2", Some(json!({"list": [2]}))),
        ("remove", "/x/list/-3", None),
        ("remove", "/x/new", None),
        ("replace", "/x/new/deeper", None),
        ("replace", "/x/list/2", None),
        ("test", "/x/new", None),
        ("unknown", "/x", None),
    ] {
        let absent = json!({"op": "test", "path": "/x/new", "value": null});
        let patch = json!([absent, {"op": op, "path": path, "value": 9}]);
        let patched = apply_to(json!({"metadata": {}, "x": {"list": [1, 2]}}), patch);
        let found = patched.map(|value| value["x"].clone()).map_err(|error| error.code());
        assert_eq!(found, expected.ok_or(Code::Invalid), "{op} {path}");
    }
}

#[test]
fn json_patch_limits_copies_depth_and_operations() {
    let start = || json!({"metadata": {}, "x": "0123456789"});
    let copy = |path: &str| json!({"op": "copy", "from": "", "path": path});
    // Each copy doubles the document.
    let bomb: Vec<Value> = (0..40).map(|number| copy(&format!("/c{number}"))).collect();
    let text = apply_to(start(), bomb.into()).unwrap_err().to_string();
    assert!(text.contains("copy operations exceed 20000 values in total"), "{text}");
    let large = json!({"metadata": {}, "x": "x".repeat(2 << 20)});
    let text = apply_to(large, json!([copy("/a"), copy("/b")])).unwrap_err().to_string();
    assert!(text.contains("copy operations exceed 3145728 bytes in total"), "{text}");
    // The copy doubles the depth, so without a limit a patch could overflow the stack.
    let nest = |levels: usize| json!({"op": "add", "path": "/a".repeat(levels), "value": {}});
    let deep: Vec<Value> = (1..=60).map(nest).chain([copy(&"/a".repeat(61))]).collect();
    let text = apply_to(start(), deep.into()).unwrap_err().to_string();
    assert!(text.contains("nests deeper than 100 levels"), "{text}");
    let many: Vec<Value> =
        (0..10_001).map(|_| json!({"op": "test", "path": "/x", "value": "0123456789"})).collect();
    let text = apply_to(start(), many.into()).unwrap_err().to_string();
    assert!(text.contains("maximum operations in a JSON patch is 10000, got 10001"), "{text}");
    let fine = apply_to(start(), json!([copy("/c")])).unwrap();
    assert_eq!(fine["c"]["x"], "0123456789");
}

/// Moves a large subtree back and forth, and repeatedly removes the first item of a long list.
#[test]
fn json_patch_limits_moved_values() {
    let start = || json!({"metadata": {}, "x": vec![0; 20_000]});
    let go = |from: &str, path: &str| json!({"op": "move", "from": from, "path": path});
    let swing = (0..5_000).flat_map(|_| [go("/x", "/y"), go("/y", "/x")]);
    let shrink = (0..10_000).map(|_| json!({"op": "remove", "path": "/x/0"}));
    for patch in [swing.collect::<Value>(), shrink.collect()] {
        let text = apply_to(start(), patch).unwrap_err().to_string();
        assert!(text.contains("move more than 50000000 values in total"), "{text}");
    }
    // The maximum number of appends is fine, because they shift nothing.
    let grow = (0..10_000).map(|_| json!({"op": "add", "path": "/x/-", "value": 0}));
    let grown = apply_to(start(), grow.collect()).unwrap();
    assert_eq!(grown["x"].as_array().unwrap().len(), 30_000);
}

#[test]
fn patch_result_must_be_object_with_metadata() {
    for path in ["", "/metadata"] {
        for value in [json!(5), json!("x"), json!([]), Value::Null] {
            let patch = json!([{"op": "replace", "path": path, "value": value}]);
            let error = apply_to(json!({"metadata": {"name": "m"}}), patch).unwrap_err();
            assert!(matches!(error, RegistryError::Invalid(_)), "{error}");
        }
    }
    let key = ObjectKey::new(&kinds::CONFIG_MAP, "default", "m");
    for how in [PatchKind::Merge, PatchKind::Strategic] {
        let patch = json!({"metadata": "x"});
        assert!(apply_patch(&key, how, &patch, json!({"metadata": {"name": "m"}})).is_err());
    }
}

/// In a full object, by contrast, a null value is the empty string.
#[test]
fn null_in_merge_patch_removes_key() {
    let key = ObjectKey::new(&kinds::CONFIG_MAP, "default", "m");
    let map = json!({"metadata": {"name": "m"}, "data": {"a": "1", "b": "2"}});
    for how in [PatchKind::Merge, PatchKind::Strategic] {
        let patched = apply_patch(&key, how, &json!({"data": {"a": null}}), map.clone()).unwrap();
        assert_eq!(patched["data"], json!({"b": "2"}), "{how:?}");
    }
}

/// Merging the longest list that fits in a request must not take quadratic time.
#[test]
fn strategic_merge_scales_to_long_lists() {
    let list = |count: usize| -> Value {
        (0..count).map(|number| json!({"name": format!("c{number}"), "image": "i"})).collect()
    };
    let pod = |count| json!({"metadata": {}, "spec": {"containers": list(count)}});
    let start = Instant::now();
    let key = ObjectKey::new(&kinds::POD, "default", "p");
    let merged = apply_patch(&key, PatchKind::Strategic, &pod(30_000), pod(30_000)).unwrap();
    assert_eq!(merged["spec"]["containers"].as_array().unwrap().len(), 30_000);
    // A quadratic merge takes minutes.
    assert!(start.elapsed() < Duration::from_secs(20), "{:?}", start.elapsed());
}

#[tokio::test]
async fn patch_can_lower_template_cpu_limit() {
    let f = fixture().await;
    let options = WriteOptions::default();
    f.registry.create(deployment(), &options).await.unwrap();
    for cpu in ["2", "1"] {
        let container = json!({"name": "web", "resources": {"limits": {"cpu": cpu}}});
        let body = json!({"spec": {"template": {"spec": {"containers": [container]}}}}).to_string();
        let (kind, how, main) = (&kinds::DEPLOYMENT, PatchKind::Strategic, Subresource::Main);
        let patch = f.registry.patch(kind, "default", "web", how, body.as_bytes(), main, &options);
        let patched = patch.await.unwrap().value();
        let container = &patched["spec"]["template"]["spec"]["containers"][0];
        assert_eq!(container["resources"], json!({"limits": {"cpu": cpu}}));
    }
}

/// Every patch format can carry uid and resourceVersion preconditions.
#[tokio::test]
async fn patch_checks_identity_and_preconditions() {
    let f = fixture().await;
    let options = WriteOptions::default();
    let map = |value: &str| {
        json!({"apiVersion": "v1", "kind": "ConfigMap", "data": {"key": value},
            "metadata": {"name": "a", "namespace": "default"}})
    };
    let old = f.registry.create(map("1"), &options).await.unwrap();
    let changed = f.registry.update(map("2"), &options).await.unwrap();
    assert!(changed.revision > old.revision);
    let patch = async |kind: PatchKind, body: Value| {
        let (body, of, main) = (body.to_string(), &kinds::CONFIG_MAP, Subresource::Main);
        f.registry.patch(of, "default", "a", kind, body.as_bytes(), main, &options).await
    };
    let fields = |field: &str, value: Value| {
        let merge = json!({"metadata": {field: value}, "data": {"new": "x"}});
        let path = format!("/metadata/{field}");
        let operations = json!([{"op": "add", "path": path, "value": value}]);
        [
            (PatchKind::Merge, merge.clone()),
            (PatchKind::Strategic, merge),
            (PatchKind::Json, operations),
        ]
    };
    for (kind, body) in fields("uid", json!("other")) {
        let error = patch(kind, body).await.unwrap_err();
        let text = "metadata.uid: Invalid value: \"other\": field is immutable";
        assert_eq!(error.fields()[0].to_string(), text, "{kind:?}");
    }
    for (field, value, code) in [
        ("name", json!("b"), Code::BadRequest),
        ("name", Value::Null, Code::BadRequest),
        ("namespace", json!("other"), Code::BadRequest),
        ("deletionTimestamp", json!("2026-01-01T00:00:00Z"), Code::Invalid),
    ] {
        for (kind, body) in fields(field, value) {
            assert_eq!(patch(kind, body).await.unwrap_err().code(), code, "{field} {kind:?}");
        }
    }
    for (kind, body) in fields("resourceVersion", json!(old.revision.to_string())) {
        assert!(patch(kind, body).await.unwrap_err().is_conflict(), "{kind:?}");
    }
    for (kind, body) in fields("resourceVersion", json!("old")) {
        assert_eq!(patch(kind, body).await.unwrap_err().code(), Code::Invalid, "{kind:?}");
    }
    for (kind, body) in fields("uid", json!(old.uid())) {
        patch(kind, body).await.unwrap();
    }
    for (kind, body) in fields("uid", Value::Null) {
        assert_eq!(patch(kind, body).await.unwrap().uid(), old.uid(), "{kind:?}");
    }
    let of = Consistency::Linearizable;
    let now = f.registry.get(&kinds::CONFIG_MAP, "default", "a", of).await.unwrap().revision;
    let body = json!({"metadata": {"resourceVersion": now.to_string()}, "data": {"key": "3"}});
    assert!(patch(PatchKind::Merge, body.clone()).await.unwrap().revision > now);
    assert!(patch(PatchKind::Merge, body).await.unwrap_err().is_conflict());
}
