//! Test fixture: a cluster in memory, and builders of stored objects.

use futures::StreamExt as _;
use quorate_store::{
    Consistency, KeyRange, MemoryStore, RangeRequest, STAGING_PREFIX, Store as _, TxnRequest,
};
use serde_json::{Value, json};

use super::*;

pub(super) struct Cluster {
    pub store: Arc<MemoryStore>,
    pub keys: Keys,
}

impl Cluster {
    pub async fn new() -> Self {
        let cluster = Self { store: MemoryStore::new(), keys: Keys::default() };
        cluster.put("namespaces/a", object("a")).await;
        cluster.put("nodes/n1", object("n1")).await;
        cluster
    }

    pub async fn write(&self, key: impl Into<Bytes>, value: impl Into<Bytes>) {
        self.store.txn(TxnRequest::put(key, value)).await.unwrap();
    }

    pub async fn read(&self, key: impl Into<Bytes>) -> Option<Bytes> {
        let found = self.store.range(RangeRequest::key(key), Consistency::Linearizable).await;
        found.unwrap().kvs.pop().map(|kv| kv.value)
    }

    pub async fn put(&self, path: &str, object: Value) {
        self.write(format!("/registry/{path}"), object.to_string()).await;
    }

    pub async fn put_all(
        &self,
        paths: impl IntoIterator<Item = &str>,
        object: impl Fn(&str) -> Value,
    ) {
        for path in paths {
            self.put(path, object(path)).await;
        }
    }

    pub async fn delete_all(&self, paths: impl IntoIterator<Item = &str>) {
        for path in paths {
            self.delete(path).await;
        }
    }

    pub async fn get(&self, path: &str) -> Value {
        merge::parse(&self.read(format!("/registry/{path}")).await.unwrap_or_default())
    }

    pub async fn delete(&self, path: &str) {
        self.remove(format!("/registry/{path}").into()).await;
    }

    pub async fn remove(&self, key: Bytes) {
        self.store.txn(TxnRequest::delete(KeyRange::single(key))).await.unwrap();
    }

    pub fn save(&self) -> Vec<Bytes> {
        let mut chunks = Vec::new();
        let collect = |chunk| {
            chunks.push(chunk);
            true
        };
        self.store.machine().image(|_| {}, collect).unwrap();
        chunks
    }

    pub async fn restore(&self, file: &[Bytes]) -> Result<RestoreResponse> {
        self.restore_only(file, Selection::Cluster).await
    }

    pub async fn restore_only(
        &self,
        file: &[Bytes],
        selection: Selection,
    ) -> Result<RestoreResponse> {
        Box::pin(self.prepare(file, selection).await?.commit()).await
    }

    pub async fn prepare(&self, file: &[Bytes], selection: Selection) -> Result<Restore> {
        let upload = futures::stream::iter(Vec::from(file)).map(Ok).boxed();
        let snapshot = Arc::new(snapshot::receive(upload, &self.keys).await?);
        let store: SharedStore = self.store.clone();
        Ok(Restore { store, keys: self.keys.clone(), term: self.term(), snapshot, selection })
    }

    pub fn term(&self) -> Term {
        self.store.leadership().borrow().term
    }

    pub async fn staged(&self) -> u64 {
        let all = RangeRequest::new(KeyRange::prefix(STAGING_PREFIX));
        self.store.range(all, Consistency::Linearizable).await.unwrap().count
    }
}

pub(super) fn object(uid: &str) -> Value {
    json!({"metadata": {"uid": uid}})
}

pub(super) fn pod(uid: &str, controlled: bool) -> Value {
    json!({
        "metadata": {"uid": uid, "ownerReferences": [{"controller": controlled}]},
        "spec": {"nodeName": "n1", "containers": [{"image": "web:1"}]},
        "status": {"phase": "Running", "podIP": "10.0.0.2"},
    })
}

pub(super) fn with_spec(uid: &str, spec: Value) -> Value {
    json!({"metadata": {"uid": uid, "generation": 1}, "spec": spec})
}

/// `object` with the controller that has the UID `owner`.
pub(super) fn owned(mut object: Value, owner: &str) -> Value {
    object["metadata"]["ownerReferences"] = json!([{"uid": owner, "controller": true}]);
    object
}

/// Stores the PVC `NAMESPACE/NAME`, bound to a PV with the reclaim policy Delete.
pub(super) async fn put_claim(cluster: &Cluster, path: &str, uid: &str, volume: &str) {
    let (namespace, name) = path.split_once('/').unwrap();
    let claim = json!({"namespace": namespace, "name": name, "uid": uid});
    let spec = json!({"persistentVolumeReclaimPolicy": "Delete", "claimRef": claim});
    let stored = with_spec(&format!("pv-{volume}"), spec);
    cluster.put(&format!("persistentvolumes/{volume}"), stored).await;
    let stored = with_spec(uid, json!({"volumeName": volume}));
    cluster.put(&format!("persistentvolumeclaims/{path}"), stored).await;
}

pub(super) fn objects(paths: &[&str]) -> Selection {
    Selection::Objects(paths.iter().map(|path| format!("/registry/{path}").into()).collect())
}

pub(super) fn changed(response: &RestoreResponse) -> Vec<&str> {
    response.resources.iter().map(|one| one.resource.as_str()).collect()
}

#[track_caller]
pub(super) fn assert_warns(response: &RestoreResponse, text: &str, name: &str) {
    let found = response.warnings.iter().any(|line| line.contains(text) && line.contains(name));
    assert!(found, "{:?}", response.warnings);
}
