//! Key layout of the Raft log database: `e` + big-endian index for entries, `m...` for metadata.

pub(super) const VOTE: &[u8] = b"mvote";
pub(super) const COMMITTED: &[u8] = b"mcommitted";
pub(super) const PURGED: &[u8] = b"mpurged";
/// A copy of the extent's doubt.
pub(super) const DOUBT: &[u8] = b"mdoubt";
/// The number of truncations: losing one would bring back entries without leaving a gap. The key's
/// presence also shows that the log has an extent file.
pub(super) const TRUNCATIONS: &[u8] = b"mtruncations";

/// Sorts after all entry keys and before all metadata keys.
pub(super) const AFTER_ENTRIES: [u8; 1] = *b"f";

pub(super) fn entry(index: u64) -> [u8; 9] {
    let mut key = [b'e'; 9];
    key[1..].copy_from_slice(&index.to_be_bytes());
    key
}

pub(super) fn index(key: &[u8]) -> Option<u64> {
    Some(u64::from_be_bytes(key.strip_prefix(b"e")?.try_into().ok()?))
}
