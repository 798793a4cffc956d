//! ReadIndex batching: concurrent reads share one round of leadership confirmation.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use quorate_store::{Batcher, Fit, Next};
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

use super::Answer;
use crate::state::State;
use crate::waiters::{Waiter, answer_all};

const ROUND_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum wait for a round's index to be applied. Readers have shorter timeouts of their own.
const APPLY_TIMEOUT: Duration = Duration::from_secs(30);

type Reader = Waiter<Answer>;

/// Invariant: a reader is answered only by a round that started after the reader arrived.
pub(super) struct Rounds {
    waiting: Mutex<Batcher<Reader>>,
    round: Box<dyn Fn() -> BoxFuture<'static, Answer> + Send + Sync>,
    state: Option<Arc<State>>,
    runtime: Handle,
    cancel: CancellationToken,
}

impl Rounds {
    /// Rounds run one at a time on the current runtime, until `cancel` fires. Under load, a round
    /// lingers briefly to collect up to `full` readers. If `state` is given, readers are answered
    /// only once it has applied the index.
    pub fn new(
        full: usize,
        state: Option<Arc<State>>,
        cancel: CancellationToken,
        round: impl Fn() -> BoxFuture<'static, Answer> + Send + Sync + 'static,
    ) -> Arc<Self> {
        let (waiting, round) = (Mutex::new(Batcher::with_linger(1, full)), Box::new(round));
        Arc::new(Self { waiting, round, state, runtime: Handle::current(), cancel })
    }

    pub async fn ask(self: &Arc<Self>) -> Answer {
        let (reader, answered) = Waiter::new();
        if self.waiting.lock().push(reader, 1) {
            // The task exits when no reader is waiting. If it panics, its readers get an error and
            // later ones time out.
            self.runtime.spawn(Arc::clone(self).run());
        }
        answered.await.unwrap_or_else(|_| Err(stopping()))
    }

    fn take(&self) -> Option<Vec<Reader>> {
        self.waiting.lock().take(|reader| !reader.is_gone(), |_, _| Fit::Yes)
    }

    async fn run(self: Arc<Self>) {
        while let Some(readers) = self.take() {
            let round = tokio::time::timeout(ROUND_TIMEOUT, (self.round)());
            let answer = match self.cancel.run_until_cancelled(round).await {
                Some(answer) => {
                    answer.unwrap_or_else(|_| Err("timed out waiting for a quorum".into()))
                }
                None => Err(stopping()),
            };
            // Call this before answering, or readers that return immediately would be counted
            // twice.
            let next = self.waiting.lock().next(readers.len());
            match (&self.state, answer) {
                (Some(state), Ok(index)) if state.next_index() <= index => {
                    // Wait for apply in a separate task, so that the next round can start. If the
                    // task panics, its readers get an error.
                    tokio::spawn(answer_applied(Arc::clone(state), index, readers));
                }
                (_, answer) => answer_readers(readers, &answer),
            }
            let go_on = match next {
                Next::Take => true,
                Next::Nothing => false,
                Next::Linger(pause) => {
                    tokio::time::sleep(pause.time).await;
                    self.waiting.lock().resume(pause)
                }
            };
            if !go_on {
                return;
            }
        }
    }
}

fn stopping() -> String {
    "this master is shutting down".into()
}

async fn answer_applied(state: Arc<State>, index: u64, readers: Vec<Reader>) {
    let applied = tokio::time::timeout(APPLY_TIMEOUT, state.wait_applied(index)).await;
    let late = |_| "this master lags behind the leader".to_owned();
    answer_readers(readers, &applied.map(|()| index).map_err(late));
}

fn answer_readers(readers: Vec<Reader>, answer: &Answer) {
    answer_all(readers.into_iter().map(|reader| (reader, answer.clone())));
}

#[cfg(test)]
#[path = "rounds_test.rs"]
mod tests;
