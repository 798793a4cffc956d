//! The value of `Holding.cursor`, which agents and masters compute independently.

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_128;

/// Names a state of all Services and EndpointSlices by a digest of their content, in any order.
/// Unlike a revision, it cannot name another state after a restore or for a damaged cache.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Cursor(u128);

impl Cursor {
    /// Whether a cursor stands for the assigned objects of this kind.
    #[must_use]
    pub fn covers(kind: &str) -> bool {
        matches!(kind, "Service" | "EndpointSlice")
    }

    pub fn insert(&mut self, json: &[u8]) {
        self.0 = self.0.wrapping_add(xxh3_128(json));
    }

    pub fn remove(&mut self, json: &[u8]) {
        self.0 = self.0.wrapping_sub(xxh3_128(json));
    }

    #[must_use]
    pub fn encode(self) -> Bytes {
        Bytes::copy_from_slice(&self.0.to_be_bytes())
    }

    /// `None` if the length is wrong.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        Some(Self(u128::from_be_bytes(bytes.try_into().ok()?)))
    }
}
