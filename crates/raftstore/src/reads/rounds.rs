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

/// Longest round.
const ROUND_TIMEOUT: Duration = Duration::from_secs(2);
/// Longest wait until a round's index is applied; readers give up earlier by themselves.
const APPLY_TIMEOUT: Duration = Duration::from_secs(30);

type Reader = Waiter<Answer>;

/// Invariant: a reader is answered by a round that began after it came.
pub(super) struct Rounds {
    waiting: Mutex<Batcher<Reader>>,
    /// Makes one, for so many readers.
    round: Box<dyn Fn(usize) -> BoxFuture<'static, Answer> + Send + Sync>,
    state: Option<Arc<State>>,
    runtime: Handle,
    cancel: CancellationToken,
}

impl Rounds {
    /// One at a time, on this runtime, until `cancel`. When many ask again as soon as they are answered,
    /// a round waits a moment for up to `full` of them. With a state, answers come when the index is
    /// applied to it.
    pub fn new(
        full: usize,
        state: Option<Arc<State>>,
        cancel: CancellationToken,
        round: impl Fn(usize) -> BoxFuture<'static, Answer> + Send + Sync + 'static,
    ) -> Arc<Self> {
        let (waiting, round) = (Mutex::new(Batcher::with_linger(1, full)), Box::new(round));
        Arc::new(Self { waiting, round, state, runtime: Handle::current(), cancel })
    }

    pub async fn ask(self: &Arc<Self>) -> Answer {
        let (reader, answered) = Waiter::new();
        if self.waiting.lock().push(reader, 1) {
            // The task "read index": ends when nobody waits. When it fails, its readers get an error,
            // and later ones run out of time.
            self.runtime.spawn(Arc::clone(self).run());
        }
        answered.await.unwrap_or_else(|_| Err(stopping()))
    }

    fn take(&self) -> Option<Vec<Reader>> {
        self.waiting.lock().take(|reader| !reader.is_gone(), |_, _| Fit::Yes)
    }

    async fn run(self: Arc<Self>) {
        while let Some(readers) = self.take() {
            let round = tokio::time::timeout(ROUND_TIMEOUT, (self.round)(readers.len()));
            let answer = match self.cancel.run_until_cancelled(round).await {
                Some(answer) => {
                    answer.unwrap_or_else(|_| Err("timed out waiting for a quorum".into()))
                }
                None => Err(stopping()),
            };
            // First, or those who are back at once would count twice.
            let next = self.waiting.lock().next(readers.len());
            match (&self.state, answer) {
                (Some(state), Ok(index)) if state.next_index() <= index => {
                    // The task "read apply": when it fails, its readers get an error. The next
                    // round need not wait for it.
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
