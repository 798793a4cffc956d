//! PersistentVolume controller: maintains each PV's phase, and applies its reclaim policy once its
//! PVC is deleted.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim};
use quorate_objects::storage::{self, CLEANUP_NODE, DATA_FINALIZER, VOLUME_PROTECTION};
use quorate_objects::{csi, kinds, node};
use quorate_registry::{EventType, ObjectEvent};

use super::claims::HOLLOW;
use super::swap::replaced_by;
use super::{identity, release};
use crate::framework::{Context, Controller, ControllerError, Key, Requeue, key_of};

/// How often the node that deletes a shared volume is checked.
const CLEANUP_RECHECK: Duration = Duration::from_secs(10);
/// How often a PV that waits to be unmounted is checked.
const UNMOUNT_RECHECK: Duration = Duration::from_secs(2);

/// The status message of a failed PV that its provisioner could delete.
const KEPT: &str = "its data is kept; to let its provisioner delete it, set status.phase to Released \
                    with `kubectl edit pv --subresource status`";

/// Whether an external provisioner deletes the PV. It does so only in the phase `Released`.
fn has_external_deleter(volume: &PersistentVolume) -> bool {
    let annotations = volume.metadata.annotations.as_ref();
    let provisioner = annotations.and_then(|all| all.get(storage::PROVISIONED_BY));
    let external = provisioner.is_some_and(|name| !name.starts_with("kubernetes.io/"));
    let spec = volume.spec.as_ref();
    spec.and_then(|spec| spec.persistent_volume_reclaim_policy.as_deref()) == Some("Delete")
        && storage::docker_volume(volume).is_none()
        && (external || csi::source(volume).is_some())
}

pub struct Volumes {
    pub context: Arc<Context>,
}

impl Volumes {
    /// The phase that the PV should have: "Available", "Bound" or "Released".
    fn phase(&self, volume: &PersistentVolume) -> &'static str {
        let Some(reference) = storage::claim_ref(volume) else { return "Available" };
        if reference.uid.as_deref().unwrap_or_default().is_empty() {
            return "Available";
        }
        let namespace = reference.namespace.as_deref().unwrap_or_default();
        let name = reference.name.as_deref().unwrap_or_default();
        // The cache shows a PVC before any `claimRef` with its UID, so a missing PVC was deleted.
        let claim = self.context.get::<PersistentVolumeClaim>(namespace, name);
        let claim = claim.filter(|claim| storage::is_bound_to(volume, claim));
        let own = volume.metadata.name.as_deref();
        let has = |claim: Arc<PersistentVolumeClaim>| {
            storage::volume_of(&claim)
                .is_none_or(|named| Some(named) == own || Some(named) == replaced_by(volume))
        };
        if claim.is_some_and(has) { "Bound" } else { "Released" }
    }

    /// A node that may still have the CSI volume mounted.
    fn mounting_node(&self, volume: &PersistentVolume) -> Option<String> {
        let source = csi::source(volume)?;
        let mut nodes = self.context.list::<Node>(None);
        nodes.retain(|one| csi::is_in_use(one, source) && !node::is_out_of_service(one));
        nodes.iter().filter_map(|one| one.metadata.name.clone()).min()
    }

    /// Applies the reclaim policy of a released PV. Returns a message if the policy is unsupported.
    async fn reclaim(&self, volume: &PersistentVolume) -> Result<Option<String>, ControllerError> {
        let spec = volume.spec.clone().unwrap_or_default();
        match spec.persistent_volume_reclaim_policy.as_deref() {
            Some("Delete") if storage::docker_volume(volume).is_some() => {
                self.context.remove(&kinds::PERSISTENT_VOLUME, &volume.metadata).await?;
                Ok(None)
            }
            Some("Delete") if has_external_deleter(volume) => {
                let phase = volume.status.as_ref().and_then(|status| status.phase.as_deref());
                Ok((phase == Some("Failed")).then(|| KEPT.to_owned()))
            }
            Some(policy @ ("Delete" | "Recycle")) => {
                let text = format!("reclaim policy {policy} is not supported for this volume");
                self.context.event(volume, EventType::Warning, "VolumeFailedDelete", &text);
                Ok(Some(text))
            }
            _ => Ok(None),
        }
    }

    async fn set_phase(
        &self,
        volume: &PersistentVolume,
        phase: &str,
        message: Option<String>,
    ) -> Result<(), ControllerError> {
        let mut updated = volume.clone();
        let status = updated.status.get_or_insert_default();
        if status.phase.as_deref() != Some(phase) || status.message != message {
            status.phase = Some(phase.to_owned());
            status.message = message;
            status.last_phase_transition_time = Some(quorate_objects::time::now());
            self.context.update_status(&updated).await?;
        }
        Ok(())
    }

    /// A ready node to delete a shared volume, if `current` cannot.
    fn other_cleanup_node(&self, current: &str) -> Option<String> {
        let able = |node: &Node| {
            let hollow = node.metadata.labels.as_ref().is_some_and(|all| all.contains_key(HOLLOW));
            node::is_ready(node) && !hollow
        };
        if self.context.get::<Node>("", current).is_some_and(|node| able(&node)) {
            return None;
        }
        let nodes = self.context.list::<Node>(None);
        nodes.iter().filter(|node| able(node)).filter_map(|node| node.metadata.name.clone()).min()
    }

    /// Removes the finalizers of a terminating PV that is not bound. If there is data to delete,
    /// the node's agent removes the data finalizer afterwards.
    async fn remove_finalizers(&self, volume: &PersistentVolume) -> Result<(), ControllerError> {
        if self.phase(volume) == "Bound" {
            return Ok(());
        }
        let mut freed = volume.clone();
        let mut changed = release(&mut freed.metadata, VOLUME_PROTECTION);
        match storage::data_to_remove(&freed) {
            Some(data) if storage::driver_of(volume).shared => {
                if let Some(other) = self.other_cleanup_node(data.node) {
                    let annotations = freed.metadata.annotations.get_or_insert_default();
                    annotations.insert(CLEANUP_NODE.to_owned(), other);
                    changed = true;
                }
            }
            Some(data) if self.context.get::<Node>("", data.node).is_some() => {}
            Some(data) => {
                let text = format!("node \"{}\" no longer exists; its data is lost", data.node);
                self.context.event(volume, EventType::Warning, "VolumeDelete", &text);
                changed |= release(&mut freed.metadata, DATA_FINALIZER);
            }
            // The data is retained.
            None => changed |= release(&mut freed.metadata, DATA_FINALIZER),
        }
        if changed {
            self.context.update(&freed).await?;
        }
        Ok(())
    }
}

