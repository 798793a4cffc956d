//! Volume operation controller: finishes the operations that a CLI has committed, and ends those
//! whose Lease is no longer renewed ([`quorate_objects::volume_access`]). The garbage collector then
//! deletes the holder pods and staging PVCs, which the Lease owns.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use parking_lot::Mutex;
use quorate_objects::volume_access::{
    ACCEPTED, HOLD, LEASE_PREFIX, LEASE_SECONDS, SWAP, Swap, hold_of, operation_of,
};
use quorate_objects::{kinds, storage};
use quorate_registry::{DeleteOptions, EventType, Object, ObjectEvent, Propagation};
use tokio::time::Instant;

use super::swap::is_swappable;
use super::swap_volume;
use crate::framework::context::{Context, key_of};
use crate::framework::controller::{Controller, Requeue};
use crate::framework::error::ControllerError;
use crate::framework::queue::Key;

/// Keys are the operations' Leases, which need not exist any more.
pub struct VolumeLeases {
    context: Arc<Context>,
    /// The revision of each Lease, and when this leader first saw it. No two clocks are compared.
    seen: Mutex<HashMap<Key, (u64, Instant)>>,
}

/// A [`Swap`] that can be carried out.
struct Ready {
    claim: Arc<PersistentVolumeClaim>,
    staging: Arc<PersistentVolumeClaim>,
    is_begun: bool,
}

impl VolumeLeases {
    #[must_use]
    pub fn new(context: Arc<Context>) -> Self {
        Self { context, seen: Mutex::default() }
    }

    fn check(&self, key: &Key, swap: &Swap) -> Option<Ready> {
        let claim = self.context.get::<PersistentVolumeClaim>(&key.namespace, &swap.claim)?;
        let staging = self.context.get::<PersistentVolumeClaim>(&key.namespace, &swap.staging)?;
        let new = self.context.get::<PersistentVolume>("", storage::volume_of(&staging)?)?;
        // The marks show that the author may write both PVCs, and that no pod has started since the
        // last copy.
        let is_marked = [hold_of(&claim), operation_of(staging.metadata.labels.as_ref())]
            == [Some(key.name.as_str()); 2];
        let current = storage::volume_of(&claim).unwrap_or_default();
        let is_expected = current == swap.from || Some(current) == new.metadata.name.as_deref();
        // A quota counts the PVC's own class and size, whichever PV it has.
        let is_alike = storage::class_of(&staging) == storage::class_of(&claim)
            && storage::requested(&staging) <= storage::requested(&claim);
        let is_ready = is_marked && is_expected && is_alike && is_swappable(&new, &claim, &staging);
        let is_begun = storage::is_bound_to(&new, &claim);
        is_ready.then_some(Ready { claim, staging, is_begun })
    }

    /// Swaps all PVs or none, because a pod cannot start with its volumes on two nodes.
    async fn finish(&self, key: &Key, lease: &Lease, swaps: &str) -> Result<(), ControllerError> {
        let swaps: Vec<Swap> = serde_json::from_str(swaps).unwrap_or_default();
        let ready: Vec<Ready> = swaps.iter().filter_map(|swap| self.check(key, swap)).collect();
        if ready.len() == swaps.len() || ready.iter().any(|one| one.is_begun) {
            for Ready { claim, staging, .. } in &ready {
                let swapped = swap_volume(&self.context, claim, staging, false).await;
                if let Some(error) = swapped.as_ref().err().filter(|error| !error.is_benign()) {
                    let text = format!("failed to replace the volume; retrying: {error}");
                    self.context.event(&**claim, EventType::Warning, "VolumeReplaceFailed", &text);
                }
                swapped?;
            }
        }
        self.context.delete(&kinds::LEASE, &lease.metadata, None, Propagation::Background).await
    }

    async fn expire(
        &self,
        key: &Key,
        lease: &Lease,
        revision: u64,
    ) -> Result<Requeue, ControllerError> {
        let seconds = lease.spec.as_ref().and_then(|spec| spec.lease_duration_seconds);
        let seconds = seconds.map_or(LEASE_SECONDS, |seconds| seconds.unsigned_abs().into());
        let duration = Duration::from_secs(seconds.min(LEASE_SECONDS));
        let unchanged = {
            let (mut seen, now) = (self.seen.lock(), Instant::now());
            let last = seen.entry(key.clone()).or_insert((revision, now));
            if last.0 != revision {
                *last = (revision, now);
            }
            last.1.elapsed()
        };
        if unchanged < duration {
            return Ok(Requeue::After(duration - unchanged));
        }
        // A commit at the last moment changes the revision, and so wins.
        let options = DeleteOptions {
            revision: Some(revision),
            propagation: Propagation::Background,
            fence: Some(self.context.term()),
            ..DeleteOptions::default()
        };
        self.context.registry().delete(&kinds::LEASE, &key.namespace, &key.name, &options).await?;
        Ok(Requeue::Done)
    }

    async fn release_holds(&self, key: &Key) -> Result<(), ControllerError> {
        for claim in self.context.list::<PersistentVolumeClaim>(Some(&key.namespace)) {
            if hold_of(&claim) == Some(key.name.as_str()) {
                let mut released = PersistentVolumeClaim::clone(&claim);
                released.metadata.annotations.get_or_insert_default().remove(HOLD);
                self.context.update(&released).await?;
            }
        }
        Ok(())
    }
}

/// The operation that an object is the Lease of, or is held by.
fn operation_key(object: &Object) -> Option<Key> {
    if *object.kind == kinds::LEASE {
        return object.name().starts_with(LEASE_PREFIX).then(|| key_of(object));
    }
    if *object.kind != kinds::PERSISTENT_VOLUME_CLAIM || !object.mentions(HOLD) {
        return None;
    }
    let claim = object.typed::<PersistentVolumeClaim>().ok()?;
    let name = hold_of(&claim).filter(|name| name.starts_with(LEASE_PREFIX))?.to_owned();
    Some(Key { kind: &kinds::LEASE, namespace: object.namespace().to_owned(), name })
}

#[async_trait]
impl Controller for VolumeLeases {
    fn name(&self) -> &'static str {
        "volume-lease"
    }

    fn keys_for_event(&self, event: &ObjectEvent) -> Vec<Key> {
        event.object.iter().filter_map(|object| operation_key(object)).collect()
    }

    fn all_keys(&self) -> Vec<Key> {
        let cache = self.context.registry().cache();
        let mut objects = cache.list(&kinds::LEASE, None);
        objects.extend(cache.list(&kinds::PERSISTENT_VOLUME_CLAIM, None));
        objects.iter().filter_map(|object| operation_key(object)).collect()
    }

    async fn reconcile(&self, key: &Key) -> Result<Requeue, ControllerError> {
        let found = self.context.registry().cache().get(&kinds::LEASE, &key.namespace, &key.name);
        let Some(object) = found else {
            self.seen.lock().remove(key);
            self.release_holds(key).await?;
            return Ok(Requeue::Done);
        };
        let lease = object.typed::<Lease>()?;
        let annotation = |name: &str| lease.metadata.annotations.as_ref()?.get(name).cloned();
        if let Some(swaps) = annotation(SWAP) {
            self.finish(key, &lease, &swaps).await?;
        } else if annotation(ACCEPTED).is_none() {
            let mut accepted = Lease::clone(&lease);
            let annotations = accepted.metadata.annotations.get_or_insert_default();
            annotations.insert(ACCEPTED.to_owned(), "true".to_owned());
            self.context.update(&accepted).await?;
        } else {
            return self.expire(key, &lease, object.revision).await;
        }
        Ok(Requeue::Done)
    }
}
