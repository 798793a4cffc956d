//! What an operator does to the cluster. Steps that cannot be abandoned are repeated until they are
//! done; the others may fail, as they would during a fault.

mod members;
mod restore;
mod rotation;

use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use quorate_chaos::run::wait_for;

use super::Cluster;
use crate::plan::{Action, SAFETY_PHASE_MS};
use crate::world::{Machine, trace};
pub(super) use members::join;

/// Longer than the safety phase, so that a step that it holds up is done after it.
const STEP_TIMEOUT: Duration = Duration::from_millis(SAFETY_PHASE_MS + 40_000);

/// Carries out `action`, and records its outcome in the timeline. `number` is unique in the run.
///
/// # Errors
/// If a step that is repeated could not be completed, or had a wrong effect.
pub async fn act(
    cluster: &Cluster,
    action: Action,
    victim: &Arc<Machine>,
    number: usize,
) -> Result<()> {
    let client = cluster.client(0)?;
    let outcome = match action {
        Action::Finalize => client.finalize_upgrade(false).await.map(drop).map_err(Into::into),
        Action::Replace => return members::replace(cluster, victim).await,
        Action::TransferLeadership => {
            client.transfer_leader(None).await.map(drop).map_err(Into::into)
        }
        Action::RotateKey => Ok(rotation::rotate_key(cluster).await?),
        Action::RotateCa => Ok(rotation::rotate_ca(cluster).await?),
        Action::Backup => {
            cluster.client_of(victim)?.create_backup().await.map(drop).map_err(Into::into)
        }
        Action::Restore => match restore::prepare(cluster, &client, number).await {
            Ok(damaged) => Ok(damaged.restore(&client).await?),
            Err(error) => Err(error),
        },
    };
    match outcome {
        Ok(()) => trace::event("operator", &format!("{action:?} succeeded")),
        Err(error) => trace::event_with_detail(
            "operator",
            &format!("{action:?} failed"),
            &format!("{error:#}"),
        ),
    }
    Ok(())
}

async fn repeat<T>(what: &str, step: impl AsyncFnMut() -> Result<T>) -> Result<T> {
    Ok(wait_for(what, STEP_TIMEOUT, step).await?.0)
}
