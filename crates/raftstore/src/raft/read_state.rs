//! Reads Raft's internal state from its own task.

use openraft::RaftState;
use openraft::errors::Fatal;
use tokio::sync::oneshot;

use super::Raft;
use super::types::TypeConfig;

/// Runs `read` on the current state, which may be newer than Raft's metrics. Fails if Raft has stopped.
///
/// Unlike `Raft::with_raft_state`, it logs no error if the caller is cancelled, as happens whenever a
/// peer gives up on a request.
pub(crate) async fn read_state<T: Send + 'static>(
    raft: &Raft,
    read: impl FnOnce(&RaftState<TypeConfig>) -> T + Send + 'static,
) -> Result<T, Fatal<TypeConfig>> {
    let (sender, receiver) = oneshot::channel();
    raft.external_request(move |state| {
        // Fails only if the caller no longer waits.
        let _ = sender.send(read(state));
    })
    .await?;
    receiver.await.map_err(|_| Fatal::Stopped)
}
