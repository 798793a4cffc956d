use quorate_objects::kinds;
use quorate_store::{MemoryStore, Store as _, TxnRequest};
use serde_json::json;

use super::*;
use crate::testing::{Fixture, fixture};
use crate::{DeleteOptions, WriteOptions};

async fn issuance(store: &MemoryStore, node: &str) -> Option<Issuance> {
    let request = RangeRequest::key(Issuance::key(&format!("system:node:{node}")));
    let found = store.range(request, Consistency::Linearizable).await.unwrap().kvs.pop();
    found.map(|kv| Issuance::decode(&kv.value).unwrap())
}

#[tokio::test]
async fn removing_a_node_revokes_its_certificates() {
    let Fixture { store, registry, .. } = &fixture().await;
    let (write, delete) = (WriteOptions::default(), DeleteOptions::default());
    for metadata in [json!({"name": "n1"}), json!({"name": "n2", "finalizers": ["a.example/b"]})] {
        let node = json!({"apiVersion": "v1", "kind": "Node", "metadata": metadata});
        registry.create(node, &write).await.unwrap();
    }
    // Issued by a master whose clock is far ahead.
    let ahead = Issuance { issued_ms: u64::MAX / 2, revoked_ms: 0 };
    store.txn(TxnRequest::put(Issuance::key("system:node:n1"), ahead.encode())).await.unwrap();

    let dry_run = DeleteOptions { dry_run: true, ..DeleteOptions::default() };
    registry.delete(&kinds::NODE, "", "n1", &dry_run).await.unwrap();
    assert_eq!(issuance(store, "n1").await, Some(ahead));
    registry.delete(&kinds::NODE, "", "n1", &delete).await.unwrap();
    assert_eq!(issuance(store, "n1").await.unwrap().revoked_ms, ahead.issued_ms);

    let mut held = registry.delete(&kinds::NODE, "", "n2", &delete).await.unwrap().object.value();
    assert_eq!(issuance(store, "n2").await, None);
    held["metadata"]["finalizers"] = json!([]);
    registry.update(held, &write).await.unwrap();
    assert!(issuance(store, "n2").await.unwrap().revoked_ms > 0);
}
