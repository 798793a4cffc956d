//! Concurrency limit for writes that may use much CPU time or memory.
//!
//! These writes run off Tokio's worker threads, which stay free for health checks, heartbeats and
//! small requests. The limit is per process, like CPUs and memory. Permits are shared fairly
//! between users.

use std::future::poll_fn;
use std::pin::Pin;
use std::time::Duration;

use quorate_objects::{Kind, count, kinds};
use quorate_process_local::ProcessLocal;
use quorate_registry::{Registry, RegistryError};
use quorate_serve::concurrency::USER_BUCKETS;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::{Mutex, Semaphore};

use crate::served_kind::ServedKind;

/// A write is expensive if its body plus the stored object exceed this size.
const CHEAP: Size = Size { bytes: 16 << 10, values: 8 << 10 };
/// Total permits for expensive writes. A write takes one permit per [`PERMIT`] of bytes or of
/// values, whichever count is higher.
const PERMITS: u32 = 16;
/// The size that one permit covers. Two maximum-size bodies take all permits.
const PERMIT: Size = Size { bytes: 256 << 10, values: count::MAX / 8 };
/// How long a write waits for its permits.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(5);
/// A small write that may be waiting for a webhook releases its permit after this long.
const RELEASE_AFTER: Duration = Duration::from_secs(1);

static WRITE_PERMITS: ProcessLocal<Semaphore> =
    ProcessLocal::new(|| Semaphore::new(PERMITS as usize));
/// Per-user queues, so that only one write per user bucket waits for [`WRITE_PERMITS`] at a time.
static USER_QUEUES: ProcessLocal<[Mutex<()>; USER_BUCKETS]> =
    ProcessLocal::new(|| [const { Mutex::const_new(()) }; USER_BUCKETS]);

tokio::task_local! {
    static USER_BUCKET: usize;
}

/// Runs `request` with its expensive writes queued under the given user bucket.
pub(crate) fn on_behalf_of<F: Future>(
    bucket: usize,
    request: F,
) -> impl Future<Output = F::Output> {
    USER_BUCKET.scope(bucket % USER_BUCKETS, request)
}

/// The write timed out waiting for permits and was not started.
#[derive(Debug, thiserror::Error)]
#[error("too many large writes are in flight; try again in a moment")]
pub(crate) struct Overloaded;

/// The size of a body or a stored object.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Size {
    pub bytes: usize,
    /// Number of values in the document; see [`count`].
    pub values: usize,
}

impl Size {
    pub fn of_json(text: &[u8]) -> Self {
        Self { bytes: text.len(), values: count::of_json(text) }
    }
}

/// The estimated cost of a write, in permits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Cost {
    permits: u32,
    /// Whether the write holds its permits until it finishes, even past [`RELEASE_AFTER`].
    kept: bool,
}

impl Cost {
    /// Cost of the cheapest write that counts as expensive.
    pub const MIN_EXPENSIVE: Self = Self { permits: 1, kept: true };

    /// Cost of a request that changes no stored object. Like the other constructors, rejects a body
    /// with too many values.
    pub fn of_body(body: Size) -> Result<Self, RegistryError> {
        Self::of_sizes(body, Size::default())
    }

    /// Cost of a write to an object that may already exist. Schema validation, with its regex
    /// patterns, can make even a tiny CRD or custom resource expensive.
    pub fn of_write(
        registry: &Registry,
        kind: &'static Kind,
        namespace: &str,
        name: &str,
        body: Size,
    ) -> Result<Self, RegistryError> {
        let stored = registry.cache().get(kind, namespace, name);
        let stored = stored.map(|object| Size::of_json(&object.json)).unwrap_or_default();
        let schema = kind.is_custom() || *kind == kinds::CUSTOM_RESOURCE_DEFINITION;
        let by_size = Self::of_sizes(body, stored)?;
        if by_size.permits > 0 || !schema {
            return Ok(by_size);
        }
        // Writes stuck on a hanging webhook must not block writes to other custom resources.
        Ok(Self { permits: 1, kept: !registry.has_webhooks() })
    }

