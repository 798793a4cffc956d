//! Tests of owner references: their scope (the same namespace, or a cluster-scoped owner), and
//! cycles.

use std::sync::Arc;

use quorate_objects::kinds;
use quorate_registry::{Object, Propagation};
use serde_json::{Value, json};

use crate::fake::{Cluster, manifest, replica_set, template};

/// A pod in `kube-public` whose controller reference has the uid of `owner`.
fn guest(owner: &Object, api_version: &str, kind: &str) -> Value {
    let mut pod = manifest(&kinds::POD, "guest", template("web", "a"));
    let meta = &mut pod["metadata"];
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
    let set = cluster.create(replica_set("web", 1)).await;
    // An unknown kind keeps the garbage collector from deleting it.
    let before = cluster.create(guest(&set, "example.com/v1", "Unknown")).await;
    let _leader = cluster.lead();
    cluster.until("the set has a pod of its own", |c| c.list(&kinds::POD).len() == 1).await;

    cluster.delete_with(&kinds::REPLICA_SET, "web", Propagation::Orphan).await;
    cluster.until("the set is gone", |c| c.get(&kinds::REPLICA_SET, "web").is_none()).await;
    let after = stored_guest(&cluster).unwrap();
    assert_eq!(after.meta.owner_references, before.meta.owner_references);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_scoped_owner_spans_namespaces() {
    let cluster = Cluster::new(0).await;
    let role = cluster.add(&kinds::CLUSTER_ROLE, "owner", json!({})).await;
    cluster.create(guest(&role, "rbac.authorization.k8s.io/v1", "ClusterRole")).await;
    let _leader = cluster.lead();

    cluster.delete_with(&kinds::CLUSTER_ROLE, "owner", Propagation::Orphan).await;
    cluster.until("the role is gone", |c| c.get(&kinds::CLUSTER_ROLE, "owner").is_none()).await;
    let orphaned = stored_guest(&cluster).unwrap();
    assert_eq!(orphaned.meta.owner_references.iter().flatten().count(), 0);
}

/// Also with all members in foreground deletion before the garbage collector sees any of them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn foreground_deletion_breaks_ownership_cycle() {
    let kind = &kinds::CONFIG_MAP;
    for (size, deleted) in [(1, 1), (3, 1), (3, 3)] {
        let cluster = Cluster::new(0).await;
        let mut ring = Vec::new();
        for number in 0..size {
            ring.push(cluster.add(kind, &format!("ring-{number}"), json!({})).await);
        }
        for (member, owner) in ring.iter().zip(ring.iter().cycle().skip(1)) {
            let references = json!([{"apiVersion": "v1", "kind": "ConfigMap",
                "name": owner.name(), "uid": owner.uid(), "blockOwnerDeletion": true}]);
            let own = |value: &mut Value| value["metadata"]["ownerReferences"] = references.clone();
            cluster.change(kind, member.name(), own).await;
        }
        for member in &ring[..deleted] {
            cluster.delete_with(kind, member.name(), Propagation::Foreground).await;
        }
        let _leader = cluster.lead();
        let gone = |c: &Cluster| ring.iter().all(|member| c.get(kind, member.name()).is_none());
        cluster.until("the ring is gone", gone).await;
    }
}
