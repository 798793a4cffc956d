//! Pod bridge: the task that maintains the container runtime's network for the node's pod CIDR,
//! and the readiness state that it publishes.

use std::sync::Arc;
use std::time::Duration;

use quorate_runtime::Runtime;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tracing::warn;

const RETRY_DELAY: Duration = Duration::from_secs(2);
/// Resync interval, after which a deleted network is recreated.
const RESYNC_INTERVAL: Duration = Duration::from_secs(60);
/// A new node gets its CIDR within moments. After this long, it reports that it has none.
const CIDR_TIMEOUT: Duration = Duration::from_secs(20);
const NO_CIDR: &str = "the node has been given no pod CIDR; if the cluster's has no free /24, delete a Node that is no longer used";

/// Whether the pod network can give sandboxes an IP.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NetworkState {
    /// The pod network is unavailable, for the given reason.
    NotReady(String),
    Ready,
}

/// Spawns a task that reconciles the pod network with the node's pod CIDR.
pub fn maintain(
    runtime: Arc<dyn Runtime>,
    mut cidr: watch::Receiver<Option<String>>,
    state: watch::Sender<NetworkState>,
    cancel: CancellationToken,
) {
    let work = async move {
        if tokio::time::timeout(CIDR_TIMEOUT, cidr.wait_for(Option::is_some)).await.is_err() {
            state.send_replace(NetworkState::NotReady(NO_CIDR.to_owned()));
        }
        loop {
            let wanted = cidr.borrow_and_update().clone();
            let mut wait = RESYNC_INTERVAL;
            if let Some(range) = wanted {
                let next = match runtime.ensure_network(&range).await {
                    Ok(()) => NetworkState::Ready,
                    Err(error) => {
                        wait = RETRY_DELAY;
                        NetworkState::NotReady(error.to_string())
                    }
                };
                state.send_if_modified(|present| {
                    if *present == next {
                        return false;
                    }
                    if let NetworkState::NotReady(why) = &next {
                        warn!(error = %why, "failed to set up the pod network; retrying");
                    }
                    *present = next;
                    true
                });
            }
            tokio::select! {
                () = tokio::time::sleep(wait) => {}
                changed = cidr.changed() => if changed.is_err() { return },
            }
        }
    };
    tokio::spawn(cancel.run_until_cancelled_owned(work));
}

#[cfg(test)]
#[path = "bridge_test.rs"]
mod tests;
