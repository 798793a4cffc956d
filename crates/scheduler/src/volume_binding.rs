//! Volume binding: before a pod is bound, annotates its PVCs with the selected node and reserves
//! any existing PVs that were chosen for them.

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use quorate_objects::storage::{self, SELECTED_NODE};
use quorate_objects::{Kind, kinds};
use quorate_registry::{Code, Registry, RegistryError, WriteOptions};
use quorate_store::Term;

use crate::snapshot::ClaimBinding;

/// Maximum number of attempts to update a PVC that is modified concurrently.
const MAX_UPDATE_ATTEMPTS: usize = 4;

/// Writes the selected node and any chosen PVs for a pod's PVCs.
pub(crate) async fn select(
    registry: &Registry,
    term: Term,
    namespace: &str,
    claims: &[ClaimBinding],
    node: &str,
) -> Result<(), RegistryError> {
    for choice in claims {
        if let Some(volume) = &choice.volume {
            keep(registry, term, namespace, &choice.claim, volume).await?;
        }
        select_one(registry, term, namespace, &choice.claim, node).await?;
    }
    Ok(())
}

/// A missing PVC or PV is reported as a conflict too, because NotFound would mean that the pod is
/// gone.
fn conflict(kind: &Kind, name: &str, message: String) -> RegistryError {
    RegistryError::Conflict { resource: kind.resource(), name: name.to_owned(), message }
}

fn gone(claim: &str) -> RegistryError {
    let text = format!("persistentvolumeclaim \"{claim}\" no longer exists");
    conflict(&kinds::PERSISTENT_VOLUME_CLAIM, claim, text)
}

/// Reserves a PV by setting its `claimRef`. Otherwise another PVC could take it after the pod is
/// bound, and the pod would wait forever.
async fn keep(
    registry: &Registry,
    term: Term,
    namespace: &str,
    claim: &str,
    volume: &str,
) -> Result<(), RegistryError> {
    let found = registry.cache().get(&kinds::PERSISTENT_VOLUME_CLAIM, namespace, claim);
    let claim = found.ok_or_else(|| gone(claim))?.typed::<PersistentVolumeClaim>()?;
    let kind = &kinds::PERSISTENT_VOLUME;
    let options = WriteOptions { skip_plugins: true, ..WriteOptions::fenced(term) };
    let mut free = false;
    let take = |object: &mut PersistentVolume| {
        free = storage::is_free_for(object, &claim);
        if free {
            let reference = storage::reference_to(&claim);
            object.spec.get_or_insert_default().claim_ref = Some(reference);
        }
        free
    };
    let written = registry.modify(kind, "", volume, &options, take).await;
    match written {
        Err(error) if !error.is_not_found() => Err(error),
        Ok(_) if free => Ok(()),
        _ => Err(conflict(kind, volume, "PV was deleted or claimed by another PVC".to_owned())),
    }
}

async fn select_one(
    registry: &Registry,
    term: Term,
    namespace: &str,
    name: &str,
    node: &str,
) -> Result<(), RegistryError> {
    let kind = &kinds::PERSISTENT_VOLUME_CLAIM;
    let mut last = None;
    for _ in 0..MAX_UPDATE_ATTEMPTS {
        let found = registry.cache().get(kind, namespace, name);
        let claim = found.ok_or_else(|| gone(name))?;
        let mut value = claim.value();
        let selected = value["metadata"]["annotations"][SELECTED_NODE].as_str();
        let exists = |other: &&str| registry.cache().get(&kinds::NODE, "", other).is_some();
        // A client selected another node after the decision, and the PV may already be provisioned
        // there.
        if let Some(other) = selected.filter(|other| *other != node).filter(exists) {
            return Err(conflict(kind, name, format!("PVC has been assigned to node {other}")));
        }
        value["metadata"]["annotations"][SELECTED_NODE] = node.into();
        let options = WriteOptions {
            revision: Some(claim.revision),
            skip_plugins: true,
            ..WriteOptions::fenced(term)
        };
        match registry.update(value, &options).await {
            Ok(_) => return Ok(()),
            Err(error) if error.code() == Code::Conflict => {
                let _ = registry.cache().wait(claim.revision + 1, CACHE_SYNC_TIMEOUT).await;
                last = Some(error);
            }
            Err(error) => return Err(error),
        }
    }
    Err(last.unwrap_or_else(|| RegistryError::Timeout("failed to update the PVC".into())))
}

/// How long to wait for the watch cache to show the change that caused a conflict.
const CACHE_SYNC_TIMEOUT: std::time::Duration = std::time::Duration::from_millis(200);
