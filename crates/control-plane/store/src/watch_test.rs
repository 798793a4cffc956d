use std::time::Duration;

use futures::FutureExt as _;

use super::*;
use crate::command::{Command, CommandKind, CompactRequest};
use crate::machine::{Entry, StateMachine, Sweep};
use crate::memory::MemoryBackend;
use crate::types::{EventType, Op, PutRequest, TxnRequest};
use crate::{Backend, Batch};

type Machine = StateMachine<MemoryBackend>;

fn machine(ring: usize) -> Machine {
    StateMachine::open(Arc::new(MemoryBackend::default()), ring).unwrap()
}

fn apply(machine: &Machine, command: impl Into<Command>) -> Revision {
    let entry = Entry { term: 1, index: 0, command: Some(command.into()) };
    let result = machine.apply(&[entry], Vec::new()).unwrap().remove(0);
    assert_eq!(result.rejection, None);
    result.revision
}

fn put(machine: &Machine, key: &'static str) -> Revision {
    apply(machine, TxnRequest::put(key, "v"))
}

fn rewrite(machine: &Machine, key: &'static str, times: usize) -> Vec<Revision> {
    (0..times).map(|_| put(machine, key)).collect()
}

fn put_many(machine: &Machine, prefix: &str, count: usize) -> Revision {
    let op = |n| PutRequest { key: format!("{prefix}{n:03}").into(), ..PutRequest::default() };
    apply(machine, TxnRequest::unconditional((0..count).map(op).map(Op::Put)))
}

fn delete(machine: &Machine, key: &'static str) -> Revision {
    apply(machine, TxnRequest::delete(KeyRange::single(key)))
}

fn compact(machine: &Machine, revision: Revision) {
    apply(machine, CommandKind::Compact(CompactRequest { revision }));
    while machine.sweep().unwrap() != Sweep::Done {}
}

fn watch(machine: &Machine, range: KeyRange, from: Revision) -> Watcher {
    let request =
        WatchRequest { range, start_revision: from, prev_kv: true, ..WatchRequest::default() };
    machine.hub().watch(request).unwrap()
}

/// Reads all available events, and checks that no revision is split across batches.
fn drain(watcher: &mut Watcher) -> Result<Vec<Event>, StoreError> {
    let mut all: Vec<Event> = Vec::new();
    while let Some(batch) = watcher.try_next()? {
        assert_eq!(batch.revision, watcher.progress());
        if let (Some(last), Some(first)) = (all.last(), batch.events.first()) {
            assert!(last.kv.mod_revision < first.kv.mod_revision, "a revision in two batches");
        }
        assert!(batch.events.iter().all(|event| event.kv.mod_revision <= batch.revision));
        all.extend(batch.events);
    }
    Ok(all)
}

fn revisions(events: &[Event]) -> Vec<Revision> {
    events.iter().map(|event| event.kv.mod_revision).collect()
}

#[tokio::test]
async fn write_wakes_waiting_watcher() {
    let machine = Arc::new(machine(64));
    let mut watcher = watch(&machine, KeyRange::prefix("a"), 0);
    let waiting = tokio::spawn(async move { watcher.next().await });
    tokio::task::yield_now().await;
    let revision = put(&machine, "a1");
    let batch = tokio::time::timeout(Duration::from_secs(10), waiting).await.unwrap().unwrap();
    let batch = batch.unwrap();
    assert_eq!((batch.revision, batch.events.len()), (revision, 1));
}

#[test]
fn revision_zero_watches_only_future_events() {
    let machine = machine(64);
    put(&machine, "a");
    let mut watcher = watch(&machine, KeyRange::all(), 0);
    assert_eq!(drain(&mut watcher).unwrap(), []);
    let revision = put(&machine, "a");
    assert_eq!(revisions(&drain(&mut watcher).unwrap()), [revision]);
}

#[test]
fn unrelated_write_reports_progress_only() {
    let machine = machine(64);
    let mut watcher = watch(&machine, KeyRange::single("a"), 0);
    let revision = put(&machine, "b");
    let batch = watcher.try_next().unwrap().unwrap();
    assert_eq!((batch.revision, batch.events), (revision, vec![]));
    assert_eq!(watcher.try_next().unwrap(), None);
}

#[test]
fn ring_and_history_yield_same_events() {
    for ring in [0, 3, 1000] {
        let machine = machine(ring);
        put(&machine, "a");
        put_many(&machine, "m", 20);
        delete(&machine, "a");
        put(&machine, "a");
        let events = drain(&mut watch(&machine, KeyRange::all(), 1)).unwrap();
        assert_eq!(events.len(), 23, "ring of {ring}");
        let kinds: Vec<_> = events.iter().filter(|e| e.kv.key == "a").map(|e| e.kind).collect();
        assert_eq!(kinds, [EventType::Put, EventType::Delete, EventType::Put]);
        let deleted = &events[21];
        assert_eq!(deleted.prev_kv.as_ref().unwrap().mod_revision, 2);
        assert!(deleted.kv.value.is_empty() && deleted.kv.mod_revision == 4);
        assert_eq!(events[22].prev_kv, None);
    }
}

