//! A client's bearer token, which follows its file.

use std::io;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use http::HeaderValue;

use crate::certificates::RELOAD_INTERVAL;

type Loader = Box<dyn Fn() -> io::Result<HeaderValue> + Send + Sync>;

pub(crate) struct Token {
    load: Loader,
    /// The `Authorization` header, and when it was last loaded.
    header: Mutex<(HeaderValue, Instant)>,
}

impl Token {
    /// `initial` is used until `load` returns another header.
    pub(crate) fn new(
        initial: HeaderValue,
        load: impl Fn() -> io::Result<HeaderValue> + Send + Sync + 'static,
    ) -> Self {
        Self { load: Box::new(load), header: Mutex::new((initial, Instant::now())) }
    }

    /// The header, at most [`RELOAD_INTERVAL`] behind the file.
    pub(crate) fn current(&self) -> HeaderValue {
        let (header, read_at) = self.lock().clone();
        if read_at.elapsed() < RELOAD_INTERVAL { header } else { self.reload() }
    }

    /// The header for what the file holds now, or the previous one if that is not a token.
    pub(crate) fn reload(&self) -> HeaderValue {
        let mut header = self.lock();
        match (self.load)() {
            Ok(new) => header.0 = new,
            Err(error) => {
                tracing::debug!(%error, "failed to reload the token; keeping the current one");
            }
        }
        header.1 = Instant::now();
        header.0.clone()
    }

    fn lock(&self) -> MutexGuard<'_, (HeaderValue, Instant)> {
        self.header.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
#[path = "token_test.rs"]
mod tests;
