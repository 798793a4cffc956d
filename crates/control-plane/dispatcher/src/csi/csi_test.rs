use std::time::Duration;

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use quorate_objects::{Kind, kinds};
use quorate_registry::{Consistency, RegistryOptions, WriteOptions};
use quorate_store::MemoryStore;
use serde_json::{Value, json};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::*;

const TERM: Term = 7;
const TIMEOUT: Duration = Duration::from_secs(20);

struct Cluster {
    registry: Registry,
    _stop: DropGuard,
}

impl Cluster {
    async fn new() -> Self {
        let (cancel, store) = (CancellationToken::new(), MemoryStore::new());
        store.set_term(TERM);
        let registry = Registry::start(store, RegistryOptions::default(), cancel.clone());
        registry.wait_synced(TIMEOUT).await.unwrap();
        let cluster = Self { registry, _stop: cancel.drop_guard() };
        cluster.create("Node", json!({"metadata": {"name": "n1", "labels": {"zone": "a"}}})).await;
        cluster
    }

    async fn create(&self, kind: &str, mut value: Value) -> String {
        (value["apiVersion"], value["kind"]) = (json!("v1"), json!(kind));
        let object = Box::pin(self.registry.create(value, &WriteOptions::default())).await.unwrap();
        self.registry.cache().wait(object.revision, TIMEOUT).await.unwrap();
        object.uid().to_owned()
    }

    async fn get(&self, kind: &'static Kind, namespace: &str, name: &str) -> Value {
        let read = self.registry.get(kind, namespace, name, Consistency::Linearizable).await;
        let Ok(object) = read else { return Value::Null };
        self.registry.cache().wait(object.revision, TIMEOUT).await.unwrap();
        serde_json::from_slice(&object.json).unwrap()
    }

    /// Reports drivers with these names and node IDs, and returns those of the CSINode.
    async fn report(&self, drivers: &[(&str, &str)], complete: bool) -> Value {
        let topology = [("zone", "b"), ("rack", "r"), ("node-restriction.kubernetes.io/x", "y")];
        let drivers = drivers.iter().map(|(name, id)| v1::CsiNodeDriver {
            name: (*name).to_owned(),
            node_id: (*id).to_owned(),
            max_volumes: 0,
            topology: topology.map(|(key, value)| (key.to_owned(), value.to_owned())).into(),
        });
        let report = v1::CsiReport { drivers: drivers.collect(), complete, expansions: Vec::new() };
        assert!(write_report(&self.registry, "n1", &report, TERM).await);
        let stored = self.get(&kinds::CSI_NODE, "", "n1").await;
        let entries = stored["spec"]["drivers"].as_array().into_iter().flatten();
        entries.map(|entry| json!([entry["name"], entry["nodeID"]])).collect()
    }