#[test]
fn slow_watcher_resyncs_without_loss() {
    let machine = machine(4);
    let mut watcher = watch(&machine, KeyRange::all(), 0);
    let expected = rewrite(&machine, "a", 100);
    assert_eq!(revisions(&drain(&mut watcher).unwrap()), expected);
}

#[test]
fn large_revisions_are_never_split() {
    for ring in [0, 4096] {
        let machine = machine(ring);
        for _ in 0..40 {
            put_many(&machine, "k", 100);
        }
        let mut watcher = watch(&machine, KeyRange::all(), 2);
        let mut batches = 0;
        let mut events = 0;
        while let Some(batch) = watcher.try_next().unwrap() {
            assert_eq!(batch.events.len() % 100, 0);
            events += batch.events.len();
            batches += 1;
        }
        assert_eq!(events, 4000);
        assert!(batches > 4, "batches are bounded");
    }
}

#[test]
fn history_scan_without_matches_is_bounded() {
    let machine = machine(0);
    for _ in 0..50 {
        put_many(&machine, "noise", 100);
    }
    let last = put(&machine, "a");
    let mut watcher = watch(&machine, KeyRange::single("a"), 2);
    let first = watcher.try_next().unwrap().unwrap();
    assert!(first.events.is_empty() && first.revision < last);
    assert_eq!(revisions(&drain(&mut watcher).unwrap()), [last]);
}

#[test]
fn watch_fails_on_compacted_history() {
    let machine = machine(2);
    let mut slow = watch(&machine, KeyRange::all(), 0);
    rewrite(&machine, "a", 10);
    compact(&machine, 8);
    assert_eq!(drain(&mut slow), Err(StoreError::Compacted(8)));
    let late =
        WatchRequest { range: KeyRange::all(), start_revision: 7, ..WatchRequest::default() };
    assert_eq!(machine.hub().watch(late).err(), Some(StoreError::Compacted(8)));
}

#[test]
fn delete_at_compaction_revision_is_delivered() {
    // Regression test for etcd #18089 and #19179.
    for ring in [0, 64] {
        let machine = machine(ring);
        put(&machine, "a");
        put(&machine, "b");
        let deleted = delete(&machine, "a");
        compact(&machine, deleted);
        let events = drain(&mut watch(&machine, KeyRange::all(), deleted)).unwrap();
        assert_eq!(revisions(&events), [deleted], "from the compaction revision itself");
        let next = delete(&machine, "b");
        let events = drain(&mut watch(&machine, KeyRange::all(), deleted + 1)).unwrap();
        assert_eq!(revisions(&events), [next]);
        assert_eq!(events[0].kind, EventType::Delete);
        assert!(events[0].prev_kv.is_some(), "the latest record of a key survives compaction");
    }
}

#[test]
fn future_watch_gets_no_earlier_events() {
    // Regression test for etcd #20221.
    for ring in [0, 64] {
        let machine = machine(ring);
        put(&machine, "a");
        let mut watcher = watch(&machine, KeyRange::all(), 5);
        assert_eq!(watcher.progress(), 2);
        for _ in 3..=4 {
            put(&machine, "a");
            assert_eq!(watcher.try_next().unwrap(), None);
        }
        // A resync must not bring old events either.
        machine.reload().unwrap();
        assert_eq!(watcher.try_next().unwrap(), None);
        put(&machine, "a");
        assert_eq!(revisions(&drain(&mut watcher).unwrap()), [5]);
    }
}

#[test]
fn progress_is_never_ahead_of_events() {
    // Regression test for etcd #15220.
    let machine = machine(0);
    rewrite(&machine, "a", 2000);
    let mut watcher = watch(&machine, KeyRange::all(), 2);
    let mut handed_out = 1;
    assert!(watcher.progress() <= handed_out);
    while let Some(batch) = watcher.try_next().unwrap() {
        handed_out = batch.events.last().unwrap().kv.mod_revision;
        assert_eq!(watcher.progress(), handed_out);
    }
    assert_eq!(handed_out, machine.revision());
}

#[tokio::test]
async fn next_is_cancel_safe() {
    let machine = machine(64);
    let mut watcher = watch(&machine, KeyRange::all(), 0);
    let mut expected = Vec::new();
    let mut seen = Vec::new();
    for _ in 0..20 {
        assert!(watcher.next().now_or_never().is_none());
        expected.push(put(&machine, "a"));
        seen.extend(revisions(&watcher.next().await.unwrap().events));
    }
    assert_eq!(seen, expected);
}

