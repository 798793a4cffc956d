//! Concurrency limit for writes that may use much CPU time or memory.
//!
//! They run off Tokio's worker threads, which stay free for health checks, heartbeats and small
//! requests. The limit is per process, as CPUs and memory are.

use std::future::poll_fn;
use std::pin::Pin;
use std::time::Duration;

use quorate_objects::{Kind, kinds};
use quorate_registry::Registry;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::Semaphore;

/// A write of more bytes than this, in its body and the stored object together, is expensive.
const CHEAP_BYTES: usize = 16 << 10;
/// Expensive writes at once. Each takes a permit for every [`PERMIT_BYTES`], since a parsed object
/// can take a hundred times the memory of its text.
const PERMITS: u32 = 16;
const PERMIT_BYTES: usize = 256 << 10;
/// Time that a write waits for its permits.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(5);
/// Time after which a small write that may be waiting for a webhook returns its permit.
const RELEASE_AFTER: Duration = Duration::from_secs(1);

static WRITE_PERMITS: Semaphore = Semaphore::const_new(PERMITS as usize);

/// The write was not started.
#[derive(Debug, thiserror::Error)]
#[error("too many large writes are in flight; try again in a moment")]
pub(crate) struct Overloaded;

/// What a write is expected to cost, in permits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Cost {
    permits: u32,
    /// Whether the write keeps them however long it takes.
    kept: bool,
}

impl Cost {
    /// Cost of the cheapest write that counts as expensive.
    pub const MIN_EXPENSIVE: Self = Self { permits: 1, kept: true };

    /// Of working on so many bytes.
    pub fn of_bytes(bytes: usize) -> Self {
        let permits = if bytes > CHEAP_BYTES { bytes.div_ceil(PERMIT_BYTES) } else { 0 };
        Self { permits: u32::try_from(permits).unwrap_or(PERMITS).min(PERMITS), kept: true }
    }

    /// Of a write with a body of `bytes` to an object that may exist. Schemas and their patterns can
    /// make the smallest one expensive.
    pub fn of_write(
        registry: &Registry,
        kind: &'static Kind,
        namespace: &str,
        name: &str,
        bytes: usize,
    ) -> Self {
        let stored = registry.cache().get(kind, namespace, name);
        let schema = kind.is_custom() || *kind == kinds::CUSTOM_RESOURCE_DEFINITION;
        let by_size = Self::of_bytes(bytes + stored.map_or(0, |object| object.json.len()));
        if by_size.permits > 0 || !schema {
            return by_size;
        }
        // Writes behind a hanging webhook must not block those of all other custom resources.
        Self { permits: 1, kept: !registry.has_webhooks() }
    }

    /// Runs `work`, which must not ask for permits itself.
    pub fn run<T>(
        self,
        work: impl Future<Output = T>,
    ) -> impl Future<Output = Result<T, Overloaded>> {
        // Boxed, or each future around this one would have room for it twice.
        self.run_pinned(Box::pin(work))
    }

    async fn run_pinned<F: Future>(self, mut work: Pin<Box<F>>) -> Result<F::Output, Overloaded> {
        if self.permits == 0 {
            return Ok(work.await);
        }
        let acquire = WRITE_PERMITS.acquire_many(self.permits);
        let permits = tokio::time::timeout(QUEUE_TIMEOUT, acquire).await.map_err(|_| Overloaded)?;
        let threaded = Handle::current().runtime_flavor() == RuntimeFlavor::MultiThread;
        let mut run = poll_fn(|context| {
            if threaded {
                tokio::task::block_in_place(|| work.as_mut().poll(context))
            } else {
                work.as_mut().poll(context)
            }
        });
        if self.kept {
            return Ok(run.await);
        }
        if let Ok(output) = tokio::time::timeout(RELEASE_AFTER, &mut run).await {
            return Ok(output);
        }
        drop(permits);
        Ok(run.await)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// On the only worker thread the write would wait forever for the task that it has spawned.
    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn other_tasks_run_while_an_expensive_write_computes() {
        let write = Cost::MIN_EXPENSIVE.run(async {
            let (sender, receiver) = std::sync::mpsc::channel();
            tokio::spawn(async move { sender.send(()) });
            receiver.recv_timeout(Duration::from_secs(20))
        });
        assert_eq!(tokio::spawn(write).await.unwrap().unwrap(), Ok(()));
    }

    #[tokio::test]
    async fn small_writes_that_wait_make_room_for_others() {
        let writes = PERMITS as usize + 1;
        let all_started = tokio::sync::Barrier::new(writes);
        let cost = Cost { permits: 1, kept: false };
        let all = futures::future::try_join_all((0..writes).map(|_| cost.run(all_started.wait())));
        assert_eq!(all.await.unwrap().len(), writes);
    }

    #[test]
    fn cost_grows_with_size() {
        let costs = [CHEAP_BYTES, CHEAP_BYTES + 1, 2 << 20, usize::MAX].map(Cost::of_bytes);
        assert_eq!(costs.map(|cost| cost.permits), [0, 1, 8, PERMITS]);
    }
}
