#![allow(clippy::unwrap_used)]

use quorate_registry::{DeleteOptions, WriteOptions};
use serde_json::{Value, json};

use super::*;
use crate::fake::{self, Cluster};

/// A cluster without controllers and agents, so that a deleted pod stays.
async fn cluster() -> (Cluster, Context) {
    let cluster = Cluster::new(0).await;
    let context = Context::new(cluster.registry.clone(), cluster.term(), "test");
    (cluster, context)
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

fn waits(context: &Context, new: &Value) -> bool {
    Succession::default().obstacle(context, &typed(new)).is_some()
}

#[tokio::test]
async fn only_a_successor_waits() {
    let (cluster, context) = cluster().await;
    let db = workload(&cluster, "db", "Recreate").await;
    let other = workload(&cluster, "other", "Recreate").await;
    let rolling = workload(&cluster, "rolling", "RollingUpdate").await;
    cluster.create(db.clone()).await;
    cluster.delete(&kinds::POD, "db", DeleteOptions::default()).await;
    cluster.settle().await;
    assert!(waits(&context, &db) && is_awaited(&context, &typed(&db)));
    assert!(!waits(&context, &other));

    cluster.scale("db", 2).await;
    cluster.settle().await;
    assert!(!waits(&context, &db) && !is_awaited(&context, &typed(&db)));

    cluster.delete(&kinds::DEPLOYMENT, "db", DeleteOptions::default()).await;
    cluster.settle().await;
    assert!(waits(&context, &other), "it may be the same service under a new name");
    assert!(is_awaited(&context, &typed(&db)));
    assert!(!waits(&context, &rolling));
}

#[tokio::test]
async fn finalizer_delays_no_successor() {
    let (cluster, context) = cluster().await;
    let mut db = workload(&cluster, "db", "Recreate").await;
    db["metadata"]["finalizers"] = json!(["example.com/keep"]);
    cluster.create(db.clone()).await;
    assert!(waits(&context, &db));
    let force = DeleteOptions { grace_seconds: Some(0), ..DeleteOptions::default() };
    cluster.delete(&kinds::POD, "db", force).await;
    cluster.settle().await;
    assert!(!waits(&context, &db));
}

#[tokio::test]
async fn force_deleted_writer_keeps_its_grace() {
    let (cluster, context) = cluster().await;
    let db = workload(&cluster, "db", "Recreate").await;
    let mut machine = cluster.create(fake::node("n")).await.value();
    machine["status"]["conditions"] = json!([{"type": "Ready", "status": "True"}]);
    let mut running = cluster.create(db.clone()).await.value();
    running["status"]["containerStatuses"] = json!([{"name": "c", "image": "a", "imageID": "",
        "ready": true, "restartCount": 0, "state": {"running": {}}}]);
    let (registry, options) = (&cluster.registry, WriteOptions::default());
    registry.update_status(machine, &options).await.unwrap();
    let running = registry.update_status(running, &options).await.unwrap();
    let force = DeleteOptions { grace_seconds: Some(0), ..DeleteOptions::default() };
    cluster.delete(&kinds::POD, "db", force).await;
    cluster.settle().await;
    let succession = Succession::default();
    succession.note_removal(&context, &running);
    assert!(succession.obstacle(&context, &typed(&db)).unwrap().contains("force-deleted"));
    registry.delete(&kinds::NODE, "", "n", &DeleteOptions::default()).await.unwrap();
    cluster
        .until("the Node is gone", |_| succession.obstacle(&context, &typed(&db)).is_none())
        .await;
}