#[test]
fn watchers_resync_after_snapshot_install() {
    let (ahead, behind) = (machine(64), machine(64));
    put(&ahead, "a");
    put(&behind, "a");
    let mut watcher = watch(&behind, KeyRange::all(), 2);
    assert_eq!(drain(&mut watcher).unwrap().len(), 1);
    put(&ahead, "b");
    delete(&ahead, "a");
    copy(&ahead, &behind);
    assert_eq!(revisions(&drain(&mut watcher).unwrap()), [3, 4]);
    // If the snapshot has compacted the missed events, the watcher fails instead of skipping them.
    put(&ahead, "c");
    let last = put(&ahead, "c");
    compact(&ahead, last);
    copy(&ahead, &behind);
    assert_eq!(drain(&mut watcher), Err(StoreError::Compacted(last)));
}

#[test]
fn older_snapshot_terminates_watchers() {
    let (old, new) = (machine(64), machine(64));
    put(&old, "a");
    put(&new, "a");
    put(&new, "a");
    let mut watcher = watch(&new, KeyRange::all(), 0);
    copy(&old, &new);
    assert!(matches!(watcher.try_next(), Err(StoreError::Compacted(_))));
    assert_eq!(drain(&mut watch(&new, KeyRange::all(), 0)).unwrap(), []);
}

fn copy(from: &Machine, to: &Machine) {
    let mut ops: Vec<_> = to.backend().dump().into_iter().map(|(s, k, _)| (s, k, None)).collect();
    ops.extend(from.backend().dump().into_iter().map(|(s, k, v)| (s, k, Some(v))));
    to.replace(|| to.backend().commit(Batch { ops })).unwrap();
}

#[tokio::test]
async fn closing_hub_terminates_watchers() {
    let machine = machine(64);
    let mut watcher = watch(&machine, KeyRange::all(), 0);
    let hub = machine.hub().clone();
    let waiting = tokio::spawn(async move { watcher.next().await });
    tokio::task::yield_now().await;
    hub.close();
    let ended = tokio::time::timeout(Duration::from_secs(10), waiting).await.unwrap().unwrap();
    assert!(matches!(ended, Err(StoreError::Unavailable { .. })));
}

#[test]
fn range_delete_arrives_in_one_batch() {
    let machine = machine(64);
    put_many(&machine, "k", 5);
    let mut watcher = watch(&machine, KeyRange::prefix("k"), 0);
    apply(&machine, TxnRequest::delete(KeyRange::all()));
    let batch = watcher.try_next().unwrap().unwrap();
    assert_eq!(batch.events.len(), 5);
    assert!(batch.events.iter().all(|event| event.kind == EventType::Delete));
}

#[test]
fn watcher_skips_writes_outside_its_range() {
    let machine = machine(64);
    let mut watcher = watch(&machine, KeyRange::prefix("a"), 0);
    let notifier = Arc::new(Notifier::default());
    watcher.notify_on(&notifier, 7);
    watcher.notify_on(&notifier, 7);
    put(&machine, "a1");
    assert_eq!(notifier.take().into_iter().collect::<Vec<_>>(), [7]);
    assert_eq!(drain(&mut watcher).unwrap().len(), 1);
    rewrite(&machine, "b", 300);
    // Compacting revisions that did not touch the range does not fail the watcher.
    compact(&machine, machine.revision());
    assert!(notifier.take().is_empty());
    let revision = put(&machine, "a2");
    assert_eq!(notifier.take().len(), 1);
    assert_eq!(revisions(&drain(&mut watcher).unwrap()), [revision]);
}

#[test]
fn idle_watcher_catches_up_after_snapshot() {
    let (ahead, behind) = (machine(64), machine(64));
    for machine in [&ahead, &behind] {
        put(machine, "a");
        put(machine, "b");
        put(machine, "b");
    }
    let notifier = Arc::new(Notifier::default());
    let mut watcher = watch(&behind, KeyRange::single("a"), 2);
    watcher.notify_on(&notifier, 0);
    assert_eq!(drain(&mut watcher).unwrap().len(), 1);
    put(&behind, "b");
    put(&ahead, "b");
    // The snapshot has compacted a revision that the watcher has not read, but that did not touch
    // its key.
    let first = put(&ahead, "a");
    compact(&ahead, first);
    let second = put(&ahead, "a");
    copy(&ahead, &behind);
    assert_eq!(notifier.take().len(), 1);
    assert_eq!(revisions(&drain(&mut watcher).unwrap()), [first, second]);
}

#[test]
fn watchers_share_one_event_encoding() {
    let machine = machine(2);
    put(&machine, "a");
    let changed = put(&machine, "a");
    let encoded = |prev_kv| {
        let (range, start_revision) = (KeyRange::single("a"), changed);
        let request = WatchRequest { range, start_revision, prev_kv, ..WatchRequest::default() };
        let batch = machine.hub().watch(request).unwrap().try_next_encoded().unwrap();
        batch.unwrap().events.remove(0).bytes
    };
    let (short, long) = (encoded(false), encoded(true));
    assert!(long.len() > short.len());
    assert_eq!((encoded(false).as_ptr(), encoded(true).as_ptr()), (short.as_ptr(), long.as_ptr()));
    put_many(&machine, "b", 2);
    assert_ne!(encoded(false).as_ptr(), short.as_ptr(), "the ring has moved on");
    assert_eq!((encoded(false), encoded(true)), (short, long));
}
