//! Pending writes: keeps the parsed metadata of in-flight writes, so that the cache need not parse
//! it again when the store reports the change.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use k8s_openapi::api::core::v1::Pod;
use parking_lot::Mutex;

use crate::object::partial_decode::ScannedObject;

/// Limit on pending entries; when it is reached, all are dropped.
const MAX_ENTRIES: usize = 16 * 1024;

/// The JSON being written, its parsed metadata, and the decoded pod if available.
type PendingWrite = (Bytes, Arc<ScannedObject>, Option<Arc<Pod>>);

/// Parsed metadata of in-flight writes, by store key.
#[derive(Default)]
pub(crate) struct PendingWrites(Mutex<HashMap<Bytes, PendingWrite>>);

impl PendingWrites {
    /// Records a write. Call it before proposing the write.
    pub fn note(&self, key: Bytes, text: Bytes, seen: Arc<ScannedObject>, pod: Option<Arc<Pod>>) {
        let mut entries = self.0.lock();
        if entries.len() >= MAX_ENTRIES {
            // Entries leak when their change arrives in a relist instead of through the watch.
            entries.clear();
        }
        entries.insert(key, (text, seen, pod));
    }

    /// Drops the entry of a deleted key. An update that removes the last finalizer is noted like any
    /// other, but arrives as a deletion.
    pub fn forget(&self, key: &[u8]) {
        self.0.lock().remove(key);
    }

    /// Removes and returns the entry for `key` if its JSON equals `text`. Called when the change
    /// arrives or the write has failed.
    pub fn take(&self, key: &[u8], text: &[u8]) -> Option<(ScannedObject, Option<Arc<Pod>>)> {
        let mut entries = self.0.lock();
        if entries.get(key).is_none_or(|(noted, ..)| *noted != text) {
            return None;
        }
        let (_, seen, pod) = entries.remove(key)?;
        drop(entries);
        Some((Arc::unwrap_or_clone(seen), pod))
    }
}

#[cfg(test)]
mod tests {
    use quorate_objects::kinds;

    use super::*;
    use crate::object::scan_metadata;

    #[test]
    fn take_requires_exact_json_and_consumes_entry() {
        let pending_writes = PendingWrites::default();
        let text = Bytes::from_static(br#"{"metadata":{"name":"a"}}"#);
        let seen = Arc::new(scan_metadata(&kinds::CONFIG_MAP, &text).unwrap());
        pending_writes.note(Bytes::from_static(b"k"), text.clone(), seen, None);
        assert!(pending_writes.take(b"other", &text).is_none());
        assert!(
            pending_writes.take(b"k", br#"{"metadata":{"name":"b"}}"#).is_none(),
            "another's write"
        );
        let (taken, _) = pending_writes.take(b"k", &text).unwrap();
        assert_eq!(taken.meta.name.as_deref(), Some("a"));
        assert!(pending_writes.take(b"k", &text).is_none());
    }
}
