use serde_json::json;

use super::*;
use crate::WriteOptions;
use crate::testing::fixture;

#[tokio::test]
async fn only_clients_change_unreserved_metadata() {
    let f = fixture().await;
    let namespace = |labels: Value, annotations: Value| {
        json!({"apiVersion": "v1", "kind": "Namespace", "status": {"phase": "Active"},
            "metadata": {"name": "team", "labels": labels, "annotations": annotations}})
    };
    let enforce = "pod-security.kubernetes.io/enforce";
    let internal = WriteOptions::default();
    let client = WriteOptions { status_metadata: true, ..WriteOptions::default() };
    let first = namespace(json!({enforce: "restricted"}), json!({"old": "1"}));
    let created = f.registry.create(first, &internal).await.unwrap().value();

    let labels = json!({enforce: "privileged", "a": "b", "runtime.quorate.dev/x": "y"});
    let changed = namespace(labels, json!({"new": "1", "quorate.dev/x": "y"}));
    let stored = f.registry.update_status(changed.clone(), &internal).await.unwrap().value();
    for field in FIELDS {
        assert_eq!(stored["metadata"][field], created["metadata"][field]);
    }

    let stored = f.registry.update_status(changed, &client).await.unwrap().value();
    let mut labels = created["metadata"]["labels"].clone();
    labels["a"] = json!("b");
    assert_eq!(stored["metadata"]["labels"], labels);
    assert_eq!(stored["metadata"]["annotations"], json!({"new": "1"}));

    let invalid = namespace(json!({}), json!({"not a key": "1"}));
    let error = f.registry.update_status(invalid, &client).await.unwrap_err();
    assert!(error.to_string().contains("metadata.annotations"), "{error}");
}

#[test]
fn deployment_status_takes_no_labels() {
    let given = json!({"metadata": {"labels": {"a": "b"}, "annotations": {"c": "d"}}});
    let expected = json!({"metadata": {"annotations": {"c": "d"}}});
    let mut stored = json!({"metadata": {}});
    take(&kinds::DEPLOYMENT, &mut stored, &given, &Warnings::default());
    assert_eq!(stored, expected);
    let mut applied = given;
    restrict(&kinds::DEPLOYMENT, &mut applied, true);
    assert_eq!(applied, expected);
}

#[test]
fn omitted_labels_and_source_ranges_are_kept() {
    let metadata = json!({"labels": {"a": "b"}, "annotations": {SOURCE_RANGES: "10.0.0.0/8"}});
    let mut stored = json!({"metadata": metadata});
    let given = json!({"metadata": {"annotations": {SOURCE_RANGES: "0.0.0.0/0"}}});
    take(&kinds::SERVICE, &mut stored, &given, &Warnings::default());
    assert_eq!(stored["metadata"], metadata);
}
