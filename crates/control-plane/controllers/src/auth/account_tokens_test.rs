use quorate_objects::kinds;
use serde_json::{Value, json};

use super::{ACCOUNT, KEY_ID, KEY_NAMESPACE, KEY_SECRET, TOKEN_SECRET_TYPE};
use crate::fake::{Cluster, manifest, options_with_api};

fn secret(name: &str, account: &str) -> Value {
    let metadata = json!({"annotations": {ACCOUNT: account}});
    manifest(&kinds::SECRET, name, json!({"type": TOKEN_SECRET_TYPE, "metadata": metadata}))
}

#[tokio::test]
async fn token_secrets_are_populated_and_deleted_with_account() {
    let cluster = Cluster::new(0).await;
    let leader = cluster.lead_with(options_with_api(Vec::new));
    // This Secret is created before its service account.
    cluster.create(secret("early", "robot")).await;
    cluster.add(&kinds::SERVICE_ACCOUNT, "robot", json!({})).await;
    cluster.create(secret("late", "robot")).await;
    cluster.create(secret("waiting", "nobody")).await;
    let data = |cluster: &Cluster, name: &str| {
        cluster.get(&kinds::SECRET, name).map(|secret| secret["data"].clone())
    };
    for name in ["early", "late"] {
        // Base64 of `PEM`, `default` and `robot`.
        let filled = json!({"ca.crt": "UEVN", "namespace": "ZGVmYXVsdA==", "token": "cm9ib3Q="});
        cluster.until("a token", |cluster| data(cluster, name).as_ref() == Some(&filled)).await;
    }
    cluster.remove(&kinds::SERVICE_ACCOUNT, "robot").await;
    for name in ["early", "late"] {
        cluster.until("its end", |cluster| data(cluster, name).is_none()).await;
    }
    assert_eq!(data(&cluster, "waiting"), Some(Value::Null));
    leader.stop().await.unwrap();
}

#[tokio::test]
async fn signing_key_rotation_replaces_tokens() {
    let cluster = Cluster::new(0).await;
    let leader = cluster.lead_with(options_with_api(Vec::new));
    cluster.add(&kinds::SERVICE_ACCOUNT, "robot", json!({})).await;
    let mut old = secret("old", "robot");
    old["data"] = json!({"token": "b2xk"});
    cluster.create(old).await;
    let data = |cluster: &Cluster| cluster.get(&kinds::SECRET, "old").unwrap()["data"].clone();
    cluster.until("the namespace", |cluster| data(cluster)["namespace"].is_string()).await;
    assert_eq!(data(&cluster)["token"], "b2xk");

    let metadata =
        json!({"name": KEY_SECRET, "namespace": KEY_NAMESPACE, "annotations": {KEY_ID: "next"}});
    cluster.create(json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata})).await;
    cluster.until("a new token", |cluster| data(cluster)["token"] == "cm9ib3Q=").await;
    let rewritten = cluster.get(&kinds::SECRET, "old").unwrap();
    assert_eq!(rewritten["metadata"]["annotations"][KEY_ID], "next");
    leader.stop().await.unwrap();
}
