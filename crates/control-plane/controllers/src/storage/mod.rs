//! Storage controllers: bind PVCs to existing PVs or provision node-local Docker volumes for them,
//! and apply the reclaim policy when a PVC is deleted.
//! For CSI volumes they only keep the objects that a driver's sidecars act on.
//!
//! A PV is created before its PVC refers to it, under a name derived from the PVC's UID, so a
//! leader failure in between cannot cause a duplicate. The node's agent creates the Docker volume
//! when a container first mounts it. Only that agent deletes it, and only when the PV is
//! terminating and its policy asks for that ([`quorate_objects::storage`]).

mod attachment_plan;
mod attachments;
mod claims;
mod ephemeral;
mod identity;
mod swap;
mod volumes;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

pub use attachments::Attachments;
pub use claims::PvcBinder;
pub use ephemeral::EphemeralClaims;
pub use swap::{replaced_by, retained, swap_all, swap_back};
pub use volumes::Volumes;

/// Removes a finalizer. Returns whether it was present.
pub(crate) fn release(meta: &mut ObjectMeta, finalizer: &str) -> bool {
    let Some(list) = &mut meta.finalizers else { return false };
    let before = list.len();
    list.retain(|one| one != finalizer);
    list.len() != before
}

#[cfg(test)]
#[path = "storage_test.rs"]
mod tests;
