//! Controller runtime: the [`Controller`] trait, the worker loop that reconciles queued keys, and
//! the periodic resync.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::FutureExt as _;
use quorate_registry::ObjectEvent;
use tokio::sync::{Semaphore, watch};
use tokio_util::sync::CancellationToken;

use crate::framework::context::Context;
use crate::framework::error::ControllerError;
use crate::framework::queue::{Key, WorkQueue};

/// What to do with a key after it was reconciled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Requeue {
    /// Nothing: an event will wake it.
    Done,
    /// Look again after this time.
    After(Duration),
}

/// A controller brings the world nearer to what objects say, one key at a time.
///
/// Invariant: `reconcile` takes no input but the key. Events only wake it; it reads the cache,
/// which is at least as new as everything this controller has written.
#[async_trait]
pub trait Controller: Send + Sync + 'static {
    /// For logs.
    fn name(&self) -> &'static str;

    /// The keys to reconcile because of a watch event.
    fn keys_for_event(&self, event: &ObjectEvent) -> Vec<Key>;

    /// All keys, for a resync.
    fn all_keys(&self) -> Vec<Key>;

    /// The resync interval; `None`: the default.
    fn interval(&self) -> Option<Duration> {
        None
    }

    /// How many keys may be worked on at the same time; `None`: the common number.
    fn workers(&self) -> Option<usize> {
        None
    }

    /// Brings one key nearer to what it shall be.
    ///
    /// # Errors
    /// Anything that makes it worthwhile to try again later.
    async fn reconcile(&self, key: &Key) -> Result<Requeue, ControllerError>;
}

/// Works on the keys of one controller until cancelled.
///
/// Invariant: a panic over one object is that object's failure, and ends no other work. The next
/// leader would meet the same object.
pub(crate) async fn work(
    controller: Arc<dyn Controller>,
    queue: Arc<WorkQueue>,
    context: Arc<Context>,
    cancel: CancellationToken,
) {
    loop {
        let key = tokio::select! {
            () = cancel.cancelled() => return,
            key = queue.next() => key,
        };
        let attempt = AssertUnwindSafe(async {
            context.caught_up().await?;
            controller.reconcile(&key).await
        });
        let result = tokio::select! {
            () = cancel.cancelled() => return,
            result = attempt.catch_unwind() => result,
        };
        let Ok(result) = result else {
            // Where and why is in the log already, as of every panic.
            tracing::error!(controller = controller.name(), %key, "reconcile panicked; requeueing");
            queue.failed(&key);
            continue;
        };
        match result {
            Ok(Requeue::Done) => queue.done(&key, None),
            Ok(Requeue::After(wait)) => queue.done(&key, Some(wait)),
            Err(error) => {
                let controller = controller.name();
                if let ControllerError::Fenced(_) = error {
                    tracing::info!(controller, %key, %error, "write fenced; stopping controllers");
                    cancel.cancel();
                    return;
                }
                if error.is_benign() {
                    tracing::debug!(controller, %key, %error, "failed to reconcile");
                } else {
                    tracing::warn!(controller, %key, %error, "failed to reconcile");
                }
                queue.failed(&key);
            }
        }
    }
}

/// Enqueues all keys immediately and then periodically, until cancelled. `turns` limits how many
/// controllers resync at the same time. `missed` signals lost watch events, which only a resync
/// recovers from.
pub(crate) async fn resync_loop(
    controller: Arc<dyn Controller>,
    queue: Arc<WorkQueue>,
    interval: Duration,
    turns: Arc<Semaphore>,
    mut missed: watch::Receiver<()>,
    cancel: CancellationToken,
) {
    let mut ticks = tokio::time::interval(interval);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            () = cancel.cancelled() => return,
            _ = ticks.tick() => {}
            // One that comes during a pass is seen after it.
            Ok(()) = missed.changed() => {}
        }
        let turn = tokio::select! {
            () = cancel.cancelled() => return,
            turn = turns.acquire() => turn,
        };
        // To look at every object takes longer than the tasks of this runtime may wait.
        let controller = Arc::clone(&controller);
        let keys = tokio::task::spawn_blocking(move || controller.all_keys()).await;
        drop(turn);
        match keys {
            Ok(keys) => keys.into_iter().for_each(|key| queue.add(key)),
            Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            // The process ends.
            Err(_) => return,
        }
    }
}

#[cfg(test)]
#[path = "controller_test.rs"]
mod tests;
