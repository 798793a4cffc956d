//! Warning collector: carries messages from a write back to the client that requested it.

use std::sync::Arc;

use parking_lot::Mutex;

/// Warnings travel in response headers, whose number and size clients limit.
const MAX_WARNINGS: usize = 32;
const MAX_TOTAL_BYTES: usize = 4096;
const MAX_WARNING_BYTES: usize = 512;

/// The warnings of one request. Clones share them. The default value discards them, for writes
/// that have no client.
#[derive(Clone, Debug, Default)]
pub struct Warnings(Option<Arc<Mutex<Vec<String>>>>);

impl Warnings {
    /// A collector that keeps what is added.
    #[must_use]
    pub fn collecting() -> Self {
        Self(Some(Arc::default()))
    }

    pub(crate) fn is_collecting(&self) -> bool {
        self.0.is_some()
    }

    /// Adds a warning, escaped to printable ASCII and truncated if it is long. Duplicates are
    /// dropped, so a step that is retried may add its warning again; so are warnings over the limits.
    pub fn add(&self, text: &str) {
        let Some(shared) = &self.0 else { return };
        let mut printable = String::new();
        for character in text.chars().take(MAX_WARNING_BYTES) {
            match character {
                ' '..='~' => printable.push(character),
                other => printable.extend(other.escape_default()),
            }
        }
        printable.truncate(MAX_WARNING_BYTES);
        let mut all = shared.lock();
        let bytes = all.iter().map(String::len).sum::<usize>() + printable.len();
        if all.len() < MAX_WARNINGS && bytes <= MAX_TOTAL_BYTES && !all.contains(&printable) {
            all.push(printable);
        }
    }

    /// Removes and returns the warnings, in the order in which they were added.
    #[must_use]
    pub fn take(&self) -> Vec<String> {
        self.0.as_ref().map(|shared| std::mem::take(&mut *shared.lock())).unwrap_or_default()
    }
}

#[cfg(test)]
#[path = "warnings_test.rs"]
mod tests;
