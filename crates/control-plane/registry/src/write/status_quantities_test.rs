use std::sync::Arc;

use quorate_objects::kinds;
use serde_json::{Value, json};

use crate::WriteOptions;
use crate::testing::fixture;

fn node(amount: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "n1"},
        "status": {"capacity": {"example.com/dongle": amount}}})
}

#[tokio::test]
async fn refuses_malformed_and_negative_capacity() {
    let f = fixture().await;
    let options = WriteOptions { user: Some(Arc::default()), ..WriteOptions::default() };
    let mut stored = f.registry.create(node("16Gi"), &options).await.unwrap().value();
    for amount in ["two", "16GB", "-1"] {
        stored["status"] = node(amount)["status"].take();
        let error = f.registry.update_status(stored.clone(), &options).await.unwrap_err();
        assert!(error.to_string().contains("status.capacity[example.com/dongle]"), "{error}");
    }
}

#[test]
fn stored_fault_blocks_no_write() {
    assert!(super::validate(&kinds::NODE, &node("two"), &node("two")).is_ok());
    assert!(super::validate(&kinds::NODE, &node("two"), &Value::Null).is_err());
}
