use quorate_store::{
    Command, CommandKind, Entry, LeaseGrantRequest, LeaseRevokeRequest, Op, PutRequest,
    StateMachine, TxnRequest,
};
use rocksdb::perf::{PerfContext, PerfMetric, PerfStatsLevel, set_perf_stats};

use super::*;
use crate::tests::cluster_test::holds;

fn open(dir: &Path) -> RocksBackend {
    RocksBackend::open(dir, &Cache::new_lru_cache(1 << 20)).unwrap()
}

fn put(backend: &RocksBackend, space: Keyspace, key: &'static str, value: &'static str) {
    backend.commit(Batch { ops: vec![(space, key.into(), Some(value.into()))] }).unwrap();
}

fn get(backend: &RocksBackend, key: &str) -> Option<Bytes> {
    backend.view().get(Keyspace::Latest, key.as_bytes()).unwrap()
}

fn keys(view: &RocksView<'_>, start: &str, end: Option<&str>, direction: Direction) -> String {
    let mut keys = Vec::new();
    let end = end.map(str::as_bytes);
    view.scan(Keyspace::Latest, start.as_bytes(), end, direction, &mut |key, _| {
        keys.push(String::from_utf8(key.to_vec()).unwrap());
        ControlFlow::Continue(())
    })
    .unwrap();
    keys.join("")
}

/// A small snapshot to install.
fn records(sink: Sink<'_>) -> io::Result<()> {
    sink(Keyspace::Latest, b"n", b"new")?;
    sink(Keyspace::Meta, b"m", b"new")
}

#[test]
fn scan_respects_bounds_and_direction() {
    let dir = tempfile::tempdir().unwrap();
    let backend = open(dir.path());
    for key in ["a", "b", "c", "d"] {
        put(&backend, Keyspace::Latest, key, "v");
    }
    put(&backend, Keyspace::History, "x", "v");
    let view = backend.view();
    assert_eq!(keys(&view, "", None, Direction::Forward), "abcd");
    assert_eq!(keys(&view, "b", Some("d"), Direction::Forward), "bc");
    assert_eq!(keys(&view, "b", Some("d"), Direction::Backward), "cb");
    assert_eq!(keys(&view, "d", Some("b"), Direction::Forward), "");
}

#[test]
fn view_is_stable_across_snapshot_install() {
    let dir = tempfile::tempdir().unwrap();
    let backend = open(dir.path());
    put(&backend, Keyspace::Latest, "a", "1");
    let view = backend.view();
    put(&backend, Keyspace::Latest, "a", "2");
    backend.install(records, |_| Ok(())).unwrap();
    assert_eq!(view.get(Keyspace::Latest, b"a").unwrap().unwrap(), "1");
    assert_eq!(get(&backend, "a"), None);
    assert_eq!(get(&backend, "n").unwrap(), "new");
    drop(view);
    drop(backend);
    assert_eq!(get(&open(dir.path()), "n").unwrap(), "new");
}

#[test]
fn snapshot_install_is_crash_atomic() {
    for (failpoint, expected) in
        [("state-install-before-flip", "old"), ("state-install-after-flip", "new")]
    {
        let dir = tempfile::tempdir().unwrap();
        let backend = open(dir.path());
        put(&backend, Keyspace::Latest, "n", "old");
        crate::failpoint::arm(Some(failpoint));
        let result = backend.install(records, |_| Ok(()));
        crate::failpoint::arm(None);
        assert!(result.is_err(), "{failpoint}");
        drop(backend);
        let backend = open(dir.path());
        assert_eq!(get(&backend, "n").unwrap(), expected, "{failpoint}");
        // Leftovers from the failed attempt do not block the next installation.
        backend.install(records, |_| Ok(())).unwrap();
        assert_eq!(get(&backend, "n").unwrap(), "new", "{failpoint}");
    }
}

#[test]
fn truncated_or_rejected_snapshot_changes_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let backend = open(dir.path());
    put(&backend, Keyspace::Latest, "n", "old");
    let cut = |sink: Sink<'_>| {
        records(sink)?;
        Err(io::ErrorKind::UnexpectedEof.into())
    };
    assert!(backend.install(cut, |_| Ok(())).is_err());
    assert_eq!(get(&backend, "n").unwrap(), "old");
    let refused = backend.install(records, |_| Err(BackendError::new("no")));
    assert!(refused.is_err());
    assert_eq!(get(&backend, "n").unwrap(), "old");
}

#[test]
fn checkpoint_excludes_later_writes() {
    let dir = tempfile::tempdir().unwrap();
    let backend = open(&dir.path().join("db"));
    put(&backend, Keyspace::Latest, "a", "1");
    backend.checkpoint(&dir.path().join("checkpoint")).unwrap();
    put(&backend, Keyspace::Latest, "b", "2");
    let checkpoint = Checkpoint::open(&dir.path().join("checkpoint")).unwrap();
    assert_eq!(keys(&checkpoint.view().unwrap(), "", None, Direction::Forward), "a");
}

/// The number of tombstones that RocksDB skips during `read`.
fn passed_over(read: impl FnOnce()) -> u64 {
    set_perf_stats(PerfStatsLevel::EnableCount);
    let mut counters = PerfContext::default();
    counters.reset();
    read();
    counters.metric(PerfMetric::InternalDeleteSkippedCount)
}

#[tokio::test]
async fn repeated_scans_trigger_tombstone_compaction() {
    let dir = tempfile::tempdir().unwrap();
    let backend = open(dir.path());
    // With older data present, new SST files are not compacted until more of them accumulate.
    put(&backend, Keyspace::Latest, "a", "v");
    put(&backend, Keyspace::Latest, "z", "v");
    backend.compact_files().unwrap();
    for value in [Some(Bytes::new()), None] {
        let op = |n| (Keyspace::Latest, Bytes::from(format!("queue/{n:06}")), value.clone());
        let ops = (0..3 * TOMBSTONE_COMPACTION_TRIGGER).map(op).collect();
        backend.commit(Batch { ops }).unwrap();
    }
    let read =
        || passed_over(|| assert_eq!(keys(&backend.view(), "", None, Direction::Forward), "az"));
    assert_eq!(read(), 3 * TOMBSTONE_COMPACTION_TRIGGER as u64);
    holds("the deleted keys are gone", || {
        // The memtable is flushed on the next write.
        put(&backend, Keyspace::Latest, "a", "v");
        read() == 0
    })
    .await;
}

#[test]
fn lease_key_lookup_scans_no_unrelated_tombstones() {
    let dir = tempfile::tempdir().unwrap();
    let machine = StateMachine::open(Arc::new(open(dir.path())), 0).unwrap();
    let apply = |command: Command| {
        let entry = Entry { term: 1, index: 1, command: Some(command) };
        assert_eq!(machine.apply(&[entry], Vec::new()).unwrap()[0].rejection, None);
    };
    for id in 1..=100 {
        apply(CommandKind::LeaseGrant(LeaseGrantRequest { id, ttl_seconds: 60 }).into());
        let put = PutRequest { key: format!("k{id}").into(), lease: id, ..PutRequest::default() };
        apply(TxnRequest::unconditional([Op::Put(put)]).into());
    }
    (2..=100).for_each(|id| apply(CommandKind::LeaseRevoke(LeaseRevokeRequest { id }).into()));
    assert_eq!(passed_over(|| assert_eq!(machine.lease_keys(1).unwrap(), ["k1"])), 0);
}