    /// Creates the PVC ns/data of 1Gi, whose PV has grown to 2Gi, and its pod on n1.
    async fn growing_claim(&self) {
        self.create("Namespace", json!({"metadata": {"name": "ns"}})).await;
        let metadata = json!({"namespace": "ns", "name": "data"});
        let spec = json!({"accessModes": ["ReadWriteOnce"], "volumeName": "pv",
            "resources": {"requests": {"storage": "2Gi"}}});
        let claim = json!({"metadata": metadata, "spec": spec});
        let uid = self.create("PersistentVolumeClaim", claim).await;
        let status = json!({"capacity": {"storage": "1Gi"},
            "conditions": [{"type": "FileSystemResizePending", "status": "True"}]});
        let set = |claim: &mut PersistentVolumeClaim| {
            claim.status = serde_json::from_value(status.clone()).unwrap();
            true
        };
        let (kind, options) = (&kinds::PERSISTENT_VOLUME_CLAIM, WriteOptions::default());
        Box::pin(self.registry.modify_status(kind, "ns", "data", &options, set)).await.unwrap();
        let csi = json!({"driver": "d.io", "volumeHandle": "h",
            "nodeStageSecretRef": {"namespace": "system", "name": "for-node"},
            "controllerPublishSecretRef": {"namespace": "system", "name": "for-controller"}});
        let spec = json!({"accessModes": ["ReadWriteOnce"], "capacity": {"storage": "2Gi"},
            "claimRef": {"namespace": "ns", "name": "data", "uid": uid}, "csi": csi});
        self.create("PersistentVolume", json!({"metadata": {"name": "pv"}, "spec": spec})).await;
        let spec = json!({"nodeName": "n1", "containers": [{"name": "c", "image": "i"}],
            "volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}]});
        self.create("Pod", json!({"metadata": metadata, "spec": spec})).await;
    }

    async fn expand(&self, node: &str, bytes: i64, error: &str) -> Value {
        let expansion = v1::VolumeExpansion { volume: "pv".into(), bytes, error: error.into() };
        let report = v1::CsiReport { expansions: vec![expansion], ..v1::CsiReport::default() };
        assert!(write_report(&self.registry, node, &report, TERM).await);
        self.get(&kinds::PERSISTENT_VOLUME_CLAIM, "ns", "data").await["status"].take()
    }
}

#[tokio::test]
async fn csi_node_follows_reports() {
    let cluster = Cluster::new().await;
    cluster.report(&[], true).await;
    assert!(cluster.get(&kinds::CSI_NODE, "", "n1").await.is_null());

    assert_eq!(cluster.report(&[("a.io", "1")], true).await, json!([["a.io", "1"]]));
    let metadata = cluster.get(&kinds::NODE, "", "n1").await["metadata"].take();
    assert_eq!(metadata["labels"], json!({"zone": "a", "rack": "r"}));
    assert_eq!(metadata["annotations"]["csi.volume.kubernetes.io/nodeid"], r#"{"a.io":"1"}"#);

    assert_eq!(cluster.report(&[], false).await, json!([["a.io", "1"]]));
    assert_eq!(cluster.report(&[("a.io", "2")], false).await, json!([["a.io", "2"]]));
    assert_eq!(cluster.report(&[], true).await, json!([]));
}

#[tokio::test]
async fn only_the_pods_node_completes_an_expansion() {
    let cluster = Cluster::new().await;
    Box::pin(cluster.growing_claim()).await;
    assert_eq!(cluster.expand("n2", 2 << 30, "").await["capacity"]["storage"], "1Gi");
    assert_eq!(cluster.expand("n1", 3 << 30, "").await["capacity"]["storage"], "1Gi");
    assert_eq!(cluster.expand("n1", 2 << 30, "busy").await["conditions"][1]["message"], "busy");
    let status = cluster.expand("n1", 2 << 30, "").await;
    assert_eq!(status["capacity"]["storage"], "2Gi");
    assert_eq!(status["conditions"], Value::Null);
}

#[tokio::test]
async fn node_gets_only_node_secrets_of_bound_volumes() {
    let cluster = Cluster::new().await;
    Box::pin(cluster.growing_claim()).await;
    let stored = cluster.get(&kinds::PERSISTENT_VOLUME_CLAIM, "ns", "data").await;
    let mut claim: PersistentVolumeClaim = serde_json::from_value(stored).unwrap();
    let secrets = |claim: &PersistentVolumeClaim| -> Vec<String> {
        let keys = cluster.registry.cache().read(|view| references::of_claim(view, claim, "n1"));
        keys.into_iter().filter(|key| *key.kind == kinds::SECRET).map(|key| key.name).collect()
    };
    assert_eq!(secrets(&claim), ["for-node"]);
    claim.metadata.uid = Some("another".into());
    assert!(secrets(&claim).is_empty());
}

#[tokio::test]
async fn disk_without_attachment_has_one_node() {
    let (cluster, locks) = (Cluster::new().await, disks::DiskLocks::default());
    let (registry, options) = (&cluster.registry, WriteOptions::default());
    Box::pin(cluster.growing_claim()).await;
    cluster.create("Node", json!({"metadata": {"name": "n2"}})).await;
    let driver = json!({"apiVersion": "storage.k8s.io/v1", "kind": "CSIDriver",
        "metadata": {"name": "d.io"}, "spec": {"attachRequired": false}});
    Box::pin(registry.create(driver, &options)).await.unwrap();
    let gets = async |node: &str, wants: bool| {
        let entries = wants.then_some(["kubernetes.io/csi/d.io^h"]);
        let status = json!({"conditions": [], "volumesInUse": entries});
        let status = serde_json::from_value(status).unwrap();
        let done = Box::pin(locks.write_status(registry, node, status, TERM)).await.unwrap();
        let has =
            cluster.get(&kinds::NODE, "", node).await["status"]["volumesInUse"][0].is_string();
        assert_eq!(done, has == wants);
        has
    };
    let (first, second) = tokio::join!(gets("n1", true), gets("n2", true));
    assert_ne!(first, second);
    gets("n1", false).await;
    assert!(gets("n2", true).await && !gets("n1", true).await);

    let mut off = cluster.get(&kinds::NODE, "", "n2").await;
    off["spec"]["taints"] =
        json!([{"key": quorate_objects::node::OUT_OF_SERVICE, "effect": "NoExecute"}]);
    Box::pin(registry.update(off, &options)).await.unwrap();
    assert!(gets("n1", true).await && !gets("n2", true).await);
}
