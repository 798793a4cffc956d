//! Connection shedding: a master that has lost the leader sends its clients to one that has not.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use quorate_registry::LeaderContact;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// Time for stale reads and the last events of watches. Other requests are waiting for the leader.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(500);
/// Callers of these methods want this very master.
const PINNING_METHODS: &[&str] =
    &["/quorate.v1.Cluster/Status", "/quorate.v1.Cluster/Probe", "/quorate.v1.Nodes/Session"];

/// What makes the server close connections.
pub struct CloseSignals {
    /// Also closes the port.
    pub shutdown: CancellationToken,
    /// Closes those that are open when it turns to [`LeaderContact::Bypassed`]. A client that comes
    /// back may have no other master.
    pub leader: watch::Receiver<LeaderContact>,
}

/// Decides when one connection is shed.
pub(super) struct Shedder {
    /// Starts the connection's graceful shutdown.
    pub drain: CancellationToken,
    leader: watch::Receiver<LeaderContact>,
    pinned: AtomicBool,
}

impl Shedder {
    pub fn new(signals: &CloseSignals) -> Self {
        let (drain, leader) = (signals.shutdown.child_token(), signals.leader.clone());
        Self { drain, leader, pinned: AtomicBool::new(false) }
    }

    pub fn note_request(&self, path: &str) {
        if PINNING_METHODS.contains(&path) {
            self.pinned.store(true, Relaxed);
        }
    }

    /// Resolves when the connection was shed, and has had its time to drain.
    pub async fn shed(&self) {
        let mut leader = self.leader.clone();
        let _ = leader.wait_for(|contact| *contact != LeaderContact::Bypassed).await;
        let is_bypassed =
            leader.wait_for(|contact| *contact == LeaderContact::Bypassed).await.is_ok();
        if !is_bypassed || self.pinned.load(Relaxed) {
            std::future::pending::<()>().await;
        }
        self.drain.cancel();
        tokio::time::sleep(DRAIN_TIMEOUT).await;
    }
}

#[cfg(test)]
#[path = "shed_test.rs"]
mod tests;
