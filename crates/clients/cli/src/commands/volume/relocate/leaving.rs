//! The local PVCs of a node that leaves its cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_client::{Client, ListOptions};
use quorate_objects::k8s_openapi::api::core::v1::PersistentVolume;
use quorate_objects::own::operation::{Move, Work};
use quorate_objects::storage;
use quorate_objects::volume_access::local_node;
use tokio::time::{Instant, sleep};

use super::{READY_POLL_INTERVAL, execute, spec_of};
use crate::error::{CliError, Result};
use crate::operation;

const DELETION_TIMEOUT: Duration = Duration::from_secs(30);

async fn volumes(client: &Client) -> Result<Vec<PersistentVolume>> {
    Ok(Box::pin(client.list_as(&ListOptions::default())).await?)
}

/// The PVCs whose data is only on `node`, by namespace. A node's certificate may read this.
pub async fn claims_on(client: &Client, node: &str) -> Result<BTreeMap<String, BTreeSet<String>>> {
    let mut claims: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for volume in volumes(client).await? {
        let phase = volume.status.as_ref().and_then(|status| status.phase.as_deref());
        if let Some(claim) = storage::claim_ref(&volume).cloned()
            && phase == Some("Bound")
            && local_node(&volume) == Some(node)
        {
            claims.entry(claim.namespace.unwrap_or_default()).or_default().extend(claim.name);
        }
    }
    Ok(claims)
}

/// Moves all local PVCs of `node` to `target`, one application at a time. All of them are checked
/// before the first is moved.
pub async fn move_all(client: &Client, node: &str, target: &str) -> Result<()> {
    if node == target {
        return Err(CliError::local("--move-volumes-to must name another node"));
    }
    let mut moves = Vec::new();
    for (namespace, mut names) in claims_on(client, node).await? {
        let check = |claims| {
            let spec = Move { dry_run: Some(true), ..spec_of(claims, target) };
            Box::pin(operation::attempt(client, &namespace, Work::MoveVolumes(spec)))
        };
        while let Some(first) = names.pop_first() {
            // The check of one PVC finds those that have to move with it.
            let mut checked = check(vec![first]).await?;
            let group: Vec<String> = checked.sources.iter().map(|it| it.claim.clone()).collect();
            if group.len() > 1 {
                checked = check(group.clone()).await?;
            }
            if let Some(why) = checked.error {
                return Err(CliError::local(format!("namespace {namespace}: {why}")));
            }
            names.retain(|name| !group.contains(name));
            moves.extend((!group.is_empty()).then(|| (namespace.clone(), spec_of(group, target))));
        }
    }
    for (namespace, spec) in moves {
        Box::pin(execute(client, &namespace, spec)).await?;
    }
    // The agent deletes the old data, and is about to be stopped.
    let deadline = Instant::now() + DELETION_TIMEOUT;
    let is_doomed = |volume: &PersistentVolume| {
        let spec = volume.spec.as_ref();
        let policy = spec.and_then(|spec| spec.persistent_volume_reclaim_policy.as_deref());
        local_node(volume) == Some(node) && policy == Some("Delete")
    };
    while Instant::now() < deadline && volumes(client).await?.iter().any(is_doomed) {
        sleep(READY_POLL_INTERVAL).await;
    }
    Ok(())
}
