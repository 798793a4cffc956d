//! Periodic scrub: reads the data directory as the next start would, to find damage in files that
//! nothing else reads.

use std::fs::File;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use nix::fcntl::{PosixFadviseAdvice, posix_fadvise};

use super::doubt::LOST_EXTENT;
use super::inspect::{Part, inspect};
use super::refill::SET_ASIDE;
use crate::disk::identity::Identity;
use crate::error::RaftStoreError;
use crate::log::Promise;
use crate::recovery::restore::remove;
use crate::sign::Sign;
use crate::state::Depth;
use crate::store::RaftStore;
use crate::store::storage::blocking;

/// A pause after each step limits the scrub to 32 MiB/s.
const STEP_BYTES: usize = 1 << 20;
const STEP_PAUSE: Duration = Duration::from_millis(31);

/// Background task that scrubs with a pause of `interval` between passes.
pub(crate) async fn run(store: Arc<RaftStore>, interval: Duration) {
    loop {
        tokio::time::sleep(interval).await;
        let scrubbed = Arc::clone(&store);
        let result = blocking(move || scrub(&scrubbed)).await;
        *store.scrub_failure.lock() = result.err().map(|error| {
            tracing::warn!(%error, "failed to scrub the data directory");
            format!("failed to scrub its data: {error}")
        });
    }
}

fn scrub(store: &RaftStore) -> Result<(), RaftStoreError> {
    for part in [Part::Log, Part::State, Part::Snapshots] {
        drop_cached_pages(&store.data_dir.join(part.name()));
    }
    let mut unpaced = 0;
    let mut pace = |bytes| {
        unpaced += bytes;
        if unpaced >= STEP_BYTES && !store.cancel.is_cancelled() {
            unpaced = 0;
            quorate_host::sleep(STEP_PAUSE);
        }
    };
    if find_damage(store, &mut pace)?.is_some() {
        // RocksDB may have deleted a file as it was being opened, so look again while it deletes none.
        let _snapshot = store.state.snapshots.current();
        let _files = (store.log.keep_files()?, store.state.backend.keep_files()?);
        if let Some(reason) = find_damage(store, &mut |_| {})? {
            store.fatal.signal_damage(Sign::Unreadable(reason));
        }
    } else if store.journal.recent_repairs() == 0 && store.own_damage().is_none() {
        remove(&store.data_dir.join(SET_ASIDE))?;
    }
    Ok(())
}

fn find_damage(
    store: &RaftStore,
    pace: &mut dyn FnMut(usize),
) -> Result<Option<String>, RaftStoreError> {
    let had_doubt = store.guard.doubt().is_some();
    let found = inspect(&store.data_dir, Depth::Records, pace)?;
    if !found.is_intact() {
        return Ok(Some(found.to_string()));
    }
    let describe = |doubt: Promise| match doubt.is_unknown() {
        true => LOST_EXTENT.to_owned(),
        false => "log: its last write is missing".to_owned(),
    };
    let doubt = found.log.doubt.filter(|_| !had_doubt);
    Ok(doubt.map(describe).or_else(|| Identity::damage(&store.data_dir)))
}

/// Makes the next reads below `path` come from the disk. Best effort: files come and go.
fn drop_cached_pages(path: &Path) {
    if let Ok(entries) = std::fs::read_dir(path) {
        entries.flatten().for_each(|entry| drop_cached_pages(&entry.path()));
    // Closing RocksDB's lock file would release its POSIX lock.
    } else if let Some(Ok(file)) = (!path.ends_with("LOCK")).then(|| File::open(path)) {
        let _ = posix_fadvise(file, 0, 0, PosixFadviseAdvice::POSIX_FADV_DONTNEED);
    }
}
