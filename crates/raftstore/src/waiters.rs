//! Reply channels that know their caller's tokio runtime, so that many callers on another runtime
//! can be woken with a single cross-thread wake-up.

use tokio::runtime::Handle;
use tokio::sync::oneshot;

/// With at least this many waiters on another runtime, one task spawned there wakes them all.
const MIN_WAITERS_TO_DELEGATE: usize = 16;

/// The reply channel of a waiting caller, and the caller's tokio runtime.
pub(crate) struct Waiter<T> {
    answer: oneshot::Sender<T>,
    runtime: Handle,
}

impl<T: Send + 'static> Waiter<T> {
    /// Creates a waiter and the receiver for its reply. Must be called within a tokio runtime.
    pub fn new() -> (Self, oneshot::Receiver<T>) {
        let (answer, answered) = oneshot::channel();
        (Self { answer, runtime: Handle::current() }, answered)
    }

    pub fn is_gone(&self) -> bool {
        self.answer.is_closed()
    }
}

/// Sends each waiter its reply, ignoring callers that have stopped waiting.
///
/// Waking many tasks on another runtime one by one costs more than spawning a task there to wake
/// them.
pub(crate) fn answer_all<T: Send + 'static>(answers: impl IntoIterator<Item = (Waiter<T>, T)>) {
    let here = Handle::try_current().ok().map(|runtime| runtime.id());
    let answers = answers.into_iter();
    let (near, far): (Vec<_>, Vec<_>) =
        answers.partition(|(waiter, _)| Some(waiter.runtime.id()) == here);
    answer_each(near);
    match far.first() {
        Some((first, _)) if far.len() >= MIN_WAITERS_TO_DELEGATE => {
            let runtime = first.runtime.clone();
            runtime.spawn(async move { answer_each(far) });
        }
        _ => answer_each(far),
    }
}

fn answer_each<T>(answers: Vec<(Waiter<T>, T)>) {
    for (waiter, answer) in answers {
        let _ = waiter.answer.send(answer);
    }
}

#[cfg(test)]
#[path = "waiters_test.rs"]
mod tests;
