use serde_json::{Value, json};

use super::converted_objects;

/// Checks a valid response after replacing the value at `pointer`.
fn answered(pointer: &str, value: Value) -> Result<Vec<Value>, String> {
    let object = |api_version: &str| {
        let metadata = json!({"name": "a", "uid": "u", "generation": 1, "labels": {"a": "b"}});
        json!({"apiVersion": api_version, "kind": "Box", "metadata": metadata})
    };
    let mut review = json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "ConversionReview"});
    let mut answer = review.clone();
    review["request"] =
        json!({"uid": "1", "desiredAPIVersion": "a/v2", "objects": [object("a/v1")]});
    answer["response"] =
        json!({"uid": "1", "result": {"status": "Success"}, "convertedObjects": [object("a/v2")]});
    *answer.pointer_mut(&format!("/response/{pointer}")).unwrap() = value;
    converted_objects(&review, answer.to_string().as_bytes())
}

#[test]
fn conversion_may_change_only_labels_and_annotations() {
    let objects = answered("convertedObjects/0/metadata/generation", json!(9)).unwrap();
    assert_eq!(objects[0]["metadata"]["generation"], 1);
    let objects = answered("convertedObjects/0/metadata/labels/a", json!("c")).unwrap();
    assert_eq!(objects[0]["metadata"]["labels"]["a"], "c");
}

#[test]
fn rejects_invalid_conversion_responses() {
    for (pointer, value, want) in [
        ("uid", json!("2"), "response.uid"),
        ("result", json!({"status": "Failure", "message": "no such version"}), "no such version"),
        ("convertedObjects", json!([]), "returned 0 objects, expected 1"),
        ("convertedObjects/0", json!(5), "apiVersion is null"),
        ("convertedObjects/0/apiVersion", json!("a/v1"), "expected \"a/v2\""),
        ("convertedObjects/0/metadata/name", json!("b"), "metadata.name"),
        ("convertedObjects/0/metadata/labels/a", json!("not valid"), "metadata.labels"),
    ] {
        let error = answered(pointer, value).unwrap_err();
        assert!(error.contains(want), "{pointer}: {error}");
    }
}
