//! Restore rules for a namespace or single objects, which must fit into the rest of the cluster.

use std::collections::BTreeSet;

use bytes::Bytes;
use serde_json::Value;

use super::dependencies::{needs, volume_of};
use super::draft::{Draft, object};
use super::merge::{claim_key, is_deleting};
use super::scope::{self, ACCOUNTS, CLAIMS, CRDS, NAMESPACES, PODS, QUOTAS, WORKLOADS};
use crate::{AdminError, Result};

/// Adds the deleted namespaces of the selected objects, and the PVs of the selected PVCs.
pub(super) fn add_prerequisites(draft: &mut Draft<'_>) -> Result<()> {
    let restored = draft.selected.iter().filter(|key| draft.wanted.contains_key(*key));
    let (mut namespaces, mut resources) = (BTreeSet::new(), BTreeSet::new());
    for key in restored {
        namespaces.extend(scope::namespace(key).map(|name| scope::key(NAMESPACES, name)));
        resources.insert(scope::key(CRDS, scope::resource(key)));
    }
    for key in namespaces.into_iter().map(Bytes::from) {
        match draft.get(&key) {
            None => draft.select(key),
            Some(namespace) if is_deleting(&namespace) => {
                return Err(refused(format!(
                    "{} is being deleted; wait until it is gone, or restore all of it",
                    scope::describe(&key)
                )));
            }
            Some(_) => {}
        }
    }
    for key in resources {
        let is_custom = draft.saved.contains_key(key.as_bytes());
        if is_custom && draft.get(key.as_bytes()).is_none_or(|crd| is_deleting(&crd)) {
            let name = key.rsplit('/').next().unwrap_or_default();
            return Err(refused(format!("the CRD {name} was deleted; restore crd/{name} first")));
        }
    }
    for key in draft.selected_of(CLAIMS) {
        let claims = [object(draft.saved, &key), draft.now(&key)];
        for volume in claims.iter().flatten().filter_map(volume_of) {
            if other_claim(draft, &volume).is_none() {
                draft.select(volume);
            }
        }
    }
    Ok(())
}

/// The PVC outside the selection that a PV is now bound to, or whose data it holds.
fn other_claim(draft: &Draft<'_>, volume: &Bytes) -> Option<Bytes> {
    let volume = draft.now(volume)?;
    let reference = &volume["spec"]["claimRef"];
    let key = Bytes::from(claim_key(reference));
    (reference.is_object() && !draft.selected.contains(&key)).then_some(key)
}

/// Refuses what would take a PV from another PVC, and warns of what the restored objects lack.
pub(super) fn check(draft: &mut Draft<'_>) -> Result<()> {
    for key in draft.changed(CLAIMS) {
        let volume = draft.get(&key).as_ref().and_then(volume_of);
        if let Some(other) = volume.and_then(|volume| other_claim(draft, &volume)) {
            return Err(refused(format!(
                "the PV of {} is now bound to {}; release that PV first, or restore single objects \
                 without this PVC",
                scope::describe(&key),
                scope::describe(&other)
            )));
        }
    }
    warn_of_missing_references(draft);
    warn_of_quotas(draft);
    Ok(())
}

fn warn_of_missing_references(draft: &mut Draft<'_>) {
    let mut missing = BTreeSet::new();
    for key in WORKLOADS.into_iter().chain([PODS]).flat_map(|resource| draft.changed(resource)) {
        let is_top = |_: &Value| draft.saved_owners.controller(&key).is_none();
        missing.extend(draft.get(&key).filter(is_top).iter().flat_map(|one| needs(&key, one)));
    }
    missing.retain(|key| draft.saved.contains_key(key) && !draft.wanted.contains_key(key));
    // A controller creates it.
    missing.retain(|key| !(scope::resource(key) == ACCOUNTS && key.ends_with(b"/default")));
    for key in missing {
        let text = "the restored pods need objects that were deleted and are not selected; restore \
                    those too";
        draft.warn(text, &key);
    }
}

/// A restore bypasses admission. The quota controller counts the restored objects afterwards.
fn warn_of_quotas(draft: &mut Draft<'_>) {
    let created = |key: &&Bytes| draft.changes(key) && !draft.current.contains_key(*key);
    let namespaces: BTreeSet<&str> =
        draft.selected.iter().filter(created).filter_map(|key| scope::namespace(key)).collect();
    let mut quotas: Vec<Bytes> =
        namespaces.into_iter().flat_map(|name| draft.list(QUOTAS, Some(name))).collect();
    quotas.retain(|key| !draft.selected.contains(key));
    for key in quotas {
        draft.warn("the restored objects count towards quotas, and may exceed them", &key);
    }
}

fn refused(reason: String) -> AdminError {
    AdminError::Precondition(format!("nothing was restored, because {reason}"))
}

#[cfg(test)]
#[path = "partial_test.rs"]
mod tests;
