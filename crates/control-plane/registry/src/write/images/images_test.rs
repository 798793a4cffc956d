use std::time::Duration;

use quorate_objects::pushed_image::Digest;
use quorate_store::MemoryStore;

use super::*;
use crate::options::WriteOptions;

async fn load(registry: &Registry) -> StoredCatalog {
    registry.sync_cache(Consistency::Linearizable).await.unwrap();
    StoredCatalog::load(registry.cache(), "default").unwrap()
}

/// Stores this many pushes of `web:1` in the ConfigMap alone, and then writes their Images.
async fn migrated(pushes: u8) -> (Registry, Catalog) {
    let registry = Registry::start(MemoryStore::new(), Default::default(), Default::default());
    registry.wait_synced(Duration::from_secs(20)).await.unwrap();
    registry.ensure_system_objects(None).await.unwrap();
    let mut catalog = load(&registry).await.empty();
    for number in (0..pushes).rev() {
        let image = json!({
            "digest": Digest::from_hash(&[number; 32]), "name": "web:1", "tags": [], "bytes": 1,
            "architecture": "amd64", "pushed": 0, "nodes": ["n1"],
        });
        catalog.insert(serde_json::from_value(image).unwrap());
    }
    registry.create(catalog.to_config_map(), &WriteOptions::default()).await.unwrap();
    let old = load(&registry).await;
    assert_eq!((old.images.len(), old.read().unwrap()), (0, Some(catalog.clone())));
    for is_first in [true, false] {
        assert_eq!(old.write(&registry, &catalog, Origin::AnyMaster).await.unwrap(), is_first);
    }
    let partial = load(&registry).await;
    assert_eq!(partial.read().unwrap().unwrap(), catalog);
    assert!(partial.write(&registry, &catalog, Origin::AnyMaster).await.unwrap());
    assert_eq!(load(&registry).await.images.len(), usize::from(pushes));
    (registry, catalog)
}

#[tokio::test]
async fn images_overrule_the_config_map() {
    let (registry, catalog) = migrated(200).await;
    let emptied = load(&registry).await.empty().to_config_map();
    registry.update(emptied, &WriteOptions::default()).await.unwrap();
    let stored = load(&registry).await;
    assert_eq!(stored.read().unwrap().unwrap(), catalog);
    stored.write(&registry, &catalog, Origin::AnyMaster).await.unwrap();
    assert_eq!(load(&registry).await.published().unwrap(), Some(catalog));
}

#[tokio::test]
async fn deleting_a_used_image_needs_force() {
    let (registry, catalog) = migrated(1).await;
    let pod = json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"namespace": "default", "name": "web"},
        "spec": {"containers": [{"name": "web", "image": "web:1"}]},
    });
    registry.create(pod, &WriteOptions::default()).await.unwrap();
    let delete = async |grace_seconds| {
        let options =
            DeleteOptions { user: Some(Arc::default()), grace_seconds, ..Default::default() };
        registry.delete(&image::KIND, "default", catalog.images[0].digest.hex(), &options).await
    };
    assert!(delete(None).await.unwrap_err().to_string().contains("used by pod \"web\""));
    delete(Some(0)).await.unwrap();
    assert!(load(&registry).await.read().unwrap().unwrap().images.is_empty());
}

#[tokio::test]
async fn an_image_without_status_is_refused_or_damaged() {
    let (registry, _) = migrated(1).await;
    let mut image = json!(Image::default());
    image["metadata"] = json!({"namespace": "default", "name": "a"});
    let client = WriteOptions { user: Some(Arc::default()), ..Default::default() };
    let refusal = registry.create(image.clone(), &client).await.unwrap_err();
    assert!(refusal.to_string().contains("quorate image push"));
    registry.create(image, &WriteOptions::default()).await.unwrap();
    assert!(load(&registry).await.read().unwrap_err().to_string().contains("Image default/a"));
}
