//! Crash tests: a process killed by SIGKILL at a failpoint loses no acknowledged write.
//!
//! Each test re-executes the test binary as a child that writes until it is killed, then opens the
//! data directory that the child left behind.

use std::collections::HashSet;
use std::net::TcpListener;
use std::ops::ControlFlow;
use std::os::unix::process::ExitStatusExt as _;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};

use openraft::storage::{RaftLogReader as _, RaftLogStorage as _};
use quorate_store::{
    Backend as _, Consistency, Direction, KeyRange, Keyspace, RangeRequest, Store as _, TxnRequest,
    View as _,
};
use rocksdb::Cache;
use tokio_util::sync::CancellationToken;

use crate::failpoint::DIE_AT;
use crate::log::LogStore;
use crate::state::{RocksBackend, Sink};
use crate::tests::cluster_test::holds;
use crate::{InitialMember, Options, RaftStore};

const DIRECTORY: &str = "QUORATE_TEST_DIRECTORY";
/// The child exits after this time if it never hits the failpoint. A write count would not work as
/// the limit, since a snapshot and the purge after it may take as long as thousands of writes.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Failpoints, each with the hit count at which the child is killed.
const PLACES: &[(&str, u64)] = &[
    ("vote-before-sync", 0),
    ("vote-after-sync", 0),
    ("append-before-sync", 0),
    ("append-before-sync", 40),
    ("append-after-sync", 41),
    ("apply-before-commit", 0),
    ("apply-before-commit", 50),
    ("apply-after-commit", 51),
    ("snapshot-before-meta", 1),
    ("snapshot-before-rename", 1),
    ("snapshot-after-rename", 1),
    ("purge-before-sync", 1),
    ("purge-after-sync", 1),
];

async fn open(directory: &Path) -> Arc<RaftStore> {
    let socket = TcpListener::bind("127.0.0.1:0").unwrap();
    let member = InitialMember {
        name: "m1".into(),
        peer_url: format!("http://{}", socket.local_addr().unwrap()),
        client_url: "http://client".into(),
    };
    let options = Options {
        snapshot_every: 50,
        log_keep: 10,
        request_timeout: Duration::from_secs(60),
        ..Options::new(directory, "crash", "m1", socket, vec![member])
    };
    RaftStore::start(options, CancellationToken::new()).await.unwrap()
}

/// Runs `test` from this file in a child process, until it is killed at the failpoint `place`.
/// Returns its data directory and its stdout.
fn crash(test: &str, place: &str, visit: u64) -> (tempfile::TempDir, String) {
    let directory = tempfile::tempdir().unwrap();
    let output = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", &format!("tests::crash_test::{test}"), "--ignored", "--nocapture"])
        .env(DIRECTORY, directory.path())
        .env(DIE_AT, format!("{place}:{visit}"))
        .output()
        .unwrap();
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.signal(), Some(9), "{place}:{visit} was not reached: {stderr}");
    (directory, String::from_utf8(output.stdout).unwrap())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acknowledged_writes_survive_crash_at_any_failpoint() {
    for (place, visit) in PLACES {
        let (dir, printed) = crash("writing_child", place, *visit);
        let acknowledged: Vec<_> =
            printed.lines().filter_map(|line| line.strip_prefix("ack ")).collect();
        let store = open(dir.path()).await;
        let request = RangeRequest::new(KeyRange::prefix("k"));
        let found = store.range(request, Consistency::Linearizable).await.unwrap();
        let there: HashSet<&[u8]> = found.kvs.iter().map(|kv| &kv.key[..]).collect();
        let lost: Vec<_> = acknowledged.iter().filter(|k| !there.contains(k.as_bytes())).collect();
        assert!(lost.is_empty(), "{place}:{visit}: {lost:?} of {} are lost", acknowledged.len());
        // At most one unacknowledged write, which was in flight, may have been stored.
        assert!(found.kvs.len() <= acknowledged.len() + 1, "{place}:{visit}");
        assert_eq!(found.revision, found.kvs.len() as u64 + 1, "{place}:{visit}: a write twice");
        let is_intact = quorate_store::scrub(&store.state.backend.view(), &mut drop).unwrap();
        assert!(is_intact, "{place}:{visit}");
        assert_eq!(store.status().warnings.first(), None, "{place}:{visit}: a crash is no damage");
        store.txn(TxnRequest::put("after", "v")).await.unwrap();
        store.shutdown().await;
    }
}

/// Not a test: the child process of the test above.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "a child process of another test"]
async fn writing_child() {
    let Ok(directory) = std::env::var(DIRECTORY) else { return };
    let store = open(Path::new(&directory)).await;
    let begin = Instant::now();
    for key in (0..).map(|n| format!("k{n:05}")).take_while(|_| begin.elapsed() < TIMEOUT) {
        store.txn(TxnRequest::put(key.clone(), "v")).await.unwrap();
        println!("\nack {key}");
    }
}

/// A snapshot source in which every value is `generation`.
fn content(generation: &'static [u8]) -> impl Fn(Sink<'_>) -> std::io::Result<()> {
    move |sink| {
        for n in 0..1000_u32 {
            sink(Keyspace::Latest, &n.to_be_bytes(), generation)?;
        }
        sink(Keyspace::Meta, b"m", generation)
    }
}

