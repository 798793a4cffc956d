use quorate_objects::kinds;
use serde_json::{Value, json};

use super::LAST_APPLIED;
use crate::testing::{Fixture, fixture};
use crate::{Applied, ApplyOptions, RegistryError, Subresource, WriteOptions};

fn map(data: Value) -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap",
           "metadata": {"name": "m", "namespace": "default"}, "data": data})
}

/// Creates a ConfigMap as client-side `kubectl apply` does.
async fn applied_by_client(f: &Fixture, data: Value) -> Value {
    let mut value = map(data);
    value["metadata"]["annotations"] = json!({ LAST_APPLIED: value.to_string() });
    write(f, value, "kubectl-client-side-apply").await
}

async fn write(f: &Fixture, value: Value, manager: &str) -> Value {
    let options = WriteOptions { field_manager: Some(manager.into()), ..WriteOptions::default() };
    let written = if value["metadata"]["uid"].is_null() {
        f.registry.create(value, &options).await
    } else {
        f.registry.update(value, &options).await
    };
    written.unwrap().value()
}

async fn apply(f: &Fixture, data: Value, manager: &str) -> Result<Applied, RegistryError> {
    let options = ApplyOptions { manager: manager.into(), ..ApplyOptions::default() };
    let (kind, part) = (&kinds::CONFIG_MAP, Subresource::Main);
    f.registry.apply(kind, "default", "m", &map(data), part, &options).await
}

#[tokio::test]
async fn kubectl_inherits_client_side_applied_fields() {
    let f = fixture().await;
    let mut object = applied_by_client(&f, json!({"a": "1", "b": "1"})).await;
    object["data"]["b"] = json!("2");
    write(&f, object, "kubectl-edit").await;
    // kubectl conflicts only on the field edited since; other managers conflict on all fields.
    for (manager, fields) in [("kubectl", &[".data.b"][..]), ("other", &[".data.a", ".data.b"][..])]
    {
        let error = apply(&f, json!({"a": "3", "b": "3"}), manager).await.unwrap_err();
        let mut causes: Vec<&str> =
            error.conflicts().iter().map(|cause| cause.field.as_str()).collect();
        causes.sort_unstable();
        assert_eq!(causes, fields, "{manager}");
    }
    let done = apply(&f, json!({"a": "3", "b": "2"}), "kubectl").await.unwrap().object.value();
    assert_eq!(done["data"], json!({"a": "3", "b": "2"}));
    let last = done["metadata"]["annotations"][LAST_APPLIED].as_str().unwrap();
    assert_eq!(serde_json::from_str::<Value>(last).unwrap(), map(json!({"a": "3", "b": "2"})));
}

#[tokio::test]
async fn oversized_annotation_is_dropped_and_not_recreated() {
    let f = fixture().await;
    let text = |object: &Value| object["metadata"]["annotations"][LAST_APPLIED].clone();
    let large = json!({"a": "x".repeat(300 * 1024)});
    applied_by_client(&f, json!({"a": "1"})).await;
    let done = apply(&f, large, "kubectl").await.unwrap().object.value();
    assert_eq!(text(&done), Value::Null);
    let done = apply(&f, json!({"a": "1"}), "kubectl").await.unwrap().object.value();
    assert_eq!(text(&done), Value::Null);
}
