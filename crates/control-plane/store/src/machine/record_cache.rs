//! Record cache for `apply`: the current records of recently used keys. Most writes go to a key
//! that was read or written shortly before, so this saves a database lookup.

use bytes::Bytes;
use parking_lot::Mutex;
use quick_cache::Weighter;
use quick_cache::unsync::Cache;

/// Approximate capacity of the cache.
const CAPACITY_BYTES: u64 = 4 << 20;
/// Per-entry overhead, in addition to the key and the record.
const ENTRY_BYTES: u64 = 96;

/// A key's current record, or `None` if the key does not exist.
type Record = Option<Bytes>;

#[derive(Clone)]
struct Size;

impl Weighter<Bytes, Record> for Size {
    fn weight(&self, key: &Bytes, record: &Record) -> u64 {
        ENTRY_BYTES + (key.len() + record.as_ref().map_or(0, Bytes::len)) as u64
    }
}

/// Caches the applied state for `apply` only; readers use their own views.
pub(super) struct RecordCache(Mutex<Cache<Bytes, Record, Size>>);

impl Default for RecordCache {
    fn default() -> Self {
        Self(Mutex::new(Cache::with_weighter(CAPACITY_BYTES, Size)))
    }
}

impl RecordCache {
    /// Returns `None` on a cache miss.
    pub fn get(&self, key: &[u8]) -> Option<Record> {
        self.0.lock().get(key).cloned()
    }

    /// Caches a key's record. Neither may be a slice of a much larger buffer, which it would keep
    /// alive.
    pub fn set(&self, key: Bytes, record: Record) {
        self.0.lock().insert(key, record);
    }

    pub fn clear(&self) {
        self.0.lock().clear();
    }
}
