//! Pod bridge: the task that keeps the container runtime's network in place for the node's pod CIDR,
//! and the readiness state that it publishes.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tracing::warn;

use crate::runtime::Runtime;

const RETRY: Duration = Duration::from_secs(2);
/// A network or firewall rule that somebody removed comes back.
const RECHECK: Duration = Duration::from_secs(60);

/// Can sandboxes get addresses?
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Network {
    /// Not yet, or not any more; why.
    Waiting(String),
    /// Yes.
    Ready,
}

/// Keeps the pod network in the range that the cluster gave.
pub fn maintain(
    runtime: Arc<dyn Runtime>,
    mut cidr: watch::Receiver<Option<String>>,
    state: watch::Sender<Network>,
    cancel: CancellationToken,
) {
    let work = async move {
        loop {
            let wanted = cidr.borrow_and_update().clone();
            let mut wait = RECHECK;
            if let Some(range) = wanted {
                let next = match runtime.ensure_network(&range).await {
                    Ok(()) => Network::Ready,
                    Err(error) => {
                        wait = RETRY;
                        Network::Waiting(error.to_string())
                    }
                };
                state.send_if_modified(|present| {
                    if *present == next {
                        return false;
                    }
                    if let Network::Waiting(why) = &next {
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
