//! The local PVCs of a node that leaves its cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_client::Client;
use quorate_objects::k8s_openapi::api::core::v1::PersistentVolume;
use quorate_objects::{duration, storage};
use tokio::time::{Instant, sleep};

use super::operation::Operation;
use super::plan::{Survey, list, local_node};
use super::{DEFAULT_MAX_STOP, Move, READY_POLL_INTERVAL};
use crate::error::{CliError, Result};

const DELETION_TIMEOUT: Duration = Duration::from_secs(30);

async fn volumes(client: &Client) -> Result<Vec<PersistentVolume>> {
    Box::pin(list(client, "", "")).await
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
    let max_stop = duration::parse(DEFAULT_MAX_STOP).map_err(CliError::local)?;
    let mut moves = Vec::new();
    for (namespace, mut names) in claims_on(client, node).await? {
        let survey = Box::pin(Survey::read(client, &namespace, target)).await?;
        let refused = |why: String| CliError::local(format!("namespace {namespace}: {why}"));
        while let Some(first) = names.pop_first() {
            let group = survey.group(
                &BTreeSet::from([first]),
                survey.able_node(target).map_err(CliError::local)?,
            );
            survey.plan(&group, target).map_err(refused)?;
            names.retain(|name| !group.contains(name));
            let (claims, to) = (Vec::from_iter(group.clone()), target.to_owned());
            let one = Move { claims, to, max_stop, disable_eviction: false };
            let operation = Operation::new(client, &namespace);
            Box::pin(one.check(&operation, &survey, &group)).await?;
            moves.push((operation, one));
        }
    }
    for (operation, one) in moves {
        Box::pin(one.execute(&operation)).await?;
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
