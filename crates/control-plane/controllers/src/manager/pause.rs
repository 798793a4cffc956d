//! Pause switch: stops the controllers and the scheduler without giving up leadership.

use std::sync::Arc;

use tokio::sync::{Mutex, OwnedMutexGuard, watch};

/// Shared between [`crate::lead`] and callers that need the controllers stopped.
#[derive(Clone, Debug, Default)]
pub struct Pause {
    /// Number of callers that hold a pause or wait for one.
    requests: watch::Sender<usize>,
    /// Locked while the controllers run, and during a pause.
    running: Arc<Mutex<()>>,
}

/// Keeps the controllers and the scheduler stopped until it is dropped.
#[derive(Debug)]
pub struct PauseGuard {
    _request: Request,
    _stopped: OwnedMutexGuard<()>,
}

/// Counted in [`Pause::requests`] until dropped.
#[derive(Debug)]
struct Request(watch::Sender<usize>);

impl Drop for Request {
    fn drop(&mut self) {
        self.0.send_modify(|requests| *requests -= 1);
    }
}

impl Pause {
    /// Stops the controllers and the scheduler, and returns once they have stopped. Safe to cancel.
    pub async fn hold(&self) -> PauseGuard {
        self.requests.send_modify(|requests| *requests += 1);
        let request = Request(self.requests.clone());
        let stopped = Arc::clone(&self.running).lock_owned().await;
        PauseGuard { _request: request, _stopped: stopped }
    }

    /// Waits until there is no pause. The controllers may run while the guard is held.
    pub(super) async fn run(&self) -> OwnedMutexGuard<()> {
        // Cannot fail: `self` holds the sender.
        let _ = self.requests.subscribe().wait_for(|requests| *requests == 0).await;
        Arc::clone(&self.running).lock_owned().await
    }

    /// Waits until a pause is requested.
    pub(super) async fn requested(&self) {
        let _ = self.requests.subscribe().wait_for(|requests| *requests > 0).await;
    }
}
