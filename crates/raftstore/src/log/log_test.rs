use std::path::PathBuf;
use std::time::Duration;

use openraft::testing::log::{StoreBuilder, Suite};

use super::*;
use crate::raft::types::{Payload, Proposal, log_id};
use crate::state::{ReplicatedState, State};

fn cache() -> Cache {
    Cache::new_lru_cache(1 << 20)
}

struct Builder;

impl StoreBuilder<TypeConfig, LogStore, ReplicatedState, tempfile::TempDir> for Builder {
    async fn build(
        &self,
    ) -> Result<(tempfile::TempDir, LogStore, ReplicatedState), openraft::StorageError<TypeConfig>>
    {
        let dir = tempfile::tempdir().unwrap();
        let ((log, _), fatal) = (open(dir.path()), Fatal::new());
        let (state, snapshots) = (dir.path().join("state"), dir.path().join("snapshots"));
        let state = State::open(&state, &snapshots, &cache(), Arc::default(), fatal).unwrap();
        Ok((dir, log, ReplicatedState(state)))
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn passes_openraft_storage_suite() {
    Suite::test_all(Builder).await.unwrap();
}

fn entry(term: u64, index: u64) -> Entry {
    let payload = Payload::Normal(Proposal::new(vec![vec![b'x'; 1000].into()]));
    Entry { log_id: log_id(term, index), payload }
}

fn open(dir: &Path) -> (LogStore, WriterThread) {
    LogStore::open(&dir.join("log"), &cache(), Arc::default(), Fatal::new()).unwrap()
}

fn fresh() -> (tempfile::TempDir, LogStore, WriterThread) {
    let dir = tempfile::tempdir().unwrap();
    let (log, writer) = open(dir.path());
    (dir, log, writer)
}

async fn append(log: &mut LogStore, entries: impl IntoIterator<Item = Entry>) {
    let entries: Vec<_> = entries.into_iter().collect();
    let (done, durable) = TypeConfig::oneshot();
    log.append(entries, IOFlushed::signal(done)).await.unwrap();
    durable.await.unwrap().unwrap();
}

async fn indexes(log: &LogStore, start: u64, end: u64) -> Vec<u64> {
    let entries = log.reader().try_get_log_entries(start..end).await.unwrap();
    entries.iter().map(|entry| entry.log_id.index).collect()
}

#[tokio::test]
async fn entries_readable_before_fsync_and_after_restart() {
    let (dir, mut log, writer) = fresh();
    log.append((0..10).map(|i| entry(1, i)), IOFlushed::noop()).await.unwrap();
    assert_eq!(indexes(&log, 0, 100).await, (0..10).collect::<Vec<_>>());
    let vote = Vote::new(3, 2);
    log.save_vote(&vote).await.unwrap();
    log.save_committed(Some(log_id(1, 7))).await.unwrap();
    close((log, writer));

    let (mut log, _writer) = open(dir.path());
    assert_eq!(indexes(&log, 3, 100).await, (3..10).collect::<Vec<_>>());
    assert_eq!(log.reader().read_vote().await.unwrap(), Some(vote));
    assert_eq!(log.read_committed().await.unwrap(), Some(log_id(1, 7)));
    assert_eq!(log.get_log_state().await.unwrap().last_log_id, Some(log_id(1, 9)));
}

#[tokio::test]
async fn truncation_survives_restart() {
    let (dir, mut log, writer) = fresh();
    append(&mut log, (0..10).map(|i| entry(1, i))).await;
    log.truncate_after(Some(log_id(1, 4))).await.unwrap();
    append(&mut log, (5..7).map(|i| entry(2, i))).await;
    close((log, writer));

    let (mut log, _writer) = open(dir.path());
    let entries = log.reader().try_get_log_entries(..).await.unwrap();
    let ids: Vec<_> = entries.iter().map(|entry| entry.log_id).collect();
    let expected = (0..5).map(|i| log_id(1, i)).chain([log_id(2, 5), log_id(2, 6)]);
    assert_eq!(ids, expected.collect::<Vec<_>>());
    assert_eq!(log.get_log_state().await.unwrap().last_log_id, Some(log_id(2, 6)));
}

#[tokio::test]
async fn purge_removes_entries_and_survives_restart() {
    let (dir, mut log, writer) = fresh();
    append(&mut log, (0..10).map(|i| entry(1, i))).await;
    log.purge(log_id(1, 3)).await.unwrap();
    assert_eq!(indexes(&log, 0, 100).await, (4..10).collect::<Vec<_>>());
    // After a snapshot is installed, the purge point may be beyond the end of the log.
    log.purge(log_id(2, 20)).await.unwrap();
    append(&mut log, [entry(2, 21)]).await;
    close((log, writer));

    let (mut log, _writer) = open(dir.path());
    assert_eq!(indexes(&log, 0, 100).await, vec![21]);
    let state = log.get_log_state().await.unwrap();
    assert_eq!(state.last_purged_log_id, Some(log_id(2, 20)));
    assert_eq!(state.last_log_id, Some(log_id(2, 21)));
}

#[tokio::test]
async fn entries_evicted_from_cache_stay_readable() {
    let (_dir, mut log, _writer) = fresh();
    let count = u64::try_from(TAIL_BYTES / 1000 + 2000).unwrap();
    for start in (0..count).step_by(500) {
        append(&mut log, (start..(start + 500).min(count)).map(|i| entry(1, i))).await;
    }
    assert_eq!(indexes(&log, 0, u64::MAX).await, (0..count).collect::<Vec<_>>());
    // Limited reads return chunks that are contiguous across the boundary of disk and cache.
    let mut next = 0;
    while next < count {
        let part = log.reader().limited_get_log_entries(next, count).await.unwrap();
        assert!(!part.is_empty(), "nothing at {next}");
        assert!(part.len() <= READ_BYTES / 1000 + 1, "{} entries", part.len());
        for entry in part {
            assert_eq!(entry.log_id.index, next);
            next += 1;
        }
    }
    let mut stream = log.reader();
    let all: Vec<_> =
        futures::TryStreamExt::try_collect(stream.entries_stream(0..count).await).await.unwrap();
    assert_eq!(all.len(), usize::try_from(count).unwrap());
}

#[tokio::test]
async fn rejects_append_with_gap() {
    let (_dir, mut log, _writer) = fresh();
    append(&mut log, [entry(1, 0)]).await;
    assert!(log.append([entry(1, 2)], IOFlushed::noop()).await.is_err());
}

/// Simulates a crash by copying an open log with ten entries. Returns the copy and its WAL's path.
async fn crashed_log() -> (tempfile::TempDir, PathBuf) {
    let (dir, mut log, _writer) = fresh();
    log.save_vote(&Vote::new(1, 1)).await.unwrap();
    for index in 0..10 {
        append(&mut log, [entry(1, index)]).await;
    }
    let copy = tempfile::tempdir().unwrap();
    crate::tests::accidents_test::copy(&dir.path().join("."), copy.path());
    let is_wal = |path: &PathBuf| path.extension().is_some_and(|extension| extension == "log");
    let wals = std::fs::read_dir(copy.path().join("log")).unwrap().map(|file| file.unwrap().path());
    let wal = wals.filter(is_wal).max_by_key(|path| path.metadata().unwrap().len()).unwrap();
    (copy, wal)
}

#[tokio::test]
async fn torn_tail_loses_only_last_entry() {
    let (copy, wal) = crashed_log().await;
    let whole = std::fs::metadata(&wal).unwrap().len();
    std::fs::OpenOptions::new().write(true).open(&wal).unwrap().set_len(whole - 7).unwrap();
    let doubt = Some(Promise { certain: Some(log_id(1, 8)), possible: Some(log_id(1, 9)) });
    assert_eq!(verify(copy.path()).unwrap().doubt, doubt);
    close(open(copy.path()));
    let (mut log, _writer) = open(copy.path());
    assert_eq!(indexes(&log, 0, 100).await, (0..9).collect::<Vec<_>>());
    assert_eq!(*log.reader().doubt().borrow(), doubt, "a restart forgets it");
    append(&mut log, [entry(2, 9)]).await;
    assert_eq!(*log.reader().doubt().borrow(), None);
}

#[tokio::test]
async fn mid_wal_corruption_is_damage() {
    let (copy, wal) = crashed_log().await;
    let mut bytes = std::fs::read(&wal).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 0xff;
    std::fs::write(&wal, bytes).unwrap();
    let error = verify(copy.path()).unwrap_err().to_string();
    assert!(error.contains("synced up to entry 8"), "{error}");
    std::fs::remove_file(copy.path().join("log.extent")).unwrap();
    assert!(verify(copy.path()).unwrap_err().to_string().contains("Corruption"));
}

#[tokio::test]
async fn corruption_of_removed_entries_is_damage() {
    for is_purge in [true, false] {
        let (dir, mut log, writer) = fresh();
        append(&mut log, (0..200).map(|i| entry(1, i))).await;
        log.shared.db.flush().unwrap();
        let table = log.shared.db.live_files().unwrap().remove(0).name;
        match is_purge {
            true => log.purge(log_id(1, 198)).await.unwrap(),
            false => log.truncate_after(Some(log_id(1, 0))).await.unwrap(),
        }
        close((log, writer));
        verify(dir.path()).unwrap();

        let table = dir.path().join("log").join(table.trim_start_matches('/'));
        let mut bytes = std::fs::read(&table).unwrap();
        let among_entries = bytes.len() / 3;
        bytes[among_entries] ^= 1;
        std::fs::write(&table, bytes).unwrap();
        let error = verify(dir.path()).unwrap_err().to_string();
        assert!(error.contains("checksum mismatch"), "{error}");
    }
}

fn verify(dir: &Path) -> io::Result<StoredLog> {
    StoredLog::verify(&dir.join("log"), &mut drop)
}

fn close((log, writer): (LogStore, WriterThread)) {
    drop(log);
    writer.join();
}

#[tokio::test]
async fn vote_outlives_log_and_one_extent_copy() {
    let (dir, mut log, writer) = fresh();
    log.save_vote(&Vote::new(7, 2)).await.unwrap();
    close((log, writer));
    std::fs::remove_dir_all(dir.path().join("log")).unwrap();
    let mut extent = std::fs::read(dir.path().join("log.extent")).unwrap();
    extent[6] ^= 1;
    std::fs::write(dir.path().join("log.extent"), extent).unwrap();
    assert_eq!(open(dir.path()).0.reader().read_vote().await.unwrap(), Some(Vote::new(7, 2)));
}

#[tokio::test]
async fn adopts_log_that_an_older_release_wrote() {
    let dir = tempfile::tempdir().unwrap();
    // Such a release writes only the database.
    let write = |term, indexes: std::ops::Range<u64>| {
        let (db, mut batch) =
            (DB::open_default(dir.path().join("log")).unwrap(), rocksdb::WriteBatch::default());
        batch.put(keys::VOTE, codec::vote_to(&Vote::new(term, 1)).encode_to_vec());
        batch.delete_range(&keys::entry(indexes.start)[..], &keys::AFTER_ENTRIES);
        for index in indexes {
            batch.put(keys::entry(index), codec::entry_to(&entry(term, index)).encode_to_vec());
        }
        db.write(batch).unwrap();
    };
    for (term, indexes) in [(1, 0..10), (2, 4..6), (3, 6..20)] {
        write(term, indexes.clone());
        let found = verify(dir.path()).unwrap();
        let expected = (Some(log_id(term, indexes.end - 1)), Some(Vote::new(term, 1)), None);
        assert_eq!((found.last, found.vote, found.doubt), expected);
        close(open(dir.path()));
    }
}

#[tokio::test]
async fn failed_log_write_is_fatal() {
    let dir = tempfile::tempdir().unwrap();
    let fatal = Fatal::new();
    let (mut log, _writer) =
        LogStore::open(&dir.path().join("log"), &cache(), Arc::default(), fatal.clone()).unwrap();
    append(&mut log, [entry(1, 0)]).await;
    log.shared.broken.store(true, std::sync::atomic::Ordering::Relaxed);
    let (done, durable) = TypeConfig::oneshot();
    log.append([entry(1, 1)], IOFlushed::signal(done)).await.unwrap();
    assert!(durable.await.unwrap().is_err());
    let reason = tokio::time::timeout(Duration::from_secs(5), fatal.wait()).await.unwrap();
    assert!(reason.contains("raft log"), "{reason}");
    assert!(log.save_vote(&Vote::new(9, 1)).await.is_err(), "nothing is written any more");
}

/// The commit index may be saved before the entries up to it. A crash in between must not leave a
/// log that openraft cannot replay.
#[tokio::test]
async fn restart_clamps_commit_index_to_log() {
    let (dir, mut log, writer) = fresh();
    append(&mut log, (0..5).map(|i| entry(1, i))).await;
    log.save_committed(Some(log_id(1, 9))).await.unwrap();
    log.save_vote(&Vote::new(3, 2)).await.unwrap();
    close((log, writer));

    let (mut log, _writer) = open(dir.path());
    assert_eq!(log.read_committed().await.unwrap(), Some(log_id(1, 4)));
}
