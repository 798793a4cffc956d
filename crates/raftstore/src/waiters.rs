//! Reply channels that know their caller's tokio runtime, so that many callers on another runtime
//! can be woken with a single cross-thread wake-up.

use tokio::runtime::Handle;
use tokio::sync::oneshot;

/// From so many on, one of those on another runtime is woken to wake the others.
const MIN_WAITERS_TO_DELEGATE: usize = 16;

/// Somebody who waits on a runtime of tokio.
pub(crate) struct Waiter<T> {
    answer: oneshot::Sender<T>,
    runtime: Handle,
}

impl<T: Send + 'static> Waiter<T> {
    /// The caller, and where its answer comes. Not to be called outside a runtime.
    pub fn new() -> (Self, oneshot::Receiver<T>) {
        let (answer, answered) = oneshot::channel();
        (Self { answer, runtime: Handle::current() }, answered)
    }

    /// Has it given up?
    pub fn is_gone(&self) -> bool {
        self.answer.is_closed()
    }
}

/// Gives each its answer; those that have given up are no concern.
///
/// To wake many tasks of another runtime from here, one by one, costs more than to wake one there
/// that wakes the others.
pub(crate) fn answer_all<T: Send + 'static>(answers: impl IntoIterator<Item = (Waiter<T>, T)>) {
    let here = Handle::try_current().ok().map(|runtime| runtime.id());
    let answers = answers.into_iter();
    let (near, far): (Vec<_>, Vec<_>) =
        answers.partition(|(waiter, _)| Some(waiter.runtime.id()) == here);
    answer_each(near);
    match far.first() {
        Some((first, _)) if far.len() >= MIN_WAITERS_TO_DELEGATE => {
            let runtime = first.runtime.clone();
            // The task "answers": it cannot fail.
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
