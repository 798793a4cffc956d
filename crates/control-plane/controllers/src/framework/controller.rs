//! Controller runtime: the [`Controller`] trait, the worker loop that reconciles queued keys, and
//! the periodic resync.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use quorate_registry::ObjectEvent;
use tokio::sync::{Semaphore, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::Instrument as _;

use crate::framework::context::Context;
use crate::framework::error::ControllerError;
use crate::framework::queue::{Key, WorkQueue};

/// A reconciliation that takes longer may be waiting for an admission webhook.
const SLOW_AFTER: Duration = Duration::from_millis(250);
/// Maximum number of slow reconciliations that one worker keeps in flight.
const MAX_IN_FLIGHT: usize = 64;

/// What to do with a key after it was reconciled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Requeue {
    /// Do not requeue; wait for the next event or resync.
    Done,
    /// Requeue after this delay.
    After(Duration),
}

impl Requeue {
    /// At once if work remains, and otherwise after `wait`, if there is one.
    #[must_use]
    pub fn of(has_more: bool, wait: Option<Duration>) -> Self {
        if has_more { Self::After(Duration::ZERO) } else { wait.map_or(Self::Done, Self::After) }
    }
}

/// A controller reconciles actual state with desired state, one key at a time.
///
/// Invariant: the key is the only input of `reconcile`; events only trigger it. It reads from the
/// cache, which reflects all of this controller's earlier writes.
#[async_trait]
pub trait Controller: Send + Sync + 'static {
    /// A unique name, for logs and metrics.
    fn name(&self) -> &'static str;

    /// The keys to reconcile because of a watch event.
    fn keys_for_event(&self, event: &ObjectEvent) -> Vec<Key>;

    /// All keys, for a resync.
    fn all_keys(&self) -> Vec<Key>;

    /// The resync interval, or `None` for the default.
    fn interval(&self) -> Option<Duration> {
        None
    }

    /// How many keys may be reconciled concurrently, or `None` for the default.
    fn workers(&self) -> Option<usize> {
        None
    }

    /// Reconciles one key.
    ///
    /// # Errors
    /// Any error requeues the key with backoff, except `Fenced`, which stops the controllers.
    async fn reconcile(&self, key: &Key) -> Result<Requeue, ControllerError>;
}

/// Worker loop: reconciles the keys of one controller, one at a time, until cancelled.
///
/// In a cluster with admission webhooks, the worker takes the next key while a slow reconciliation
/// continues, so that objects behind a hanging webhook cannot occupy all workers. Controllers that
/// set their own number of workers rely on that bound, and keep it.
pub(crate) async fn work(
    controller: Arc<dyn Controller>,
    queue: Arc<WorkQueue>,
    context: Arc<Context>,
    cancel: CancellationToken,
) {
    let mut running = FuturesUnordered::new();
    let mut latest = 0_u64;
    // When the latest reconciliation will count as slow. `None` once it is slow or has finished.
    let mut slow_at: Option<Instant> = None;
    let mut overlap = false;
    loop {
        let free =
            running.is_empty() || (overlap && slow_at.is_none() && running.len() < MAX_IN_FLIGHT);
        let deadline = slow_at.unwrap_or_else(Instant::now);
        tokio::select! {
            biased;
            () = cancel.cancelled() => return,
            Some(number) = running.next() => {
                if number == latest {
                    slow_at = None;
                }
            }
            () = tokio::time::sleep_until(deadline), if slow_at.is_some() => slow_at = None,
            key = queue.next(), if free => {
                latest += 1;
                overlap = controller.workers().is_none() && context.registry().has_webhooks();
                slow_at = overlap.then(|| Instant::now() + SLOW_AFTER);
                running.push(process(&*controller, &queue, &context, &cancel, key, latest));
            }
        }
    }
}

/// Reconciles one key and reports the result to the queue. Returns `number`.
///
/// Invariant: a panic fails only this key and stops no other work, because the next leader would
/// panic on the same object.
async fn process(
    controller: &dyn Controller,
    queue: &WorkQueue,
    context: &Context,
    cancel: &CancellationToken,
    key: Key,
    number: u64,
) -> u64 {
    let attempt = AssertUnwindSafe(async {
        context.caught_up().await?;
        controller.reconcile(&key).await
    });
    let name = controller.name();
    let span = tracing::debug_span!("reconcile", controller = name, %key);
    let result = attempt.catch_unwind().instrument(span).await;
    match result {
        Ok(Ok(Requeue::Done)) => queue.done(&key, None),
        Ok(Ok(Requeue::After(wait))) => queue.done(&key, Some(wait)),
        Ok(Err(error @ ControllerError::Fenced(_))) => {
            tracing::info!(controller = name, %key, %error, "write fenced; stopping controllers");
            cancel.cancel();
        }
        Ok(Err(error)) => {
            if error.is_benign() {
                tracing::debug!(controller = name, %key, %error, "failed to reconcile");
            } else {
                tracing::warn!(controller = name, %key, %error, "failed to reconcile");
            }
            queue.failed(&key);
        }
        Err(_) => {
            // The panic's location and message are already logged.
            tracing::error!(controller = name, %key, "reconcile panicked; requeueing");
            queue.failed(&key);
        }
    }
    number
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
            // A signal that arrives during a resync triggers another resync afterwards.
            Ok(()) = missed.changed() => {}
        }
        let turn = tokio::select! {
            () = cancel.cancelled() => return,
            turn = turns.acquire() => turn,
        };
        // Scanning every object would block the async runtime for too long.
        let controller = Arc::clone(&controller);
        let keys = quorate_host::spawn_blocking(move || controller.all_keys()).await;
        drop(turn);
        match keys {
            Ok(keys) => keys.into_iter().for_each(|key| queue.add(key)),
            Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            // The runtime is shutting down.
            Err(_) => return,
        }
    }
}

#[cfg(test)]
#[path = "controller_test.rs"]
mod tests;
