//! Adapter for the moves of the CLI of release 0.3, which copies the data itself under a Lease. It
//! finishes a move that the CLI has committed, and ends one whose Lease is no longer renewed. The garbage
//! collector then deletes the holder pods and staging PVCs, which the Lease owns.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use parking_lot::Mutex;
use quorate_controllers::framework::{Context, Controller, ControllerError, Key, Requeue, key_of};
use quorate_controllers::operations::volumes::swap_all;
use quorate_objects::kinds;
use quorate_objects::volume_access::{HOLD, LEASE_PREFIX, Swap, hold_of};
use quorate_registry::{DeleteOptions, EventType, Object, ObjectEvent, Propagation};
use tokio::time::Instant;

/// A move ends when its Lease has not changed for this long, or for its own duration if less.
const LEASE_SECONDS: u64 = 30;
/// Lease annotation, by which the leader shows that it knows moves.
const ACCEPTED: &str = "quorate.dev/accepted";
/// Lease annotation: a JSON list of [`Swap`]s. Writing it commits the move.
const SWAP: &str = "quorate.dev/swap-volumes";

/// Keys are the moves' Leases, which need not exist any more.
pub(super) struct VolumeLeases {
    context: Arc<Context>,
    /// The revision of each Lease, and when this leader first saw it. No two clocks are compared.
    seen: Mutex<HashMap<Key, (u64, Instant)>>,
}

impl VolumeLeases {
    pub fn new(context: Arc<Context>) -> Self {
        Self { context, seen: Mutex::default() }
    }

    async fn finish(&self, key: &Key, lease: &Lease, swaps: &str) -> Result<(), ControllerError> {
        match serde_json::from_str::<Vec<Swap>>(swaps) {
            Ok(swaps) => {
                swap_all(&self.context, &key.namespace, &key.name, &swaps, false).await?;
            }
            Err(error) => {
                let text = format!("nothing was moved: {SWAP} cannot be read: {error}");
                self.context.event(lease, EventType::Warning, "VolumeReplaceFailed", &text);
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

/// The move that an object is the Lease of, or is held by.
fn move_key(object: &Object) -> Option<Key> {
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
        event.object.iter().filter_map(|object| move_key(object)).collect()
    }

    fn all_keys(&self) -> Vec<Key> {
        let cache = self.context.registry().cache();
        let mut objects = cache.list(&kinds::LEASE, None);
        objects.extend(cache.list(&kinds::PERSISTENT_VOLUME_CLAIM, None));
        objects.iter().filter_map(|object| move_key(object)).collect()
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

#[cfg(test)]
#[path = "leases_test.rs"]
mod tests;
