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

static WRITE_PERMITS: Semaphore = Semaphore::const_new(PERMITS as usize);

/// The write was not started.
#[derive(Debug, thiserror::Error)]
#[error("too many large writes are in flight; try again in a moment")]
pub(crate) struct Overloaded;

/// What a write is expected to cost, in permits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Cost(u32);

impl Cost {
    /// Cost of the cheapest write that counts as expensive.
    pub const MIN_EXPENSIVE: Self = Self(1);

    /// Of working on so many bytes.
    pub fn of_bytes(bytes: usize) -> Self {
        let permits = if bytes > CHEAP_BYTES { bytes.div_ceil(PERMIT_BYTES) } else { 0 };
        Self(u32::try_from(permits).unwrap_or(PERMITS).min(PERMITS))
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
        Self::of_bytes(bytes + stored.map_or(0, |object| object.json.len()))
            .max(Self(schema.into()))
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
        if self.0 == 0 {
            return Ok(work.await);
        }
        let permits = tokio::time::timeout(QUEUE_TIMEOUT, WRITE_PERMITS.acquire_many(self.0)).await;
        let _permits = permits.map_err(|_| Overloaded)?;
        if Handle::current().runtime_flavor() != RuntimeFlavor::MultiThread {
            return Ok(work.await);
        }
        Ok(poll_fn(|context| tokio::task::block_in_place(|| work.as_mut().poll(context))).await)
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

    #[test]
    fn cost_grows_with_size() {
        let costs = [CHEAP_BYTES, CHEAP_BYTES + 1, 2 << 20, usize::MAX].map(Cost::of_bytes);
        assert_eq!(costs, [Cost(0), Cost(1), Cost(8), Cost(PERMITS)]);
    }
}
