//! Executor for the requests of one HTTP/2 connection.
//!
//! hyper spawns a task per request. For a cheap etcd KV call, the spawn, the thread wake-up and the
//! handoff back to the connection are a third of its cost. Such calls run inline in the
//! connection's task.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::task::{Context, Poll, Wake, Waker};

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::task::AtomicWaker;
use futures::{FutureExt as _, StreamExt as _};
use parking_lot::Mutex;

/// Rounds of reading, handling and writing before the task yields to others.
const ROUNDS_PER_POLL: usize = 2;

/// hyper's executor for one connection. Cheap to clone.
#[derive(Clone, Default)]
pub(super) struct InlineExecutor(Arc<Mutex<NewCalls>>);

#[derive(Default)]
struct NewCalls {
    next_is_light: bool,
    light: Vec<BoxFuture<'static, ()>>,
    /// Counts spawned calls: each holds a clone until it finishes.
    spawned: Arc<()>,
}

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for InlineExecutor {
    fn execute(&self, call: F) {
        let mut new = self.0.lock();
        if std::mem::take(&mut new.next_is_light) {
            new.light.push(Box::pin(call));
        } else {
            // If the task fails, its HTTP/2 stream is reset.
            let counted = Arc::clone(&new.spawned);
            tokio::spawn(call.map(|()| drop(counted)));
        }
    }
}

impl InlineExecutor {
    /// Marks the request that hyper is passing to the service, and will execute next, to run
    /// inline. The request must not block its thread for long.
    pub fn next_is_light(&self) {
        self.0.lock().next_is_light = true;
    }

    /// The number of open calls that have a task of their own, such as watches.
    pub fn spawned_calls(&self) -> usize {
        Arc::strong_count(&self.0.lock().spawned) - 1
    }

    /// Drives the connection and its inline calls until the connection closes.
    pub async fn beside<T>(&self, connection: impl Future<Output = T>) -> T {
        let mut connection = pin!(connection);
        let mut light = FuturesUnordered::new();
        let task = Arc::new(Task::default());
        let ((io, io_waker), (calls, calls_waker)) = (SubTask::of(&task), SubTask::of(&task));
        let turn = |context: &mut Context<'_>| {
            task.waker.register(context.waker());
            task.running.store(true, SeqCst);
            for _ in 0..ROUNDS_PER_POLL {
                // Poll up to twice, because `FuturesUnordered` wakes itself after polling all of
                // its futures.
                for _ in (0..2).take_while(|_| calls.woken.swap(false, SeqCst)) {
                    // Tokio's per-task cooperative budget is too small for hundreds of calls.
                    // Opting out is safe because their number is bounded.
                    let all = tokio::task::unconstrained(light.by_ref().count());
                    let _ = pin!(all).poll(&mut Context::from_waker(&calls_waker));
                }
                if io.woken.swap(false, SeqCst) {
                    let ended = connection.as_mut().poll(&mut Context::from_waker(&io_waker));
                    if ended.is_ready() {
                        return ended;
                    }
                    let new = &mut self.0.lock().light;
                    calls.woken.fetch_or(!new.is_empty(), SeqCst);
                    light.extend(new.drain(..));
                }
            }
            // Clear `running` before reading `woken`, the reverse of `wake_by_ref`, so that no
            // wake-up is lost.
            task.running.store(false, SeqCst);
            if io.woken.load(SeqCst) || calls.woken.load(SeqCst) {
                context.waker().wake_by_ref();
            }
            Poll::Pending
        };
        let ended = poll_fn(turn).await;
        // Unstarted calls hold a reference to this executor. Drop them to break the cycle.
        let unstarted = std::mem::take(&mut self.0.lock().light);
        drop(unstarted);
        ended
    }
}

#[derive(Default)]
struct Task {
    waker: AtomicWaker,
    running: AtomicBool,
}

/// The connection, or its set of inline calls. They wake each other directly, because Tokio would
/// wake another thread for a task that is woken while it runs.
struct SubTask {
    task: Arc<Task>,
    woken: AtomicBool,
}

impl SubTask {
    fn of(task: &Arc<Task>) -> (Arc<Self>, Waker) {
        let part = Arc::new(Self { task: Arc::clone(task), woken: AtomicBool::new(true) });
        (Arc::clone(&part), part.into())
    }
}

impl Wake for SubTask {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.woken.store(true, SeqCst);
        if !self.task.running.load(SeqCst) {
            self.task.waker.wake();
        }
    }
}

#[cfg(test)]
mod tests {
    use hyper::rt::Executor as _;
    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn spawned_call_is_counted_until_finished() {
        let calls = InlineExecutor::default();
        let (end, ended) = oneshot::channel::<()>();
        calls.execute(ended.map(drop));
        calls.next_is_light();
        calls.execute(std::future::pending());
        tokio::task::yield_now().await;
        assert_eq!(calls.spawned_calls(), 1);
        drop(end);
        tokio::task::yield_now().await;
        assert_eq!(calls.spawned_calls(), 0);
    }
}
