//! Trial restore: loads a snapshot file into a scratch database, to prove that it can be restored.

use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use quorate_store::{
    Backend as _, Direction, HashKv, Keyspace, RangeRequest, StateMachine, View as _,
};
use rocksdb::Cache;

use super::restore::{CACHE_BYTES, fill, verify};
use crate::error::RaftStoreError;
use crate::state::RocksBackend;

/// Restores `image` into a new database in `scratch`, reopens it, passes the current value of every
/// key that `select` picks to `check`, and returns the database's hash. Blocks. The caller removes
/// `scratch` afterwards.
///
/// # Errors
/// If the file is corrupt, the database cannot be written or read, or `check` fails.
pub fn trial_restore(
    image: &Path,
    scratch: &Path,
    select: impl Fn(&[u8]) -> bool,
    check: impl Fn(&[u8], &[u8]) -> Result<(), String>,
) -> Result<HashKv, RaftStoreError> {
    verify(image)?;
    fill(image, scratch, None)?;
    let unreadable = |reason: String| RaftStoreError::Database { path: scratch.to_owned(), reason };
    let backend = Arc::new(RocksBackend::open(scratch, &Cache::new_lru_cache(CACHE_BYTES))?);
    let machine = StateMachine::open(Arc::clone(&backend), 0);
    let machine = machine.map_err(|error| unreadable(error.to_string()))?;
    let mut selected = Vec::new();
    let view = backend.view();
    let scanned = view.scan(Keyspace::Latest, &[], None, Direction::Forward, &mut |key, _| {
        if select(key) {
            selected.push(Bytes::copy_from_slice(key));
        }
        ControlFlow::Continue(())
    });
    scanned.map_err(|error| unreadable(error.to_string()))?;
    for key in selected {
        let found = machine.range(&RangeRequest::key(key));
        for record in found.map_err(|error| unreadable(error.to_string()))?.kvs {
            check(&record.key, &record.value)
                .map_err(|reason| RaftStoreError::Snapshot { path: image.to_owned(), reason })?;
        }
    }
    machine.hash_kv(0).map_err(|error| unreadable(error.to_string()))
}

#[cfg(test)]
#[path = "trial_test.rs"]
mod tests;
