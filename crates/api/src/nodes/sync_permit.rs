//! Concurrency limit for node resyncs after a leader change. A session that waits for a slow agent
//! releases its permit, so that it does not delay the others.

use std::time::Duration;

use tokio::sync::{Semaphore, SemaphorePermit};

/// How long a session has its turn while it waits for its agent.
const AT_ONCE: Duration = Duration::from_millis(50);

/// One of the turns, while a session has it.
pub(super) struct Turn<'a> {
    turns: &'a Semaphore,
    permit: Option<SemaphorePermit<'a>>,
}

impl<'a> Turn<'a> {
    pub async fn take(turns: &'a Semaphore) -> Self {
        let mut turn = Self { turns, permit: None };
        turn.again().await;
        turn
    }

    /// Lets others go on.
    pub fn pass(&mut self) {
        self.permit = None;
    }

    /// Waits for what its agent does; one that takes its time keeps nobody else waiting.
    pub async fn wait_for<T>(&mut self, answer: impl Future<Output = T>) -> T {
        tokio::pin!(answer);
        match tokio::time::timeout(AT_ONCE, answer.as_mut()).await {
            Ok(answer) => answer,
            Err(_) => {
                self.pass();
                answer.await
            }
        }
    }

    /// Waits for a turn, unless it has one.
    pub async fn again(&mut self) {
        if self.permit.is_none() {
            // Nobody closes it.
            self.permit = self.turns.acquire().await.ok();
        }
    }
}

#[cfg(test)]
#[path = "sync_permit_test.rs"]
mod tests;
