//! Ring buffer of state hashes for recent revisions. The corruption check uses it to compare
//! members at a revision that all of them have applied.

use std::collections::VecDeque;

use crate::types::Revision;

/// Revisions whose state hash is kept, at 8 bytes each.
const MAX_HASHES: usize = 32_768;

/// The state hashes of the latest revisions, without gaps.
#[derive(Default)]
pub(super) struct StateHashes {
    newest: Revision,
    hashes: VecDeque<u64>,
}

impl StateHashes {
    /// Appends the hashes of consecutive revisions, the last of which is `newest`.
    pub fn push(&mut self, newest: Revision, hashes: Vec<u64>) {
        self.newest = newest;
        self.hashes.extend(hashes);
        let excess = self.hashes.len().saturating_sub(MAX_HASHES);
        self.hashes.drain(..excess);
    }

    pub fn reset(&mut self, revision: Revision, hash: u64) {
        self.newest = revision;
        self.hashes.clear();
        self.hashes.push_back(hash);
    }

    pub fn last(&self) -> (Revision, u64) {
        (self.newest, self.hashes.back().copied().unwrap_or(0))
    }

    pub fn at(&self, revision: Revision) -> Option<u64> {
        let back = usize::try_from(self.newest.checked_sub(revision)?).ok()?;
        self.hashes.get(self.hashes.len().checked_sub(back + 1)?).copied()
    }
}
