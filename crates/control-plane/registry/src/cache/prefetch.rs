//! Prefetcher: decodes nodes, and pods that reference other objects, in the background on every
//! master, once they have been unchanged for a short time.
//!
//! A new leader's node sessions read all of them before they send assignments. Decoding them at
//! that point would take longer than the election.

use std::sync::{Arc, Weak};
use std::time::Duration;

use quorate_objects::kinds;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::object::reference_scan::may_have_references;
use crate::object::{Object, typed_cache};

/// How long an object must stay unchanged before it is worth decoding.
const SETTLE_TIME: Duration = Duration::from_secs(2);
/// Objects that can be queued; further ones are decoded when they are first read.
const QUEUE_CAPACITY: usize = 256 * 1024;
/// Objects decoded before yielding to other tasks.
const DECODES_PER_YIELD: usize = 64;
/// Longer than the controllers' resync interval, so that what they read stays decoded.
const IDLE_TIME: Duration = Duration::from_secs(60);

type QueuedObject = (Instant, Weak<Object>);

/// Queue through which the reflector submits new objects for prefetching.
pub(crate) struct Prefetcher(mpsc::Sender<QueuedObject>);

impl Prefetcher {
    /// Starts the tasks "cache warmer" and "idle eviction", which exit on `cancel`.
    pub fn start(cancel: CancellationToken) -> Self {
        let (sender, noted) = mpsc::channel(QUEUE_CAPACITY);
        tokio::spawn(cancel.clone().run_until_cancelled_owned(evict_idle()));
        tokio::spawn(cancel.run_until_cancelled_owned(run(noted)));
        Self(sender)
    }

    pub fn note(&self, object: &Arc<Object>) {
        if *object.kind == kinds::POD || *object.kind == kinds::NODE {
            // If the queue is full, the object is decoded on its first read instead.
            let _ = self.0.try_send((Instant::now(), Arc::downgrade(object)));
        }
    }
}

async fn evict_idle() {
    loop {
        tokio::time::sleep(IDLE_TIME).await;
        typed_cache::evict_idle();
    }
}

async fn run(mut noted: mpsc::Receiver<QueuedObject>) {
    let mut decoded = 0;
    while let Some((at, object)) = noted.recv().await {
        tokio::time::sleep_until(at + SETTLE_TIME).await;
        // Skip objects that have been replaced and dropped. `decode_ahead` skips those that only
        // the history still holds.
        let Some(object) = object.upgrade() else { continue };
        if *object.kind == kinds::NODE || may_have_references(&object) {
            object.decode_ahead();
        }
        decoded += 1;
        if decoded % DECODES_PER_YIELD == 0 {
            tokio::task::yield_now().await;
        }
    }
}
