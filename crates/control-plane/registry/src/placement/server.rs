//! Placement server: the leader passes followers' new pods to its scheduler, and reports their
//! outcome to it. A reservation ends when the pod is in the cache, or can no longer be written bound.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use k8s_openapi::api::core::v1::Pod;
use quorate_objects::kinds;
use quorate_store::{Consistency, RangeRequest, Term};
use serde::Deserialize;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};

use super::{GUARD_KEY, Placement, Reply};
use crate::error::RegistryError;
use crate::peer_query::PlacementCall;
use crate::registry::Registry;
use crate::txn::TxnBuilder;

/// Each follower waits for one call at a time.
pub(super) const MAX_QUEUED_CALLS: usize = 32;
/// How long a follower has to store a pod that was given a node.
const RESERVATION_TIME: Duration = Duration::from_secs(2);
const CHECK_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Deserialize)]
struct Request {
    pods: Vec<Pod>,
}

struct Reservation {
    namespace: String,
    name: String,
    uid: String,
    placement: Placement,
}

pub(super) async fn run(registry: Registry, mut calls: mpsc::Receiver<PlacementCall>) {
    while let Some((request, reply)) = calls.recv().await {
        if !reply.is_closed()
            && let Some(answer) = place_all(&registry, &request).await
        {
            // The follower may have given up.
            let _ = reply.send(answer);
        }
    }
}

async fn place_all(registry: &Registry, request: &[u8]) -> Option<Bytes> {
    let Request { pods } = serde_json::from_slice(request).ok()?;
    // Read first, so that every revocation after a decision covers it.
    let read = registry.inner.store.range(RangeRequest::key(GUARD_KEY), Consistency::Serializable);
    let guard = read.await.ok()?.kvs.first().map_or(0, |found| found.mod_revision);
    let asked: Vec<_> = pods.into_iter().map(|pod| reserve(registry, Arc::new(pod))).collect();
    let (mut placed, mut open) = (Vec::new(), Vec::new());
    for reserved in join_all(asked).await {
        placed.push(reserved.as_ref().map(|it| (it.placement.node.clone(), it.placement.fence)));
        open.extend(reserved);
    }
    // Task "reservations": exits when all have ended, or the scheduler has stopped.
    tokio::spawn(settle(registry.clone(), open));
    serde_json::to_vec(&Reply { guard, placed }).ok().map(Bytes::from)
}

async fn reserve(registry: &Registry, pod: Arc<Pod>) -> Option<Reservation> {
    let meta = &pod.metadata;
    let (namespace, name, uid) = (meta.namespace.clone()?, meta.name.clone()?, meta.uid.clone()?);
    if registry.cache().get(&kinds::POD, &namespace, &name).is_some() {
        return None;
    }
    let placement = registry.inner.placements.local.ask(pod).await?;
    Some(Reservation { namespace, name, uid, placement })
}

async fn settle(registry: Registry, mut open: Vec<Reservation>) {
    let mut deadline = Instant::now() + RESERVATION_TIME;
    while let Some(term) = open.first().map(|first| first.placement.fence) {
        let mut is_revoked = false;
        if Instant::now() < deadline {
            sleep(CHECK_INTERVAL).await;
        } else {
            is_revoked = Box::pin(registry.revoke_placements(term)).await.is_ok();
            deadline = Instant::now() + RESERVATION_TIME;
        }
        for one in std::mem::take(&mut open) {
            let stored = registry.cache().get(&kinds::POD, &one.namespace, &one.name);
            let stored = stored.filter(|pod| pod.uid() == one.uid);
            if stored.is_some() || is_revoked {
                let Placement { node, written, .. } = one.placement;
                let is_bound =
                    stored.is_some_and(|pod| pod.field("spec.nodeName") == Some(node.as_str()));
                // The scheduler may have stopped.
                let _ = written.send(is_bound);
            } else if !one.placement.written.is_closed() {
                open.push(one);
            }
        }
    }
}

impl Registry {
    /// Waits until each write that stopped controllers or a stopped scheduler began in `term` is in
    /// the cache or can no longer be applied. Fencing does not cover a restart within one term.
    ///
    /// # Errors
    /// [`RegistryError::Fenced`] if `term` has ended, and the usual write errors.
    pub async fn settle_writes(&self, term: Term) -> Result<(), RegistryError> {
        self.inner.proposer.proposer.drain().await;
        // In the log, this write follows those that timed out but may still be committed.
        self.revoke_placements(term).await
    }

    /// Invalidates the placements that followers have not yet stored, and waits until the cache has
    /// those that they have.
    async fn revoke_placements(&self, term: Term) -> Result<(), RegistryError> {
        let mut txn = TxnBuilder::default();
        txn.essential = true;
        txn.put(GUARD_KEY, Bytes::new());
        txn.commit(&self.inner.proposer, Some(term)).await?;
        self.sync_cache(Consistency::Linearizable).await
    }
}