    /// Cost of writing the object given as JSON text.
    pub fn of_object(registry: &Registry, json: &[u8]) -> Result<Self, RegistryError> {
        #[derive(Default, serde::Deserialize)]
        #[serde(default, rename_all = "camelCase")]
        struct Header {
            api_version: String,
            kind: String,
            metadata: Names,
        }
        #[derive(Default, serde::Deserialize)]
        #[serde(default)]
        struct Names {
            namespace: Option<String>,
            name: Option<String>,
        }
        let size = Size::of_json(json);
        let Ok(Header { api_version, kind, metadata }) = serde_json::from_slice(json) else {
            let permits = Self::of_body(size)?.permits.max(Self::MIN_EXPENSIVE.permits);
            return Ok(Self { permits, kept: true });
        };
        let Some(kind) = ServedKind::find(&api_version, &kind) else { return Self::of_body(size) };
        let [namespace, name] = [metadata.namespace, metadata.name].map(Option::unwrap_or_default);
        Self::of_write(registry, kind.stored, &namespace, &name, size)
    }

    fn of_sizes(body: Size, stored: Size) -> Result<Self, RegistryError> {
        count::check_body(body.values, stored.values)
            .map_err(|error| RegistryError::BadRequest(format!("the request body has {error}")))?;
        let bytes = body.bytes.saturating_add(stored.bytes);
        let values = body.values.saturating_add(stored.values);
        let permits = if bytes > CHEAP.bytes || values > CHEAP.values {
            bytes.div_ceil(PERMIT.bytes).max(values.div_ceil(PERMIT.values))
        } else {
            0
        };
        Ok(Self { permits: u32::try_from(permits).unwrap_or(PERMITS).min(PERMITS), kept: true })
    }

    /// Acquires the permits and runs `work`, which must not acquire permits itself.
    pub fn run<T>(
        self,
        work: impl Future<Output = T>,
    ) -> impl Future<Output = Result<T, Overloaded>> {
        // Boxed, or every enclosing future would reserve space for `work` twice.
        self.run_pinned(Box::pin(work))
    }

    async fn run_pinned<F: Future>(self, mut work: Pin<Box<F>>) -> Result<F::Output, Overloaded> {
        if self.permits == 0 {
            return Ok(work.await);
        }
        let acquire = async {
            let bucket = USER_BUCKET.try_with(|bucket| *bucket).unwrap_or(0);
            let _turn = USER_QUEUES.get()[bucket].lock().await;
            WRITE_PERMITS.get().acquire_many(self.permits).await
        };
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

    /// If the write blocked the only worker thread, the task that it spawns would never run.
    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn expensive_write_does_not_block_runtime() {
        let write = Cost::MIN_EXPENSIVE.run(async {
            let (sender, receiver) = std::sync::mpsc::channel();
            tokio::spawn(async move { sender.send(()) });
            receiver.recv_timeout(Duration::from_secs(20))
        });
        assert_eq!(tokio::spawn(write).await.unwrap().unwrap(), Ok(()));
    }

    #[tokio::test]
    async fn stalled_small_writes_release_their_permits() {
        let writes = PERMITS as usize + 1;
        let all_started = tokio::sync::Barrier::new(writes);
        let cost = Cost { permits: 1, kept: false };
        let all = futures::future::try_join_all((0..writes).map(|_| cost.run(all_started.wait())));
        assert_eq!(all.await.unwrap().len(), writes);
    }

    #[tokio::test]
    async fn permits_are_shared_fairly_between_users() {
        let order = parking_lot::Mutex::new(Vec::new());
        let write = |user| {
            let order = &order;
            let work = async move {
                tokio::task::yield_now().await;
                order.lock().push(user);
            };
            on_behalf_of(user, Cost { permits: PERMITS, kept: true }.run(work))
        };
        futures::future::try_join_all([1, 1, 1, 1, 1, 2].map(write)).await.unwrap();
        let order = order.into_inner();
        // At most two writes precede user 2's: the running one and one already waiting.
        assert!(order[..3].contains(&2), "{order:?}");
    }

    #[test]
    fn cost_grows_with_bytes_and_values() {
        let permits = |bytes, values| Cost::of_body(Size { bytes, values }).unwrap().permits;
        let by_bytes = [CHEAP.bytes, CHEAP.bytes + 1, 2 << 20, usize::MAX].map(|n| permits(n, 0));
        assert_eq!(by_bytes, [0, 1, 8, PERMITS]);
        assert_eq!([CHEAP.values, CHEAP.values + 1, count::MAX].map(|n| permits(0, n)), [0, 1, 8]);
    }
}
