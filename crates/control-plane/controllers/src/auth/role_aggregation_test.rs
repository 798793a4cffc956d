use quorate_objects::kinds;
use quorate_registry::DeleteOptions;
use serde_json::json;

use crate::fake::Cluster;

#[tokio::test]
async fn aggregated_roles_follow_their_sources() {
    let cluster = Cluster::new(0).await;
    let _leader = cluster.lead();
    let has = |cluster: &Cluster, name: &str, word: &str| {
        let role = cluster.registry.cache().get(&kinds::CLUSTER_ROLE, "", name);
        role.is_some_and(|role| role.value()["rules"].to_string().contains(word))
    };
    let labels = json!({"rbac.authorization.k8s.io/aggregate-to-edit": "true"});
    let source = json!({
        "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole",
        "metadata": {"name": "widgets", "labels": labels},
        "rules": [{"apiGroups": ["example.com"], "resources": ["widgets"], "verbs": ["get"]}],
    });
    cluster.create(source).await;
    cluster.until("filled", |c| has(c, "admin", "widgets") && has(c, "view", "pods")).await;
    assert!(!has(&cluster, "view", "widgets"));
    cluster.delete(&kinds::CLUSTER_ROLE, "widgets", DeleteOptions::default()).await;
    cluster.until("revoked", |c| !has(c, "admin", "widgets") && !has(c, "edit", "widgets")).await;
}
