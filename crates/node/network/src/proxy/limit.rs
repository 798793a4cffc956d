//! Connection limiter: caps the number of concurrent proxied connections across all Services.

use std::sync::Arc;
use std::time::{Duration, Instant};

use nix::sys::resource::{Resource, getrlimit};
use parking_lot::Mutex;
use tokio::sync::{AcquireError, OwnedSemaphorePermit, Semaphore};
use tracing::warn;

/// Upper bound of the limit. A connection uses two file descriptors.
const MAX_CONNECTIONS: usize = 8192;
/// Minimum interval between warnings that the limit is reached.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

pub struct ConnectionLimiter {
    free: Arc<Semaphore>,
    all: usize,
    /// When the limit was last logged.
    last_warning: Mutex<Option<Instant>>,
}

impl Default for ConnectionLimiter {
    /// Sizes the limit to use at most half of `RLIMIT_NOFILE`. Probes, sessions and Docker need the
    /// other file descriptors.
    fn default() -> Self {
        let files = getrlimit(Resource::RLIMIT_NOFILE).map_or(u64::MAX, |(now, _)| now);
        Self::new(usize::try_from(files / 4).unwrap_or(MAX_CONNECTIONS).clamp(1, MAX_CONNECTIONS))
    }
}

impl ConnectionLimiter {
    #[must_use]
    pub fn new(all: usize) -> Self {
        Self { free: Arc::new(Semaphore::new(all)), all, last_warning: Mutex::default() }
    }

    /// Waits for a permit, which is released on drop.
    ///
    /// # Errors
    /// Never: the semaphore is not closed.
    pub async fn take(&self) -> Result<OwnedSemaphorePermit, AcquireError> {
        if self.free.available_permits() == 0 && self.should_warn() {
            warn!(
                connections = self.all,
                "service proxy connection limit reached; new connections are queued"
            );
        }
        Arc::clone(&self.free).acquire_owned().await
    }

    fn should_warn(&self) -> bool {
        let mut last_warning = self.last_warning.lock();
        let news = last_warning.is_none_or(|at| at.elapsed() >= LOG_INTERVAL);
        if news {
            *last_warning = Some(Instant::now());
        }
        news
    }
}
