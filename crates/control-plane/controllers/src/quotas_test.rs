use quorate_registry::{PatchKind, Subresource, WriteOptions};
use serde_json::{Value, json};

use super::*;
use crate::fake::Cluster;

async fn add_quota(cluster: &Cluster, hard: &Value) -> Arc<Object> {
    cluster.add(&kinds::RESOURCE_QUOTA, "few", json!({"spec": {"hard": hard}})).await
}

/// Creations are charged at admission, so only deletions and reductions need a recount.
#[tokio::test]
async fn recounts_only_when_usage_may_drop() {
    let cluster = Cluster::new(0).await;
    let quotas = Quotas { context: cluster.context() };
    let few = add_quota(&cluster, &json!({"pods": "3", "services": "3"})).await;
    let spec = json!({"nodeName": "n1", "containers": [{"name": "c", "image": "a"}]});
    let pending = cluster.add(&kinds::POD, "a", json!({"spec": spec})).await;
    let service =
        cluster.add(&kinds::SERVICE, "web", json!({"spec": {"ports": [{"port": 80}]}})).await;
    let wanted = |kind: EventKind, object: &Arc<Object>| {
        let (object, revision) = (Some(Arc::clone(object)), object.revision);
        let keys = quotas.keys_for_event(&ObjectEvent { kind, object, previous: None, revision });
        keys.into_iter().map(|key| key.name).collect::<Vec<_>>()
    };
    let pod = || cluster.registry.cache().get(&kinds::POD, "default", "a").unwrap();
    assert!(wanted(EventKind::Added, &pending).is_empty());
    crate::fake::agent_step(&cluster.registry, "n1", &Default::default()).await;
    cluster.settle().await;
    let running = pod();
    assert_eq!(running.field("status.phase"), Some("Running"));
    assert!(wanted(EventKind::Modified, &running).is_empty());
    assert_eq!(wanted(EventKind::Deleted, &running), ["few"]);
    cluster.set_status(&kinds::POD, "a", "phase", json!("Succeeded")).await;
    assert_eq!(wanted(EventKind::Modified, &pod()), ["few"]);
    assert_eq!(wanted(EventKind::Modified, &service), ["few"]);
    assert_eq!(wanted(EventKind::Added, &few), ["few"]);
}

/// A master whose cache did not have the quota yet may have admitted objects without charging them.
#[tokio::test]
async fn new_quota_is_recounted_after_delay() {
    let cluster = Cluster::new(0).await;
    let quotas = Quotas { context: cluster.context() };
    let few = add_quota(&cluster, &json!({"pods": "3"})).await;
    let again = quotas.reconcile(&key_of(&few)).await.unwrap();
    assert_eq!(again, Requeue::After(QUOTA_PROPAGATION_DELAY));
    cluster.settle().await;
    assert_eq!(quotas.reconcile(&key_of(&few)).await.unwrap(), Requeue::Done);
}

/// Merge-patches one part of the quota `few`, and returns the result.
async fn patch(cluster: &Cluster, part: Subresource, body: Value) -> Value {
    let (kind, how) = (&kinds::RESOURCE_QUOTA, PatchKind::Merge);
    let (body, write) = (body.to_string(), WriteOptions::default());
    let patched =
        cluster.registry.patch(kind, "default", "few", how, body.as_bytes(), part, &write);
    let patched = Box::pin(patched).await.unwrap();
    cluster.settle().await;
    patched.value()
}

#[tokio::test]
async fn written_status_returns_to_spec() {
    let cluster = Cluster::new(0).await;
    let [small, medium, large] = [("500m", "500Mi"), ("1", "1Gi"), ("2", "2Gi")]
        .map(|(cpu, memory)| json!({"cpu": cpu, "memory": memory}));
    let mut few = add_quota(&cluster, &small).await.value();
    few["status"] = json!({"hard": small});
    let updated = cluster.registry.update_status(few, &WriteOptions::default()).await.unwrap();
    assert_eq!(updated.value()["status"]["hard"], small);

    let leader = cluster.lead();
    let follows = |c: &Cluster| c.status(&kinds::RESOURCE_QUOTA, "few")["hard"] == medium;
    patch(&cluster, Subresource::Main, json!({"spec": {"hard": medium}})).await;
    cluster.until("the status follows the spec", follows).await;
    let patched = patch(&cluster, Subresource::Status, json!({"status": {"hard": large}})).await;
    assert_eq!((&patched["spec"]["hard"], &patched["status"]["hard"]), (&medium, &large));
    cluster.until("the status is restored", follows).await;
    leader.stop().await.unwrap();
}
