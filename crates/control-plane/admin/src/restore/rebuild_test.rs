use quorate_objects::volume_access::hold_of;
use quorate_registry::RegistryOptions;
use quorate_store::MemoryStore;
use serde_json::{Value, json};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::*;

async fn cluster() -> (SharedStore, Registry, DropGuard) {
    let cancel = CancellationToken::new();
    let store: SharedStore = MemoryStore::new();
    let registry = Registry::start(store.clone(), RegistryOptions::default(), cancel.clone());
    registry.wait_synced(Duration::from_secs(20)).await.unwrap();
    Box::pin(registry.ensure_system_objects(None)).await.unwrap();
    (store, registry, cancel.drop_guard())
}

async fn add(registry: &Registry, object: Value) {
    Box::pin(registry.create(object, &WriteOptions::default())).await.unwrap();
}

async fn add_claim(registry: &Registry, name: &str, schedule: &str) {
    let annotations = json!({volume_backup::SCHEDULE: schedule});
    let claim = json!({
        "apiVersion": "v1", "kind": "PersistentVolumeClaim",
        "metadata": {"name": name, "namespace": "default", "annotations": annotations},
        "spec": {
            "accessModes": ["ReadWriteOnce"], "volumeName": name,
            "resources": {"requests": {"storage": "1Gi"}},
        },
    });
    add(registry, claim).await;
}

async fn is_held(registry: &Registry, name: &str) -> bool {
    let kind = &kinds::PERSISTENT_VOLUME_CLAIM;
    let object = registry.get(kind, "default", name, Consistency::Linearizable).await.unwrap();
    hold_of(&object.typed::<PersistentVolumeClaim>().unwrap()).is_some()
}

#[tokio::test]
async fn restores_are_requested_once_and_only_on_request() {
    let ((store, registry, _guard), dir) = (cluster().await, tempfile::tempdir().unwrap());
    add_claim(&registry, "db", "@daily").await;
    add_claim(&registry, "cache", volume_backup::OFF).await;
    add_claim(&registry, "manual", volume_backup::OFF).await;
    let (metadata, status) =
        (json!({"name": "manual", "namespace": "default"}), json!({"destination": "1"}));
    add(&registry, json!({"apiVersion": "quorate.dev/v1", "kind": "VolumeBackup", "metadata": metadata, "status": status})).await;
    finish_rebuild(dir.path(), &store, &registry, |_| false).await;
    assert!(!is_held(&registry, "db").await);

    fs::write(dir.path().join(RESTORE_VOLUMES_MARKER), "").unwrap();
    finish_rebuild(dir.path(), &store, &registry, |_| false).await;
    assert!(is_held(&registry, "db").await && !is_held(&registry, "cache").await);
    assert!(is_held(&registry, "manual").await);

    add_claim(&registry, "later", "@daily").await;
    finish_rebuild(dir.path(), &store, &registry, |_| false).await;
    assert!(!is_held(&registry, "later").await);
}

#[tokio::test]
async fn a_rehearsal_makes_the_destination_read_only() {
    let ((store, registry, _guard), dir) = (cluster().await, tempfile::tempdir().unwrap());
    let marker = dir.path().join(REHEARSAL_MARKER);
    fs::write(&marker, "").unwrap();
    finish_rebuild(dir.path(), &store, &registry, |_| false).await;
    assert!(!marker.exists(), "a cluster without a destination must start");

    let (namespace, name) = volume_backup::SECRET;
    let secret = json!({
        "apiVersion": "v1", "kind": "Secret", "metadata": {"name": name, "namespace": namespace},
        "stringData": {"url": "/backups", "password": "0123456789abcdef"},
    });
    add(&registry, secret).await;
    fs::write(&marker, "").unwrap();
    finish_rebuild(dir.path(), &store, &registry, |_| false).await;
    let stored = registry.get(&kinds::SECRET, namespace, name, Consistency::Linearizable).await;
    let secret = stored.unwrap().typed::<Secret>().unwrap();
    assert!(volume_backup::Destination::of(&secret).unwrap().read_only);
}

#[tokio::test]
async fn only_a_rehearsal_loses_its_receivers() {
    let ((store, registry, _guard), dir) = (cluster().await, tempfile::tempdir().unwrap());
    let (namespace, name) = receivers::SECRET;
    let metadata = json!({"name": name, "namespace": namespace});
    add(&registry, json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata})).await;
    for (marker, is_kept) in [(RESTORE_VOLUMES_MARKER, true), (REHEARSAL_MARKER, false)] {
        fs::write(dir.path().join(marker), "").unwrap();
        finish_rebuild(dir.path(), &store, &registry, |_| false).await;
        assert_eq!(registry.cache().get(&kinds::SECRET, namespace, name).is_some(), is_kept);
    }
}
