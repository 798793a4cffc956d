//! Reads and writes of Operation objects, which hold all that a new leader needs to continue.

use std::sync::Arc;

use quorate_objects::own::operation::{KIND, Operation, Status};
use quorate_registry::WriteOptions;

use crate::framework::context::Context;
use crate::framework::error::ControllerError;

pub(crate) fn unfinished(context: &Context, namespace: Option<&str>) -> Vec<Arc<Operation>> {
    let mut all = context.list::<Operation>(namespace);
    all.retain(|one| !one.status.phase.is_finished());
    all
}

/// Cancels an operation, unless it is committed.
///
/// # Errors
/// If the write fails.
pub async fn cancel(context: &Context, operation: &Operation) -> Result<(), ControllerError> {
    let cancel = |now: &mut Operation| {
        now.spec.cancel = Some(true);
        !now.status.committed
    };
    change(context, operation, false, cancel).await.map(drop)
}

/// Stores the status. Returns false instead if that would commit an operation that was cancelled
/// first, or if the operation has ended.
pub(super) async fn save(
    context: &Context,
    operation: &Operation,
    status: &Status,
) -> Result<bool, ControllerError> {
    let store = |now: &mut Operation| {
        let commits = status.committed && !now.status.committed;
        now.status.clone_from(status);
        !(commits && now.is_cancelled())
    };
    change(context, operation, true, store).await
}

/// Returns once readers see the change, and all earlier writes.
async fn change(
    context: &Context,
    operation: &Operation,
    is_status: bool,
    change: impl Fn(&mut Operation) -> bool + Sync,
) -> Result<bool, ControllerError> {
    context.caught_up().await?;
    let mut is_changed = false;
    let apply = |now: &mut Operation| {
        let is_same = now.metadata.uid == operation.metadata.uid;
        is_changed = is_same && !now.status.phase.is_finished() && change(now);
        is_changed
    };
    let (registry, options) = (context.registry(), WriteOptions::fenced(context.term()));
    let (namespace, name) = (operation.namespace(), operation.name());
    let written = if is_status {
        Box::pin(registry.modify_status(&KIND, namespace, name, &options, apply)).await
    } else {
        Box::pin(registry.modify(&KIND, namespace, name, &options, apply)).await
    };
    match context.noted(written) {
        Err(ControllerError::NotFound(_)) => return Ok(false),
        written => written?,
    };
    context.caught_up().await?;
    Ok(is_changed)
}
