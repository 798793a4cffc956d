//! Test support: backups of a store in memory.

use std::fs::File;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use quorate_store::{MemoryStore, verify_snapshot_file};

use super::BackupOptions;

/// No schedule, two backups kept, and a verifier that reads the file but takes the hash from `store`.
pub(crate) fn options(store: &Arc<MemoryStore>, directory: &Path) -> BackupOptions {
    let store = Arc::clone(store);
    BackupOptions {
        directory: directory.to_owned(),
        cluster_id: "test".to_owned(),
        interval: Duration::ZERO,
        keep: 2,
        disk_reserve: 0,
        bucket: None,
        verifier: Arc::new(move |file: &Path, _: &Path| {
            let revision = verify_snapshot_file(File::open(file).unwrap(), |_, _| {}).unwrap();
            store.machine().hash_kv(revision).map_err(|error| error.to_string())
        }),
    }
}
