//! Storage initialization: opens the log and state databases of a data directory, and reconciles
//! the log with the applied state.

use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::Arc;

use openraft::storage::{RaftLogReader as _, RaftLogStorage as _};
use rocksdb::Cache;

use crate::error::RaftStoreError;
use crate::fatal::Fatal;
use crate::log::{LogReader, LogStore, WriterThread};
use crate::metrics::Metrics;
use crate::raft::types::log_id;
use crate::state::State;

/// Size of the block cache shared by both databases.
const CACHE_BYTES: usize = 16 << 20;

/// The databases of a data directory.
pub(crate) struct Storage {
    pub log: LogStore,
    pub reader: LogReader,
    pub writer: WriterThread,
    pub state: Arc<State>,
}

pub(crate) async fn open_storage(
    directory: &Path,
    fatal: Fatal,
) -> Result<Storage, RaftStoreError> {
    let data_dir = directory.to_owned();
    // Use the blocking pool, since WAL recovery may read a lot.
    let open = move || {
        let cache = Cache::new_lru_cache(CACHE_BYTES);
        let metrics = Arc::new(Metrics::default());
        let (log, writer) =
            LogStore::open(&data_dir.join("log"), &cache, Arc::clone(&metrics), fatal.clone())?;
        let (state, snapshots) = (data_dir.join("state"), data_dir.join("snapshots"));
        let state = State::open(&state, &snapshots, &cache, metrics, fatal)?;
        sync_names(&data_dir)?;
        Ok(Storage { reader: log.reader(), log, writer, state })
    };
    let mut storage = blocking(open).await?;
    let dropped = drop_contradicted_entries(&mut storage).await;
    dropped.map_err(|error| RaftStoreError::io("cannot repair the log in", directory, error))?;
    Ok(storage)
}

/// Runs `work` on the blocking pool.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, RaftStoreError> + Send + 'static,
) -> Result<T, RaftStoreError> {
    let done = quorate_host::spawn_blocking(work).await;
    done.map_err(|error| RaftStoreError::Raft(format!("a storage task failed: {error}")))?
}

/// Drops log entries that conflict with a state copied from another member. If the log has a
/// different entry at the applied index, it and all later entries came from a deposed leader and
/// were never committed.
async fn drop_contradicted_entries(storage: &mut Storage) -> io::Result<()> {
    let applied = *storage.state.applied().borrow();
    let Some(index) = applied.next_index.checked_sub(1) else { return Ok(()) };
    let applied = log_id(applied.term, index);
    let own = storage.reader.try_get_log_entries(index..=index).await?;
    if own.first().is_none_or(|entry| entry.log_id == applied) {
        return Ok(());
    }
    tracing::warn!(index, "dropping log entries that conflict with the applied state");
    storage.log.truncate_after(Some(applied)).await?;
    storage.log.purge(applied).await
}

/// Fsyncs the data directory and its parent. RocksDB syncs only inside its own directories, so a
/// power loss could otherwise drop their new directory entries, and with them the log.
fn sync_names(data_dir: &Path) -> Result<(), RaftStoreError> {
    let parent = data_dir.parent().filter(|parent| !parent.as_os_str().is_empty());
    for directory in [Some(data_dir), parent].into_iter().flatten() {
        File::open(directory)
            .and_then(|directory| directory.sync_all())
            .map_err(|error| RaftStoreError::io("cannot sync", directory, error))?;
    }
    Ok(())
}
