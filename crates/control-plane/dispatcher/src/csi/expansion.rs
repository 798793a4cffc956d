//! Completes the expansion of a PVC once a node has grown its file system.

use k8s_openapi::api::core::v1::{
    PersistentVolume, PersistentVolumeClaim, PersistentVolumeClaimCondition,
};
use quorate_objects::{csi, kinds, quantity, storage, time};
use quorate_proto::v1;
use quorate_registry::pod_references::references;
use quorate_registry::{ObjectKey, Registry, RegistryError, WriteOptions};
use quorate_store::Term;

const STORAGE: &str = "storage";
const NODE_ERROR: &str = "NodeResizeError";
/// The conditions that end with an expansion.
const CONDITIONS: [&str; 4] =
    ["Resizing", "FileSystemResizePending", "ControllerResizeError", NODE_ERROR];

/// Agents repeat their reports, so one that is stale or already stored changes nothing. Neither
/// does one about a PVC that no pod of the node uses.
pub(super) async fn write(
    registry: &Registry,
    node: &str,
    expansion: &v1::VolumeExpansion,
    term: Term,
) -> Result<(), RegistryError> {
    let cache = registry.cache();
    let Some(object) = cache.get(&kinds::PERSISTENT_VOLUME, "", &expansion.volume) else {
        return Ok(());
    };
    let volume = object.typed::<PersistentVolume>()?;
    let Some(reference) = storage::claim_ref(&volume) else { return Ok(()) };
    let namespace = reference.namespace.as_deref().unwrap_or_default();
    let name = reference.name.as_deref().unwrap_or_default();
    let kind = &kinds::PERSISTENT_VOLUME_CLAIM;
    let is_due = |claim: &PersistentVolumeClaim| {
        storage::is_bound_to(&volume, claim)
            && storage::capacity(&volume) == expansion.bytes
            && csi::claim_capacity(claim) < expansion.bytes
            && csi::awaits_node_expansion(claim)
    };
    let Some(claim) = cache.get(kind, namespace, name) else { return Ok(()) };
    let key = ObjectKey::new(kind, namespace, name);
    let is_used = || cache.pods_on(node).iter().any(|pod| references(pod, true).contains(&key));
    let cached = claim.typed::<PersistentVolumeClaim>()?;
    if !is_due(&cached) || !is_used() {
        return Ok(());
    }
    let record = |claim: &mut PersistentVolumeClaim| is_due(claim) && record(claim, expansion);
    let options = WriteOptions::fenced(term);
    registry.modify_status(kind, namespace, name, &options, record).await.map(drop)
}

/// Returns whether the PVC changed.
fn record(claim: &mut PersistentVolumeClaim, expansion: &v1::VolumeExpansion) -> bool {
    let status = claim.status.get_or_insert_default();
    let mut conditions = status.conditions.take().unwrap_or_default();
    let mut changed = true;
    if expansion.error.is_empty() {
        conditions.retain(|condition| !CONDITIONS.contains(&condition.type_.as_str()));
        let capacity = status.capacity.get_or_insert_default();
        capacity.insert(STORAGE.to_owned(), quantity::from_bytes(expansion.bytes));
        let mut statuses = status.allocated_resource_statuses.take().unwrap_or_default();
        statuses.remove(STORAGE);
        status.allocated_resource_statuses = Some(statuses).filter(|all| !all.is_empty());
    } else {
        let message = Some(format!("{:.1024}", expansion.error));
        match conditions.iter_mut().find(|condition| condition.type_ == NODE_ERROR) {
            Some(known) => {
                changed = std::mem::replace(&mut known.message, message) != known.message
            }
            None => conditions.push(PersistentVolumeClaimCondition {
                type_: NODE_ERROR.to_owned(),
                status: "True".to_owned(),
                message,
                last_transition_time: Some(time::now()),
                ..PersistentVolumeClaimCondition::default()
            }),
        }
    }
    status.conditions = Some(conditions).filter(|all| !all.is_empty());
    changed
}
