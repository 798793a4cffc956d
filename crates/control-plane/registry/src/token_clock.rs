//! Stamps continue tokens with this process's monotonic clock, so no wall clock affects their age.

use std::time::Duration;

use tokio::time::Instant;

/// Precedes the stamp of a token. Masters of 0.4 read both as a part of the last object's name. They
/// continue at the same object, because a comma sorts before every character of a DNS name.
pub(crate) const STAMP_MARK: &str = ",/";

pub(crate) struct TokenClock {
    id: u32,
    start: Instant,
}

impl Default for TokenClock {
    fn default() -> Self {
        Self { id: rand::random(), start: Instant::now() }
    }
}

impl TokenClock {
    pub fn stamp(&self, token: &str) -> String {
        format!("{token}{STAMP_MARK}{}.{}", self.id, self.start.elapsed().as_secs())
    }

    /// `None` unless this process has stamped the token.
    pub fn age(&self, token: &str) -> Option<Duration> {
        let (id, issued) = token.split_once(STAMP_MARK)?.1.split_once('.')?;
        let issued = Duration::from_secs(issued.parse().ok()?);
        (id.parse::<u32>() == Ok(self.id)).then(|| self.start.elapsed().saturating_sub(issued))
    }
}
