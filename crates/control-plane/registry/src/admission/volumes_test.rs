//! Tests of PVC expansion and of storage warnings, against an in-memory store.

use quorate_objects::storage;
use serde_json::json;

use crate::testing::{fixture, with_warnings};
use crate::{RegistryError, WriteOptions};

/// Binds a 1 GiB volume of `driver`, and asks for 2 GiB. Returns the warnings.
async fn expand(driver: &str, allowed: bool) -> Result<String, RegistryError> {
    let fixture = fixture().await;
    let registry = &fixture.registry;
    let class = json!({
        "apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": "c"},
        "provisioner": driver, "allowVolumeExpansion": allowed,
    });
    let volume = json!({
        "apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": "v"},
        "spec": {"accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"},
            "csi": {"driver": driver, "volumeHandle": "h"}},
    });
    let claim = json!({
        "apiVersion": "v1", "kind": "PersistentVolumeClaim",
        "metadata": {"name": "data", "namespace": "default"},
        "spec": {"accessModes": ["ReadWriteOnce"], "storageClassName": "c", "volumeName": "v",
            "resources": {"requests": {"storage": "1Gi"}}},
    });
    fixture.add(class).await;
    fixture.add(volume).await;
    let (mut claim, warnings) = fixture.add(claim).await;
    assert_eq!(warnings, "");
    claim["status"]["phase"] = json!("Bound");
    let mut claim = registry.update_status(claim, &WriteOptions::default()).await?.value();
    claim["spec"]["resources"]["requests"]["storage"] = json!("2Gi");
    let options = with_warnings();
    registry.update(claim, &options).await?;
    Ok(options.warnings.take().join("\n"))
}

#[tokio::test]
async fn csi_expansion_needs_the_class_to_allow_it() {
    assert_eq!(expand("disk.example.com", true).await.unwrap(), "");
    let error = expand("disk.example.com", false).await.unwrap_err().to_string();
    assert!(error.contains("allowVolumeExpansion"), "{error}");
}

#[tokio::test]
async fn expanding_a_docker_volume_warns() {
    let warnings = expand(storage::PROVISIONER, false).await.unwrap();
    assert!(warnings.contains("only CSI volumes are expanded"), "{warnings}");
}

#[tokio::test]
async fn csi_driver_warns_only_of_unused_fields() {
    let fixture = fixture().await;
    let driver = |name: &str, selinux: bool| {
        json!({"apiVersion": "storage.k8s.io/v1", "kind": "CSIDriver", "metadata": {"name": name},
            "spec": {"seLinuxMount": selinux}})
    };
    assert_eq!(fixture.add(driver("a", false)).await.1, "");
    assert!(fixture.add(driver("b", true)).await.1.contains("seLinuxMount"));
}
