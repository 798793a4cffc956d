//! Concurrency limit for node resyncs after a leader change. A session that waits for a slow agent
//! releases its permit, so that it does not delay the others.

use std::time::Duration;

use tokio::sync::{Semaphore, SemaphorePermit};

/// How long a session keeps its permit while it waits for its agent.
const PERMIT_HOLD_TIMEOUT: Duration = Duration::from_millis(50);

/// A session's permit to resync. It can be released and acquired again.
pub(crate) struct SyncPermit<'a> {
    sync_permits: &'a Semaphore,
    permit: Option<SemaphorePermit<'a>>,
}

impl<'a> SyncPermit<'a> {
    pub async fn take(sync_permits: &'a Semaphore) -> Self {
        let mut sync = Self { sync_permits, permit: None };
        sync.reacquire().await;
        sync
    }

    pub fn release(&mut self) {
        self.permit = None;
    }

    /// Awaits `answer`, and releases the permit if that takes longer than `PERMIT_HOLD_TIMEOUT`, so
    /// that a slow agent does not block other sessions.
    pub async fn wait_for<T>(&mut self, answer: impl Future<Output = T>) -> T {
        tokio::pin!(answer);
        match tokio::time::timeout(PERMIT_HOLD_TIMEOUT, answer.as_mut()).await {
            Ok(answer) => answer,
            Err(_) => {
                self.release();
                answer.await
            }
        }
    }

    /// Acquires a permit, unless one is already held.
    pub async fn reacquire(&mut self) {
        if self.permit.is_none() {
            // Cannot fail: the semaphore is never closed.
            self.permit = self.sync_permits.acquire().await.ok();
        }
    }
}

#[cfg(test)]
#[path = "sync_permit_test.rs"]
mod tests;