#[async_trait]
impl Controller for Volumes {
    fn name(&self) -> &'static str {
        "persistentvolume"
    }

    fn keys_for_event(&self, event: &ObjectEvent) -> Vec<Key> {
        let Some(object) = &event.object else { return Vec::new() };
        if *object.kind == kinds::PERSISTENT_VOLUME {
            return vec![key_of(object)];
        }
        if *object.kind == kinds::NODE && event.kind == quorate_registry::EventKind::Deleted {
            return self.all_keys();
        }
        if *object.kind != kinds::PERSISTENT_VOLUME_CLAIM {
            return Vec::new();
        }
        let Ok(claim) = object.typed::<PersistentVolumeClaim>() else { return Vec::new() };
        let key = |name: &str| Key::new(&kinds::PERSISTENT_VOLUME, "", name);
        let Some(name) = storage::volume_of(&claim) else { return Vec::new() };
        let volume = self.context.get::<PersistentVolume>("", name);
        std::iter::once(name).chain(volume.as_deref().and_then(replaced_by)).map(key).collect()
    }

    fn all_keys(&self) -> Vec<Key> {
        self.context.keys(&kinds::PERSISTENT_VOLUME)
    }

    async fn reconcile(&self, key: &Key) -> Result<Requeue, ControllerError> {
        let Some(volume) = self.context.find::<PersistentVolume>(key) else {
            return Ok(Requeue::Done);
        };
        let phase = self.phase(&volume);
        // That write triggers another reconcile.
        if Box::pin(identity::reconcile(&self.context, &volume, phase == "Released")).await? {
            return Ok(Requeue::Done);
        }
        let known = volume.status.as_ref().and_then(|status| status.phase.as_deref());
        // A terminating PV needs its phase too: it may have been deleted before its PVC.
        // One that release 0.2 marked as failed has kept its data, which an upgrade must not delete.
        let is_kept = known == Some("Failed") && phase == "Released";
        if has_external_deleter(&volume) && known != Some(phase) && !is_kept {
            // Its PVC can go once its pods have ended, which is before they are unmounted.
            if phase == "Released"
                && let Some(node) = self.mounting_node(&volume)
            {
                let text = format!("waiting for node {node} to unmount it before it is deleted");
                self.set_phase(&volume, known.unwrap_or("Bound"), Some(text)).await?;
                return Ok(Requeue::After(UNMOUNT_RECHECK));
            }
            self.set_phase(&volume, phase, None).await?;
            return Ok(Requeue::Done);
        }
        if volume.metadata.deletion_timestamp.is_some() {
            self.remove_finalizers(&volume).await?;
            // The node that deletes a shared volume may fail before it has finished.
            let shared = storage::driver_of(&volume).shared;
            return Ok(if shared { Requeue::After(CLEANUP_RECHECK) } else { Requeue::Done });
        }
        // Write the Released phase first. That write triggers another reconcile, which applies the
        // policy.
        if phase == "Released" && matches!(known, Some("Released" | "Failed")) {
            if let Some(why) = self.reclaim(&volume).await? {
                self.set_phase(&volume, "Failed", Some(why)).await?;
            }
        } else {
            self.set_phase(&volume, phase, None).await?;
        }
        Ok(Requeue::Done)
    }
}
