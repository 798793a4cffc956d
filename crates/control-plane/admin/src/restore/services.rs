//! Restore rules for Services: their endpoints follow the running pods, and no address or port is
//! given to two of them.

use std::collections::HashSet;
use std::net::Ipv4Addr;

use bytes::Bytes;
use k8s_openapi::api::core::v1::Service;
use quorate_objects::load_balancer::floating_address;
use quorate_registry::service_allocations;
use serde_json::json;

use super::draft::{Draft, with_identity};
use super::merge::{is_deleting, is_same, set};
use super::scope::{self, SERVICES};
use super::workloads::keep_generated;
use crate::{AdminError, Result};

/// Saved endpoints never come back: their addresses may belong to other pods by now.
pub(super) fn roll_back(draft: &mut Draft<'_>) {
    for key in draft.selected_of(SERVICES) {
        let Some(saved) = draft.get(&key).filter(|saved| !is_deleting(saved)) else { continue };
        if let Some(now) = draft.now(&key) {
            // Otherwise the saved status brings the load balancer address back.
            let unchanged = is_same(Some(&saved), Some(&now)) && saved["spec"] == now["spec"];
            let kept: &[&str] = if unchanged { &["status"] } else { &[] };
            draft.put(&key, &with_identity(saved, &now, kept));
        }
        keep_generated(draft, &key);
    }
    yield_floating_addresses(draft);
}

/// A restored Service does not take its load balancer address from a Service that keeps it.
fn yield_floating_addresses(draft: &mut Draft<'_>) {
    let address = |value: Option<&Bytes>| -> Option<Ipv4Addr> {
        floating_address(&serde_json::from_slice::<Service>(value?).ok()?)
    };
    let (mut held, mut moved) = (HashSet::new(), Vec::new());
    for key in draft.list(SERVICES, None) {
        let Some(wanted) = address(draft.wanted.get(&key)) else { continue };
        if address(draft.current.get(&key)) == Some(wanted) {
            held.insert(wanted);
        } else {
            moved.push((key, wanted));
        }
    }
    for (key, _) in moved.into_iter().filter(|(_, address)| held.contains(address)) {
        let Some(mut service) = draft.get(&key) else { continue };
        set(&mut service, "", "status", json!({"loadBalancer": {}}));
        draft.put(&key, &service);
        let text = "Services get another load balancer address, because theirs is now in use";
        draft.warn(text, &key);
    }
}

/// Moves the ClusterIP and NodePort allocations of the selected Services, and no others.
pub(super) fn allocate(draft: &mut Draft<'_>) -> Result<()> {
    let services = draft.changed(SERVICES);
    for key in &services {
        for held in draft.now(key).as_ref().map(service_allocations).unwrap_or_default() {
            if draft.wanted.get(&held) == Some(key) {
                draft.write(&held, None);
                draft.selected.insert(held);
            }
        }
    }
    for key in &services {
        for needed in draft.get(key).as_ref().map(service_allocations).unwrap_or_default() {
            if let Some(holder) = draft.wanted.get(&needed) {
                return Err(conflict(key, &needed, holder));
            }
            draft.write(&needed, Some(key.clone()));
            draft.selected.insert(needed);
        }
    }
    Ok(())
}

fn conflict(service: &[u8], allocation: &[u8], holder: &[u8]) -> AdminError {
    let allocation = String::from_utf8_lossy(allocation);
    let what = if allocation.contains("/nodeport/") { "NodePort" } else { "ClusterIP" };
    AdminError::Precondition(format!(
        "nothing was restored, because {} needs the {what} {}, which is now allocated to {}; \
         change or delete that Service first",
        scope::describe(service),
        allocation.rsplit('/').next().unwrap_or_default(),
        scope::describe(holder)
    ))
}

#[cfg(test)]
#[path = "services_test.rs"]
mod tests;
