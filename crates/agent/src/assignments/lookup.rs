//! Lookup interface for the objects that a pod refers to: ConfigMaps, Secrets, PVCs,
//! PersistentVolumes and Services.

use std::sync::Arc;

use k8s_openapi::api::core::v1::{
    ConfigMap, PersistentVolume, PersistentVolumeClaim, Secret, Service,
};

/// What references lead to.
pub trait Lookup {
    /// A ConfigMap of the pod's namespace.
    fn config_map(&self, namespace: &str, name: &str) -> Option<Arc<ConfigMap>>;
    /// A Secret of the pod's namespace.
    fn secret(&self, namespace: &str, name: &str) -> Option<Arc<Secret>>;
    /// A PersistentVolumeClaim of the pod's namespace.
    fn claim(&self, namespace: &str, name: &str) -> Option<Arc<PersistentVolumeClaim>>;
    /// The PersistentVolume that a claim is bound to.
    fn volume(&self, name: &str) -> Option<Arc<PersistentVolume>>;
    /// All services of a namespace.
    fn services(&self, namespace: &str) -> Vec<Service>;
}
