//! Lookup interface for the objects that a pod refers to: ConfigMaps, Secrets, PVCs,
//! PersistentVolumes and Services.

use std::sync::Arc;

use k8s_openapi::api::core::v1::{
    ConfigMap, PersistentVolume, PersistentVolumeClaim, Secret, Service,
};

/// Resolves a pod's references to other objects.
pub trait Lookup {
    fn config_map(&self, namespace: &str, name: &str) -> Option<Arc<ConfigMap>>;
    fn secret(&self, namespace: &str, name: &str) -> Option<Arc<Secret>>;
    fn claim(&self, namespace: &str, name: &str) -> Option<Arc<PersistentVolumeClaim>>;
    fn volume(&self, name: &str) -> Option<Arc<PersistentVolume>>;
    fn services(&self, namespace: &str) -> Vec<Service>;
}
