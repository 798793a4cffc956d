use quorate_objects::kinds::{CSI_STORAGE_CAPACITY, NAMESPACE};
use quorate_store::{KeyRange, Store as _, TxnRequest};
use serde_json::json;

use crate::fake::Cluster;

#[tokio::test]
async fn kept_objects_follow_a_namespace_that_a_restore_deletes() {
    let cluster = Cluster::new(0).await;
    cluster.add(&NAMESPACE, "a", json!({})).await;
    for namespace in ["a", "default"] {
        let capacity = json!({"apiVersion": "storage.k8s.io/v1", "kind": "CSIStorageCapacity",
            "metadata": {"name": "c", "namespace": namespace}, "storageClassName": "local"});
        cluster.create(capacity).await;
    }
    let delete = TxnRequest::delete(KeyRange::single("/registry/namespaces/a"));
    cluster.store.txn(delete).await.unwrap();
    let cache = cluster.registry.cache();
    cluster.until("the namespace is gone", |_| cache.get(&NAMESPACE, "", "a").is_none()).await;
    let _leader = cluster.lead();
    cluster.until("it is empty", |_| cache.get(&CSI_STORAGE_CAPACITY, "a", "c").is_none()).await;
    assert!(cluster.get(&CSI_STORAGE_CAPACITY, "c").is_some());
}
