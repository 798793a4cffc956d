//! Tests of owner reference scope: a reference is valid within its namespace, or to a
//! cluster-scoped owner.
#![allow(clippy::unwrap_used)]

use std::sync::Arc;

use quorate_objects::kinds;
use quorate_registry::{DeleteOptions, Object, Propagation};
use serde_json::{Value, json};

use crate::fake::{Cluster, deployment, options, template};
use crate::manager::ControllerManager;

/// A pod in `kube-public` whose controller reference has the uid of `owner`.
fn guest(owner: &Object, api_version: &str, kind: &str) -> Value {
    let mut pod = template("web", "a");
    pod["apiVersion"] = json!("v1");
    pod["kind"] = json!("Pod");
    let meta = &mut pod["metadata"];
    meta["name"] = json!("guest");
    meta["namespace"] = json!("kube-public");
    meta["ownerReferences"] = json!([{
        "apiVersion": api_version, "kind": kind, "name": owner.name(), "uid": owner.uid(),
        "controller": true,
    }]);
    pod
}

fn stored_guest(cluster: &Cluster) -> Option<Arc<Object>> {
    cluster.registry.cache().get(&kinds::POD, "kube-public", "guest")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ignores_cross_namespace_owner_references() {
    let cluster = Cluster::new(0).await;
    let mut set = deployment("web", 1, "a");
    set["kind"] = json!("ReplicaSet");
    let set = cluster.create(set).await;
    // An unknown kind keeps the garbage collector from deleting it.
    let before = cluster.create(guest(&set, "example.com/v1", "Unknown")).await;
    let _leader = ControllerManager::start(cluster.registry.clone(), cluster.term(), options());
    cluster.until("the set has a pod of its own", |c| c.list(&kinds::POD).len() == 1).await;

    let orphan = DeleteOptions { propagation: Propagation::Orphan, ..DeleteOptions::default() };
    cluster.delete(&kinds::REPLICA_SET, "web", orphan).await;
    cluster.until("the set is gone", |c| c.get(&kinds::REPLICA_SET, "web").is_none()).await;
    let after = stored_guest(&cluster).unwrap();
    assert_eq!(after.meta.owner_references, before.meta.owner_references);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_scoped_owner_spans_namespaces() {
    let cluster = Cluster::new(0).await;
    let (api_version, kind) = ("rbac.authorization.k8s.io/v1", "ClusterRole");
    let role = json!({"apiVersion": api_version, "kind": kind, "metadata": {"name": "owner"}});
    let role = cluster.create(role).await;
    cluster.create(guest(&role, api_version, kind)).await;
    let _leader = ControllerManager::start(cluster.registry.clone(), cluster.term(), options());

    let orphan = DeleteOptions { propagation: Propagation::Orphan, ..DeleteOptions::default() };
    cluster.delete(&kinds::CLUSTER_ROLE, "owner", orphan).await;
    cluster.until("the role is gone", |c| c.get(&kinds::CLUSTER_ROLE, "owner").is_none()).await;
    let orphaned = stored_guest(&cluster).unwrap();
    assert_eq!(orphaned.meta.owner_references.iter().flatten().count(), 0);
}
