use quorate_registry::WriteOptions;
use serde_json::{Value, json};

use super::*;
use crate::fake::Cluster;

/// Reconciles twice, each time as a new leader.
async fn reconciled(cluster: &Cluster) -> Arc<ClusterConfig> {
    for _ in 0..2 {
        cluster.resync(&ClusterConfigs::new(cluster.context())).await;
    }
    cluster.context().get("", NAME).unwrap()
}

async fn set_spec(cluster: &Cluster, spec: Value) -> Arc<ClusterConfig> {
    let mut config = json!(*reconciled(cluster).await);
    config["spec"] = spec;
    let client = WriteOptions { user: Some(Arc::default()), ..WriteOptions::default() };
    cluster.registry.update(config, &client).await.unwrap();
    reconciled(cluster).await
}

async fn set_encryption(cluster: &Cluster, value: &str) -> Arc<ClusterConfig> {
    let (namespace, name) = (SETTINGS_NAMESPACE, SETTINGS_NAME);
    let _ = cluster.registry.delete(&kinds::CONFIG_MAP, namespace, name, &Default::default()).await;
    let (metadata, data) = (meta(namespace, name), json!({"encryption": value}));
    let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": data});
    cluster.create(map).await;
    reconciled(cluster).await
}

#[tokio::test]
async fn encryption_is_never_turned_off_unasked() {
    let cluster = Cluster::new(0).await;
    for (value, expected) in [("off", false), ("preparing", false), ("wireguard", true)] {
        let config = set_encryption(&cluster, value).await;
        assert_eq!(config.spec.encrypt_pod_network, Some(expected));
    }
    assert_eq!(set_spec(&cluster, json!({})).await.spec.encrypt_pod_network, Some(true));
    cluster.registry.delete(&cluster_config::KIND, "", NAME, &Default::default()).await.unwrap();
    assert_eq!(reconciled(&cluster).await.spec.encrypt_pod_network, Some(true));
    assert!(cluster.context().list::<Operation>(None).is_empty());
}

#[tokio::test]
async fn a_failed_operation_reverts_the_spec() {
    let cluster = Cluster::new(0).await;
    let config = set_spec(&cluster, json!({"encryptPodNetwork": true})).await;
    assert_eq!(config.spec.encrypt_pod_network, Some(true));
    let mut operation = Operation::clone(&cluster.context().list::<Operation>(None)[0]);
    assert!(operation.is(Type::EncryptNetwork));
    operation.status.phase = operation::Phase::Failed;
    operation.status.error = Some("no handshake".into());
    cluster.context().update_status(&operation).await.unwrap();
    let config = reconciled(&cluster).await;
    assert_eq!(config.spec.encrypt_pod_network, Some(false));
    assert_eq!(config.status.pod_network.error, operation.status.error);
    assert_eq!(cluster.context().list::<Operation>(None).len(), 1);
}

#[tokio::test]
async fn deleting_the_object_keeps_the_settings() {
    let cluster = Cluster::new(0).await;
    let mut spec = json!({"acme": {"directory": "https://a.test", "termsAccepted": true}});
    spec["keepSecretsOnNodes"] = json!(true);
    spec["backup"] = json!({"url": "s3://bucket"});
    let before = set_spec(&cluster, spec).await;
    let controller = ClusterConfigs::new(cluster.context());
    cluster.resync(&controller).await;
    cluster.remove(&cluster_config::KIND, NAME).await;
    cluster.resync(&controller).await;
    assert_eq!(reconciled(&cluster).await.spec, before.spec);
}
