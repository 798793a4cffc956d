//! PV swap: gives a held PVC the PV of a staging PVC.
//!
//! The new PV is bound to the PVC before the PVC names it, and the old one is released only by that
//! second write. No interruption therefore leaves the PVC without a PV that has its data.

use std::sync::Arc;

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, Pod};
use quorate_objects::storage::{self, ADOPTED, SELECTED_NODE};
use quorate_objects::volume_access::{self, REPLACES, Swap, hold_of, operation_of};
use quorate_objects::volume_backup::{Lineage, REPLACED_BY};
use quorate_objects::volume_identity::LOSS;
use quorate_objects::{kinds, pod};
use quorate_registry::EventType;

use crate::framework::context::Context;
use crate::framework::error::ControllerError;

const RETAIN: &str = "Retain";

/// The PV that `volume` takes over from.
pub fn replaced_by(volume: &PersistentVolume) -> Option<&str> {
    volume.metadata.annotations.as_ref()?.get(REPLACES).map(String::as_str)
}

/// Whether the staging PVC's PV can be given to `claim`, or already has been.
fn is_swappable(
    volume: &PersistentVolume,
    claim: &PersistentVolumeClaim,
    staging: &PersistentVolumeClaim,
) -> bool {
    let phase = volume.status.as_ref().and_then(|status| status.phase.as_deref());
    // A PV that was released may be deleted at any moment.
    let is_staged =
        storage::is_bound_to(volume, staging) && !matches!(phase, Some("Released" | "Failed"));
    volume.metadata.deletion_timestamp.is_none()
        && (is_staged || storage::is_bound_to(volume, claim))
}

/// A [`Swap`] that can be carried out.
struct Ready {
    claim: Arc<PersistentVolumeClaim>,
    staging: Arc<PersistentVolumeClaim>,
    is_begun: bool,
}

fn check(context: &Context, namespace: &str, hold: &str, swap: &Swap) -> Option<Ready> {
    let claim = context.get::<PersistentVolumeClaim>(namespace, &swap.claim)?;
    let staging = context.get::<PersistentVolumeClaim>(namespace, &swap.staging)?;
    let new = context.get::<PersistentVolume>("", storage::volume_of(&staging)?)?;
    // The marks show that the author may write both PVCs, and that no pod has started since the
    // last copy.
    let is_marked =
        [hold_of(&claim), operation_of(staging.metadata.labels.as_ref())] == [Some(hold); 2];
    let current = storage::volume_of(&claim).unwrap_or_default();
    let is_expected = current == swap.from || Some(current) == new.metadata.name.as_deref();
    // A quota counts the PVC's own class and size, whichever PV it has.
    let mode = |claim: &PersistentVolumeClaim| claim.spec.as_ref()?.volume_mode.clone();
    let is_alike = mode(&staging) == mode(&claim)
        && storage::class_of(&claim).is_none_or(|class| storage::class_of(&staging) == Some(class))
        && storage::requested(&staging) <= storage::requested(&claim);
    let is_ready = is_marked && is_expected && is_alike && is_swappable(&new, &claim, &staging);
    let is_begun = storage::is_bound_to(&new, &claim);
    is_ready.then_some(Ready { claim, staging, is_begun })
}

/// Swaps the PVs of all PVCs that `hold` holds, or of none, because a pod cannot start with its volumes
/// on two nodes. Returns whether it did.
///
/// # Errors
/// If a write fails. The call must then be repeated.
pub async fn swap_all(
    context: &Context,
    namespace: &str,
    hold: &str,
    swaps: &[Swap],
    retain_old: bool,
) -> Result<bool, ControllerError> {
    let ready: Vec<Ready> =
        swaps.iter().filter_map(|swap| check(context, namespace, hold, swap)).collect();
    if ready.len() < swaps.len() && !ready.iter().any(|one| one.is_begun) {
        return Ok(false);
    }
    for Ready { claim, staging, .. } in &ready {
        let swapped = swap_volume(context, claim, staging, retain_old).await;
        if let Some(error) = swapped.as_ref().err().filter(|error| !error.is_benign()) {
            let text = format!("failed to replace the volume; retrying: {error}");
            context.event(&**claim, EventType::Warning, "VolumeReplaceFailed", &text);
        }
        swapped?;
    }
    Ok(true)
}

