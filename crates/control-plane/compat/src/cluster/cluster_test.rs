use k8s_openapi::api::core::v1::ConfigMap;
use quorate_controllers::fake::Cluster;
use quorate_objects::acme::{Account, NAMESPACE, SETTINGS, Spec};
use quorate_objects::own::cluster_config::{ClusterConfig, NAME};
use serde_json::{Value, json};

use super::*;

/// Migrates and reconciles twice, each time as a new leader.
async fn reconciled(cluster: &Cluster) -> Arc<ClusterConfig> {
    for _ in 0..2 {
        cluster.settle().await;
        migrate(&cluster.context()).await.unwrap();
        let adapter = adapters(&cluster.context()).remove(0);
        adapter.reconcile(&adapter.all_keys()[0]).await.unwrap();
    }
    cluster.settle().await;
    cluster.context().get("", NAME).unwrap()
}

async fn set_spec(cluster: &Cluster, spec: Value) -> Arc<ClusterConfig> {
    let mut config = json!(*reconciled(cluster).await);
    config["spec"] = spec;
    let client = WriteOptions { user: Some(Arc::default()), ..WriteOptions::default() };
    cluster.registry.update(config, &client).await.unwrap();
    reconciled(cluster).await
}

/// Replaces the ConfigMap; null deletes it.
async fn set_map(cluster: &Cluster, data: Value) -> Arc<ClusterConfig> {
    let options = DeleteOptions::default();
    let _ = cluster.registry.delete(&kinds::CONFIG_MAP, NAMESPACE, SETTINGS, &options).await;
    if !data.is_null() {
        let metadata = json!({"namespace": NAMESPACE, "name": SETTINGS});
        cluster.create(json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": data})).await;
    }
    reconciled(cluster).await
}

#[tokio::test]
async fn acme_keeps_its_account_and_follows_either_side() {
    let cluster = Cluster::new(0).await;
    let map = || cluster.context().get::<ConfigMap>(NAMESPACE, SETTINGS);
    let old = Spec { directory: "https://a.test".into(), terms_accepted: true, ..Spec::default() };
    let account = Account { generation: old.settings().generation, ..Account::default() };
    let text = json!(account).to_string();
    let data = json!({"directory": old.directory, "termsAccepted": "true", "account": text});
    let migrated = set_map(&cluster, data).await;
    assert_eq!((&migrated.spec.acme, migrated.status.acme.account()), (&Some(old), account));

    let spec = json!({"acme": {"directory": "https://b.test", "termsAccepted": true}});
    assert_eq!(set_spec(&cluster, spec.clone()).await.spec.acme, Spec::of(&map().unwrap()).ok());
    let data = json!({"directory": "https://c.test", "termsAccepted": "true"});
    let edited = set_map(&cluster, data).await;
    assert_eq!(edited.spec.acme.as_ref().unwrap().directory, "https://c.test");
    let invalid = set_map(&cluster, json!({})).await;
    assert!(invalid.spec == edited.spec && invalid.status.acme.error.is_some());
    assert_eq!(set_map(&cluster, Value::Null).await.spec.acme, None);
    set_spec(&cluster, spec).await;
    assert!(map().is_some());
    set_spec(&cluster, json!({})).await;
    assert!(map().is_none());
}

#[tokio::test]
async fn old_slices_are_relabelled_in_place() {
    let (cluster, leader) = Cluster::running(0).await;
    for (name, selector) in [("db", json!({})), ("web", json!({"app": "web"}))] {
        let spec = json!({"selector": selector, "ports": [{"port": 80}]});
        cluster.add(&kinds::SERVICE, name, json!({"spec": spec})).await;
    }
    let subset = json!({"addresses": [{"ip": "10.1.2.3"}], "ports": [{"port": 80}]});
    cluster.add(&kinds::ENDPOINTS, "db", json!({"subsets": [subset]})).await;
    let slices = || cluster.list(&kinds::ENDPOINT_SLICE);
    cluster.until("both have a slice", |_| slices().len() == 2).await;
    leader.stop().await.unwrap();
    let outline = || -> Vec<Value> {
        let parts =
            |it: &Value| json!([it["metadata"]["uid"], it["metadata"]["labels"], it["endpoints"]]);
        slices().iter().map(parts).collect()
    };
    let before = outline();
    for slice in slices() {
        let age = |it: &mut Value| it["metadata"]["labels"][MANAGED_BY] = OLD_SLICE_MANAGER.into();
        cluster
            .change(&kinds::ENDPOINT_SLICE, slice["metadata"]["name"].as_str().unwrap(), age)
            .await;
    }
    cluster.settle().await;
    migrate(&cluster.context()).await.unwrap();
    let leader = cluster.lead();
    cluster.until("they have Kubernetes' values", |_| outline() == before).await;
    leader.stop().await.unwrap();
}

#[tokio::test]
async fn the_leases_of_faults_go_and_those_of_stops_stay() {
    let cluster = Cluster::new(0).await;
    for name in ["quorate-fault.machine", "quorate-fault-stop"] {
        let metadata = json!({"namespace": "kube-system", "name": name});
        cluster.create(json!({"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": metadata})).await;
    }
    migrate(&cluster.context()).await.unwrap();
    let left = cluster.context().keys(&kinds::LEASE);
    assert_eq!(Vec::from_iter(left.iter().map(|key| &key.name)), ["quorate-fault-stop"]);
}