#[test]
fn snapshot_install_is_atomic_under_sigkill() {
    for (place, expected) in [
        ("install-after-fill", b"old"),
        ("state-install-before-flip", b"old"),
        ("state-install-after-flip", b"new"),
    ] {
        // Crash in the second installation; the first one installs the old content.
        let (dir, _) = crash("installing_child", place, 1);
        let backend = RocksBackend::open(dir.path(), &Cache::new_lru_cache(1 << 20)).unwrap();
        let view = backend.view();
        for n in 0..1000_u32 {
            let value = view.get(Keyspace::Latest, &n.to_be_bytes()).unwrap().unwrap();
            assert_eq!(value, &expected[..], "{place}: {n}");
        }
        assert_eq!(view.get(Keyspace::Meta, b"m").unwrap().unwrap(), &expected[..], "{place}");
    }
}

/// Not a test: the child process of the test above.
#[test]
#[ignore = "a child process of another test"]
fn installing_child() {
    let Ok(directory) = std::env::var(DIRECTORY) else { return };
    let backend =
        RocksBackend::open(Path::new(&directory), &Cache::new_lru_cache(1 << 20)).unwrap();
    backend.install(content(b"old"), |_| Ok(())).unwrap();
    backend.install(content(b"new"), |_| Ok(())).unwrap();
    std::thread::sleep(Duration::from_secs(5));
}

/// If the other members are faster, a committed entry is applied here before it is in the local
/// log. A new member that catches up from this one needs a snapshot and every entry after it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn startup_snapshots_state_ahead_of_log() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path()).await;
    store.txn(TxnRequest::put("k", "v")).await.unwrap();
    store.state.snapshots.build(&store.state.backend).unwrap();
    for _ in 0..20 {
        store.txn(TxnRequest::put("k", "v")).await.unwrap();
    }
    let last = store.state.next_index() - 1;
    let kept = || store.state.snapshots.current().and_then(|(meta, _)| meta.last_log_id);
    assert!(kept().is_some_and(|id| id.index + 5 < last), "{:?} of {last}", kept());
    store.shutdown().await;
    drop(store);
    let cache = Cache::new_lru_cache(1 << 20);
    let log = dir.path().join("log");
    let (mut log, writer) =
        LogStore::open(&log, &cache, Arc::default(), crate::fatal::Fatal::new()).unwrap();
    let end = log.reader().try_get_log_entries(last - 5..=last - 5).await.unwrap();
    log.truncate_after(end.first().map(|entry| entry.log_id)).await.unwrap();
    drop(log);
    tokio::task::spawn_blocking(move || writer.join()).await.unwrap();

    let store = open(dir.path()).await;
    let kept = store.state.snapshots.current().and_then(|(meta, _)| meta.last_log_id);
    assert!(kept.is_some_and(|id| id.index >= last), "{kept:?} of {last}");
    store.shutdown().await;
}

/// etcd panicked on two snapshots in quick succession.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_snapshot_builds_keep_only_one() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path()).await;
    store.txn(TxnRequest::put("k", "v")).await.unwrap();
    let builds = (0..4).map(|_| {
        let state = Arc::clone(&store.state);
        tokio::task::spawn_blocking(move || state.snapshots.build(&state.backend).unwrap().0)
    });
    for built in futures::future::join_all(builds).await {
        let (current, _) = store.state.snapshots.current().unwrap();
        assert!(built.unwrap().last_log_id <= current.last_log_id);
    }
    store.shutdown().await;
    let kept = std::fs::read_dir(dir.path().join("snapshots")).unwrap().count();
    drop(store);
    assert_eq!(kept, 1);
}

/// Number of keys that `compacting_child` writes at each revision, with the revision as their
/// value.
const KEYS: u64 = 100;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mvcc_gc_resumes_safely_after_crash() {
    // The later crashes follow snapshots, which flush a partly finished garbage collection to disk.
    for visit in [0, 7, 30, 45] {
        let (dir, printed) = crash("compacting_child", "sweep-after-step", visit);
        let last = printed.lines().rev().find_map(|line| line.strip_prefix("compacted "));
        let store = open(dir.path()).await;
        let newest = store.read_revision().await.unwrap();
        let compaction = store.state.machine.compaction();
        holds("all is swept", || compaction.borrow().is_swept()).await;
        let compacted = compaction.borrow().revision;
        assert!(compacted >= last.map_or(1, |last| last.parse().unwrap()), "step {visit}");
        for revision in compacted..=newest {
            let all = RangeRequest { revision, ..RangeRequest::new(KeyRange::all()) };
            let found = store.range(all, Consistency::Serializable).await.unwrap();
            let right = found.kvs.iter().filter(|kv| kv.value == revision.to_string());
            assert_eq!(right.count() as u64, KEYS, "step {visit}, revision {revision}");
        }
        for space in [Keyspace::History, Keyspace::Index] {
            let mut left = 0;
            let mut count = |_: &[u8], _: &[u8]| {
                left += 1;
                ControlFlow::Continue(())
            };
            let view = store.state.backend.view();
            view.scan(space, &[], None, Direction::Forward, &mut count).unwrap();
            assert_eq!(left, KEYS * (newest - compacted + 1), "step {visit}, {space:?}");
        }
        store.shutdown().await;
    }
}

/// Not a test: the child process of the test above.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "a child process of another test"]
async fn compacting_child() {
    let Ok(directory) = std::env::var(DIRECTORY) else { return };
    let store = open(Path::new(&directory)).await;
    let begin = Instant::now();
    for revision in (2..).take_while(|_| begin.elapsed() < TIMEOUT) {
        let put = |key| TxnRequest::put(format!("k{key}"), format!("{revision}")).success;
        let txn = TxnRequest { success: (0..KEYS).flat_map(put).collect(), ..Default::default() };
        assert_eq!(store.txn(txn).await.unwrap().revision, revision);
        if revision % 10 == 0 {
            store.compact(revision - 2, false).await.unwrap();
            println!("compacted {}", revision - 2);
        }
    }
}
