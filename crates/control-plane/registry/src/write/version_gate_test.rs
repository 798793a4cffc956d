use quorate_store::{MemoryStore, SERVING_VERSION};
use serde_json::json;

use crate::RegistryOptions;
use crate::testing::{Fixture, fixture};

async fn before_finalizing() -> Fixture {
    let store = MemoryStore::at_version(SERVING_VERSION);
    let fixture = Fixture::on(store, RegistryOptions::default()).await;
    fixture.registry.ensure_system_objects(Some(1)).await.unwrap();
    fixture
}

#[tokio::test]
async fn reboot_needs_version_5() {
    let reboot = json!({"apiVersion": "quorate.dev/v1", "kind": "Operation",
        "metadata": {"name": "kernel", "namespace": "kube-system"},
        "spec": {"type": "Reboot", "machines": ["m1"]}});
    let refusal = before_finalizing().await.create(reboot.clone()).await.unwrap_err().to_string();
    assert!(refusal.contains("spec.type Reboot needs cluster version 5"), "{refusal}");
    assert!(refusal.contains("quorate upgrade finalize"), "{refusal}");
    fixture().await.create(reboot).await.unwrap();
}

#[tokio::test]
async fn new_settings_need_version_5() {
    let f = before_finalizing().await;
    let config = |spec| {
        json!({"apiVersion": "quorate.dev/v1", "kind": "ClusterConfig",
        "metadata": {"name": "cluster"}, "spec": spec})
    };
    f.create(config(json!({"encryptPodNetwork": true}))).await.unwrap();
    let newer = config(json!({"keepSecretsOnNodes": true}));
    let refusal = f.update(newer.clone()).await.unwrap_err().to_string();
    assert!(refusal.contains("spec.keepSecretsOnNodes needs cluster version 5"), "{refusal}");
    fixture().await.create(newer).await.unwrap();
}
