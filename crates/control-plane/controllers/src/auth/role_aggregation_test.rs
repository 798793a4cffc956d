use quorate_objects::kinds;
use serde_json::json;

use crate::fake::Cluster;

#[tokio::test]
async fn aggregated_roles_follow_their_sources() {
    let cluster = Cluster::new(0).await;
    let _leader = cluster.lead();
    let has = |cluster: &Cluster, name: &str, word: &str| {
        cluster.get(&kinds::CLUSTER_ROLE, name).unwrap_or_default()["rules"]
            .to_string()
            .contains(word)
    };
    let labels = json!({"rbac.authorization.k8s.io/aggregate-to-edit": "true"});
    let rule = json!({"apiGroups": ["example.com"], "resources": ["widgets"], "verbs": ["get"]});
    let source = json!({"metadata": {"labels": labels}, "rules": [rule]});
    cluster.add(&kinds::CLUSTER_ROLE, "widgets", source).await;
    cluster.until("filled", |c| has(c, "admin", "widgets") && has(c, "view", "pods")).await;
    assert!(!has(&cluster, "view", "widgets"));
    cluster.remove(&kinds::CLUSTER_ROLE, "widgets").await;
    cluster.until("revoked", |c| !has(c, "admin", "widgets") && !has(c, "edit", "widgets")).await;
}
