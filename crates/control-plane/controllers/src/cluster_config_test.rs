#![allow(clippy::unwrap_used)]

use quorate_objects::acme::{SETTINGS, Spec as Acme};
use quorate_registry::{DeleteOptions, WriteOptions};
use serde_json::{Value, json};

use super::*;
use crate::fake::Cluster;

fn context(cluster: &Cluster) -> Arc<Context> {
    Arc::new(Context::new(cluster.registry.clone(), cluster.term(), "test"))
}

/// Reconciles twice, each time as a new leader.
async fn reconciled(cluster: &Cluster) -> Arc<ClusterConfig> {
    for _ in 0..2 {
        cluster.settle().await;
        let controller = ClusterConfigs::new(context(cluster));
        controller.reconcile(&controller.all_keys()[0]).await.unwrap();
    }
    cluster.settle().await;
    context(cluster).get("", NAME).unwrap()
}

async fn set_spec(cluster: &Cluster, spec: Value) -> Arc<ClusterConfig> {
    let mut config = json!(*reconciled(cluster).await);
    config["spec"] = spec;
    let client = WriteOptions { user: Some(Arc::default()), ..WriteOptions::default() };
    cluster.registry.update(config, &client).await.unwrap();
    reconciled(cluster).await
}

/// Replaces a ConfigMap; null deletes it.
async fn set_map(cluster: &Cluster, name: &str, data: Value) -> Arc<ClusterConfig> {
    let options = DeleteOptions::default();
    let _ = cluster.registry.delete(&kinds::CONFIG_MAP, SETTINGS_NAMESPACE, name, &options).await;
    if !data.is_null() {
        let metadata = meta(SETTINGS_NAMESPACE, name);
        let map =
            json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": data});
        cluster.create(map).await;
    }
    reconciled(cluster).await
}

#[tokio::test]
async fn encryption_is_never_turned_off_unasked() {
    let cluster = Cluster::new(0).await;
    for (value, expected) in [("off", false), ("preparing", false), ("wireguard", true)] {
        let config = set_map(&cluster, SETTINGS_NAME, json!({"encryption": value})).await;
        assert_eq!(config.spec.encrypt_pod_network, Some(expected));
    }
    assert_eq!(set_spec(&cluster, json!({})).await.spec.encrypt_pod_network, Some(true));
    cluster.registry.delete(&cluster_config::KIND, "", NAME, &Default::default()).await.unwrap();
    assert_eq!(reconciled(&cluster).await.spec.encrypt_pod_network, Some(true));
    assert!(context(&cluster).list::<Operation>(None).is_empty());
}

#[tokio::test]
async fn a_failed_operation_reverts_the_spec() {
    let cluster = Cluster::new(0).await;
    let config = set_spec(&cluster, json!({"encryptPodNetwork": true})).await;
    assert_eq!(config.spec.encrypt_pod_network, Some(true));
    let mut operation = Operation::clone(&context(&cluster).list::<Operation>(None)[0]);
    assert!(operation.is(Type::EncryptNetwork));
    operation.status.phase = operation::Phase::Failed;
    operation.status.error = Some("no handshake".into());
    context(&cluster).update_status(&operation).await.unwrap();
    let config = reconciled(&cluster).await;
    assert_eq!(config.spec.encrypt_pod_network, Some(false));
    assert_eq!(config.status.pod_network.error, operation.status.error);
    assert_eq!(context(&cluster).list::<Operation>(None).len(), 1);
}

#[tokio::test]
async fn acme_settings_follow_either_side() {
    let cluster = Cluster::new(0).await;
    let map = || context(&cluster).get::<ConfigMap>(SETTINGS_NAMESPACE, SETTINGS);
    let spec = json!({"acme": {"directory": "https://a.test", "termsAccepted": true}});
    assert_eq!(set_spec(&cluster, spec.clone()).await.spec.acme, Acme::of(&map().unwrap()).ok());
    let data = json!({"directory": "https://b.test", "termsAccepted": "true"});
    let edited = set_map(&cluster, SETTINGS, data).await;
    assert_eq!(edited.spec.acme.as_ref().unwrap().directory, "https://b.test");
    let invalid = set_map(&cluster, SETTINGS, json!({})).await;
    assert!(invalid.spec == edited.spec && invalid.status.acme.error.is_some());
    assert_eq!(set_map(&cluster, SETTINGS, Value::Null).await.spec.acme, None);
    set_spec(&cluster, spec).await;
    set_spec(&cluster, json!({})).await;
    assert!(map().is_none());
}
