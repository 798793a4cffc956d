#![allow(clippy::unwrap_used)]

use quorate_objects::kinds::{CSI_STORAGE_CAPACITY, NAMESPACE};
use quorate_store::{KeyRange, Store as _, TxnRequest};
use serde_json::json;

use crate::fake::{Cluster, options};
use crate::manager::ControllerManager;

#[tokio::test]
async fn kept_objects_follow_a_namespace_that_a_restore_deletes() {
    let cluster = Cluster::new(0).await;
    cluster
        .create(json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "a"}}))
        .await;
    for namespace in ["a", "default"] {
        let capacity = json!({"apiVersion": "storage.k8s.io/v1", "kind": "CSIStorageCapacity",
            "metadata": {"name": "c", "namespace": namespace}, "storageClassName": "local"});
        cluster.create(capacity).await;
    }
    cluster
        .store
        .txn(TxnRequest::delete(KeyRange::single("/registry/namespaces/a")))
        .await
        .unwrap();
    let cache = cluster.registry.cache();
    cluster.until("the namespace is gone", |_| cache.get(&NAMESPACE, "", "a").is_none()).await;
    let _leader = ControllerManager::start(cluster.registry.clone(), cluster.term(), options());
    cluster.until("it is empty", |_| cache.get(&CSI_STORAGE_CAPACITY, "a", "c").is_none()).await;
    assert!(cluster.get(&CSI_STORAGE_CAPACITY, "c").is_some());
}
