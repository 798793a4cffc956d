//! Ring buffer of state hashes for recent log entries. The divergence check uses it to compare
//! members at an entry that both have applied.

use std::collections::VecDeque;

use crate::types::Revision;

/// Log entries whose state hash is kept, at 24 bytes each.
const MAX_HASHES: usize = 16_384;

/// Summarizes the state. It is equal on all replicas that have applied the same entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StateHash {
    pub revision: Revision,
    /// The sum of the hashes of all current records.
    pub content: u64,
}

/// The state hash after each of the latest log entries, with its index.
#[derive(Default)]
pub(super) struct StateHashes {
    last: StateHash,
    entries: VecDeque<(u64, StateHash)>,
}

impl StateHashes {
    pub fn extend(&mut self, hashes: Vec<(u64, StateHash)>) {
        for (index, hash) in hashes {
            if self.entries.len() == MAX_HASHES {
                self.entries.pop_front();
            }
            self.entries.push_back((index, hash));
            self.last = hash;
        }
    }

    pub fn reset(&mut self, hash: StateHash) {
        self.last = hash;
        self.entries.clear();
    }

    pub fn last(&self) -> StateHash {
        self.last
    }

    pub fn at(&self, index: u64) -> Option<StateHash> {
        self.entries.iter().rfind(|(at, _)| *at == index).map(|(_, hash)| *hash)
    }
}
