//! Connection limiter: caps the number of concurrent proxied connections across all Services.

use std::sync::Arc;
use std::time::{Duration, Instant};

use nix::sys::resource::{Resource, getrlimit};
use parking_lot::Mutex;
use tokio::sync::{AcquireError, OwnedSemaphorePermit, Semaphore};
use tracing::warn;

/// At most. A connection takes two files.
const MOST: usize = 8192;
/// Between two words about clients that wait.
const REPEAT: Duration = Duration::from_secs(60);

/// The places of a node's proxy.
pub struct Places {
    free: Arc<Semaphore>,
    all: usize,
    /// When it was last said that there is none.
    said: Mutex<Option<Instant>>,
}

impl Default for Places {
    /// As many as can be served with half of the files that this process may open: probes, sessions
    /// and Docker need the others.
    fn default() -> Self {
        let files = getrlimit(Resource::RLIMIT_NOFILE).map_or(u64::MAX, |(now, _)| now);
        Self::new(usize::try_from(files / 4).unwrap_or(MOST).clamp(1, MOST))
    }
}

impl Places {
    /// So many.
    #[must_use]
    pub fn new(all: usize) -> Self {
        Self { free: Arc::new(Semaphore::new(all)), all, said: Mutex::default() }
    }

    /// Waits for a place; it is free again when the permit is dropped.
    ///
    /// # Errors
    /// None: the places are never closed.
    pub async fn take(&self) -> Result<OwnedSemaphorePermit, AcquireError> {
        if self.free.available_permits() == 0 && self.is_news() {
            warn!(
                connections = self.all,
                "service proxy connection limit reached; new connections are queued"
            );
        }
        Arc::clone(&self.free).acquire_owned().await
    }

    fn is_news(&self) -> bool {
        let mut said = self.said.lock();
        let news = said.is_none_or(|at| at.elapsed() >= REPEAT);
        if news {
            *said = Some(Instant::now());
        }
        news
    }
}
