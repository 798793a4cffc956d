use k8s_openapi::api::core::v1::Pod;
use quorate_objects::kinds;
use serde_json::{Value, json};

use crate::Object;

fn owners() -> Value {
    json!([{"manager": "a \"]}", "fieldsType": "FieldsV1", "fieldsV1": {"f:spec": {}}}])
}

fn assert_only_the_json_has_owners(object: &Object) {
    let metadata: Value = serde_json::from_str(&object.metadata_json().unwrap()).unwrap();
    assert_eq!(metadata["managedFields"], owners());
    assert_eq!(metadata, object.value()["metadata"]);
    assert_eq!(object.meta.managed_fields, None);
    assert_eq!(object.typed::<Pod>().unwrap().metadata, object.meta);
}

#[test]
fn managed_fields_are_served_but_not_decoded() {
    let only = json!({"managedFields": owners()});
    let among = json!({"labels": {"managedFields": "x"}, "managedFields": owners(), "name": "a"});
    for metadata in [only, among] {
        let value = json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata});
        for text in [format!("{value}"), format!("{value:#}")] {
            let object = Object::decode(&kinds::POD, text.as_bytes(), 7).unwrap();
            assert_only_the_json_has_owners(&object);
            assert_only_the_json_has_owners(&object.at_revision(12_345));
        }
    }
}

#[test]
fn metadata_without_managed_fields_is_unchanged() {
    let value = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "a"}});
    let object = Object::from_value(&kinds::POD, value, 7).unwrap();
    assert_eq!(object.metadata_json().unwrap(), r#"{"name":"a","resourceVersion":"7"}"#);
}