/// Binds `claim` to the PV of `staging`, and deletes the pods that were placed for its old PV. That
/// then follows its reclaim policy, unless `retain_old` is set. The hold and `staging` stay. It can be
/// repeated for as long as they do.
///
/// # Errors
/// If `staging` has no usable PV, or a write fails.
async fn swap_volume(
    context: &Context,
    claim: &PersistentVolumeClaim,
    staging: &PersistentVolumeClaim,
    retain_old: bool,
) -> Result<(), ControllerError> {
    let volume_of = |claim: &PersistentVolumeClaim| {
        context.get::<PersistentVolume>("", storage::volume_of(claim)?)
    };
    let new = volume_of(staging).filter(|new| is_swappable(new, claim, staging));
    let new = new.ok_or_else(|| ControllerError::Other("the staging PVC has no PV".to_owned()))?;
    if storage::volume_of(claim) != new.metadata.name.as_deref() {
        let old = volume_of(claim).filter(|old| storage::is_bound_to(old, claim));
        if !storage::is_bound_to(&new, claim) {
            let mut bound = taking_over(&new, old.as_deref(), claim);
            if let Some(moved) = old.as_deref().filter(|_| !retain_old) {
                Lineage::of(moved).store(&mut bound);
            }
            context.update(&bound).await?;
        }
        if let Some(old) = old.filter(|_| retain_old) {
            context.update(&set_aside(&old, &new)).await?;
        }
        let node = staging.metadata.annotations.as_ref().and_then(|all| all.get(SELECTED_NODE));
        context.update(&naming(claim, &new, node.map(String::as_str))).await?;
        let text = format!(
            "Replaced volume {} with {}",
            storage::volume_of(claim).unwrap_or("<none>"),
            storage::volume_of(staging).unwrap_or_default()
        );
        context.event(claim, EventType::Normal, "VolumeReplaced", &text);
    }
    replace_pods(context, claim).await
}

/// Binds a held PVC to `previous` again, which its present PV has replaced, and retains the present one.
///
/// # Errors
/// If a write fails. The call must then be repeated.
pub async fn swap_back(
    context: &Context,
    claim: &PersistentVolumeClaim,
    previous: &PersistentVolume,
) -> Result<(), ControllerError> {
    let present =
        storage::volume_of(claim).and_then(|name| context.get::<PersistentVolume>("", name));
    if let Some(present) = present.filter(|it| it.metadata.name != previous.metadata.name) {
        if replaced_by(previous) != storage::volume_of(claim) {
            let mut bound = taking_over(previous, None, claim);
            bound.metadata.annotations.get_or_insert_default().remove(REPLACED_BY);

            context.update(&bound).await?;
        }
        let mut left = set_aside(&present, previous);
        // With it, both would count as bound.
        left.metadata.annotations.get_or_insert_default().remove(REPLACES);
        context.update(&left).await?;
        context.update(&naming(claim, previous, volume_access::local_node(previous))).await?;
    }
    replace_pods(context, claim).await
}

fn set_aside(old: &PersistentVolume, new: &PersistentVolume) -> PersistentVolume {
    let mut old = retained(old.clone());
    let successor = new.metadata.name.clone().unwrap_or_default();
    old.metadata.annotations.get_or_insert_default().insert(REPLACED_BY.to_owned(), successor);
    old
}

async fn replace_pods(
    context: &Context,
    claim: &PersistentVolumeClaim,
) -> Result<(), ControllerError> {
    let name = claim.metadata.name.as_deref().unwrap_or_default();
    for object in context.list::<Pod>(claim.metadata.namespace.as_deref()) {
        let is_placed = pod::is_active(&object) && pod::node_name(&object).is_some();
        if is_placed && volume_access::is_user(&object, name) {
            context.remove(&kinds::POD, &object.metadata).await?;
        }
    }
    Ok(())
}

fn is_retained(volume: &PersistentVolume) -> bool {
    let spec = volume.spec.as_ref();
    spec.and_then(|spec| spec.persistent_volume_reclaim_policy.as_deref()) == Some(RETAIN)
}

pub fn retained(mut volume: PersistentVolume) -> PersistentVolume {
    volume.spec.get_or_insert_default().persistent_volume_reclaim_policy = Some(RETAIN.to_owned());
    volume
}

/// `new`, bound to `claim`. It inherits `Retain`, which an administrator may have set, except from an
/// adopted volume, which is retained only because the cluster did not create it.
fn taking_over(
    new: &PersistentVolume,
    old: Option<&PersistentVolume>,
    claim: &PersistentVolumeClaim,
) -> PersistentVolume {
    let mut new = new.clone();
    new.spec.get_or_insert_default().claim_ref = Some(storage::reference_to(claim));
    if let Some(name) = storage::volume_of(claim) {
        let annotations = new.metadata.annotations.get_or_insert_default();
        annotations.insert(REPLACES.to_owned(), name.to_owned());
    }
    let inherits = old.is_some_and(|old| is_retained(old) && !storage::is_adopted(old));
    if inherits { retained(new) } else { new }
}

fn naming(
    claim: &PersistentVolumeClaim,
    volume: &PersistentVolume,
    node: Option<&str>,
) -> PersistentVolumeClaim {
    let mut claim = claim.clone();
    claim.spec.get_or_insert_default().volume_name.clone_from(&volume.metadata.name);
    let annotations = claim.metadata.annotations.get_or_insert_default();
    annotations.remove(ADOPTED);
    annotations.remove(LOSS);
    match node {
        Some(node) => annotations.insert(SELECTED_NODE.to_owned(), node.to_owned()),
        None => annotations.remove(SELECTED_NODE),
    };
    claim
}
