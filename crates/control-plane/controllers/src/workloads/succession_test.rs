use std::sync::Arc;

use k8s_openapi::api::apps::v1::{Deployment, ReplicaSet};
use k8s_openapi::api::core::v1::Pod;
use quorate_objects::{kinds, pod};
use quorate_registry::succession::{RERUN_IF_DELETED, is_awaited, obstacle};
use quorate_registry::{DeleteOptions, Registry};
use serde_json::{Value, json};

use crate::fake::{self, Cluster};

/// A cluster without controllers and agents, so that a deleted pod stays.
async fn cluster() -> (Cluster, Registry) {
    let cluster = Cluster::new(0).await;
    let registry = cluster.registry.clone();
    (cluster, registry)
}

/// Creates a Deployment and its ReplicaSet, and returns a pod of theirs.
async fn workload(cluster: &Cluster, name: &str, strategy: &str) -> Value {
    let mut set = fake::deployment(name, 1, "a");
    let mut deployment = set.clone();
    deployment["spec"]["strategy"] = json!({"type": strategy});
    let deployment = cluster.create(deployment).await.typed::<Deployment>().unwrap();
    set["kind"] = json!("ReplicaSet");
    set["metadata"]["ownerReferences"] = json!([pod::controller_reference(&*deployment)]);
    let set = cluster.create(set).await.typed::<ReplicaSet>().unwrap();
    json!({"apiVersion": "v1", "kind": "Pod",
        "metadata": {"name": name, "namespace": "default",
            "ownerReferences": [pod::controller_reference(&*set)]},
        "spec": {"nodeName": "n", "volumes": [{"name": "v", "nfs": {"server": "s", "path": "/d"}}],
            "containers": [{"name": "c", "image": "a",
                "volumeMounts": [{"name": "v", "mountPath": "/d"}]}]}})
}

fn typed(value: &Value) -> Pod {
    serde_json::from_value(value.clone()).unwrap()
}

fn waits(registry: &Registry, new: &Value) -> bool {
    obstacle(registry, &typed(new)).is_some()
}

#[tokio::test]
async fn only_a_successor_waits() {
    let (cluster, registry) = cluster().await;
    let db = workload(&cluster, "db", "Recreate").await;
    let other = workload(&cluster, "other", "Recreate").await;
    let rolling = workload(&cluster, "rolling", "RollingUpdate").await;
    cluster.create(db.clone()).await;
    cluster.remove(&kinds::POD, "db").await;
    assert!(waits(&registry, &db) && is_awaited(&registry, &typed(&db)));
    assert!(!waits(&registry, &other));

    cluster.scale("db", 2).await;
    assert!(!waits(&registry, &db) && !is_awaited(&registry, &typed(&db)));

    cluster.remove(&kinds::DEPLOYMENT, "db").await;
    assert!(waits(&registry, &other), "it may be the same service under a new name");
    assert!(is_awaited(&registry, &typed(&db)));
    assert!(!waits(&registry, &rolling));
}

#[tokio::test]
async fn finalizer_delays_no_successor() {
    let (cluster, registry) = cluster().await;
    let mut db = workload(&cluster, "db", "Recreate").await;
    db["metadata"]["finalizers"] = json!(["example.com/keep"]);
    cluster.create(db.clone()).await;
    assert!(waits(&registry, &db));
    cluster.force_delete(&kinds::POD, "db").await;
    assert!(!waits(&registry, &db));
}

#[tokio::test]
async fn force_deleted_writer_stays_until_it_has_stopped() {
    let (cluster, registry) = cluster().await;
    let db = workload(&cluster, "db", "Recreate").await;
    let rolling = workload(&cluster, "rolling", "RollingUpdate").await;
    cluster.create(fake::node("n")).await;
    let conditions = json!([{"type": "Ready", "status": "True"}]);
    cluster.set_status(&kinds::NODE, "n", "conditions", conditions).await;
    let agent = DeleteOptions { grace_seconds: Some(0), ..DeleteOptions::default() };
    let user = DeleteOptions { user: Some(Arc::default()), ..agent.clone() };
    let removes = async |name: &str, options: &DeleteOptions| {
        let deleted = registry.delete(&kinds::POD, "default", name, options).await.unwrap();
        cluster.settle().await;
        deleted.gone
    };
    cluster.create(rolling).await;
    assert!(removes("rolling", &user).await);

    cluster.create(db.clone()).await;
    assert!(!removes("db", &user).await && !removes("db", &user).await && waits(&registry, &db));
    assert!(removes("db", &agent).await && !waits(&registry, &db));

    let mut graceless = db.clone();
    graceless["spec"]["terminationGracePeriodSeconds"] = json!(0);
    cluster.create(graceless).await;
    assert!(!removes("db", &DeleteOptions::default()).await);
    cluster.remove(&kinds::NODE, "n").await;
    assert!(removes("db", &user).await && !waits(&registry, &db));
}

#[tokio::test]
async fn a_job_that_may_be_a_server_is_awaited() {
    let (cluster, registry) = cluster().await;
    let mut db = workload(&cluster, "db", "Recreate").await;
    db["metadata"]["ownerReferences"][0]["apiVersion"] = json!("batch/v1");
    db["metadata"]["ownerReferences"][0]["kind"] = json!("Job");
    assert!(!is_awaited(&registry, &typed(&db)));
    db["metadata"]["annotations"][RERUN_IF_DELETED] = json!("true");
    assert!(is_awaited(&registry, &typed(&db)));
}
