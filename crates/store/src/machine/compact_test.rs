#![allow(clippy::unwrap_used)]

use std::time::Duration;

use super::*;
use crate::machine::semantics_test::Rig;
use crate::types::{Op, PutRequest, RangeRequest, TxnRequest};

/// Puts so many keys that begin with `prefix`; the revision after it.
fn put_keys(rig: &mut Rig, prefix: &str, keys: usize) -> Revision {
    let put = |n| PutRequest { key: format!("{prefix}{n:06}").into(), ..PutRequest::default() };
    let ops: Vec<_> = (0..keys).map(|n| Op::Put(put(n)).into()).collect();
    for some in ops.chunks(100) {
        rig.command(TxnRequest { success: some.to_vec(), ..TxnRequest::default() });
    }
    rig.machine.revision()
}

fn rewrite(rig: &mut Rig, key: &'static str, times: usize) -> Revision {
    (0..times).map(|_| rig.put(key, "x")).last().unwrap()
}

#[test]
fn no_write_does_the_work_of_a_compaction() {
    let mut rig = Rig::new();
    let last = rewrite(&mut rig, "a", 1000);
    rig.compact(last);
    rewrite(&mut rig, "b", 10);
    assert_eq!(rig.count(Keyspace::History), 1010);
    assert_eq!(*rig.machine.compaction().borrow(), Compaction { revision: last, swept: 0 });
}

#[test]
fn a_sweep_and_a_write_do_not_wait_for_each_other() {
    let mut rig = Rig::new();
    let last = rewrite(&mut rig, "a", 10);
    rig.compact(last);
    let machine = &rig.machine;
    std::thread::scope(|scope| {
        let _applying = machine.counters.lock();
        let (told, answer) = std::sync::mpsc::channel();
        scope.spawn(move || told.send(machine.sweep()));
        assert_eq!(answer.recv_timeout(Duration::from_secs(20)), Ok(Ok(Sweep::Done)));
    });
}

#[test]
fn what_nobody_can_read_is_removed_in_steps() {
    let mut rig = Rig::new();
    rewrite(&mut rig, "a", 3 * MAX_DELETES_PER_STEP);
    rig.put("gone", "x");
    let last = rig.delete("gone");
    rig.compact(last);
    assert_eq!(rig.machine.sweep(), Ok(Sweep::More));
    assert_eq!(rig.count(Keyspace::History), 2 * MAX_DELETES_PER_STEP + 2);
    rig.sweep();
    // The latest record of "a", and the tombstone at the compaction revision.
    assert_eq!((rig.count(Keyspace::History), rig.count(Keyspace::Index)), (2, 2));
    let next = rig.put("b", "x");
    rig.compact(next);
    rig.sweep();
    assert_eq!(rig.count(Keyspace::History), 2, "the old tombstone goes, b comes");
}

/// A step ends before the put, between it and its tombstone, and after that.
#[test]
fn a_deleted_key_is_never_back_between_two_steps() {
    for puts in MAX_DELETES_PER_STEP - 2..MAX_DELETES_PER_STEP + 3 {
        let mut rig = Rig::new();
        rewrite(&mut rig, "gone", puts);
        rig.delete("gone");
        let compacted = rig.put("other", "x");
        rig.put("other", "y");
        rig.compact(compacted);
        let hash = rig.machine.hash_kv(0).unwrap();
        let old = RangeRequest { revision: compacted, ..RangeRequest::key("gone") };
        while !rig.machine.compaction().borrow().is_swept() {
            rig.machine.sweep().unwrap();
            assert_eq!(rig.machine.range(&old).unwrap().count, 0, "after {puts} puts");
            assert_eq!(rig.machine.hash_kv(0), Ok(hash));
        }
        assert_eq!(rig.count(Keyspace::History), 2, "after {puts} puts");
    }
}

#[test]
fn a_step_ends_also_where_there_is_nothing_to_remove() {
    let mut rig = Rig::new();
    put_keys(&mut rig, "kept/", MAX_SCANNED_PER_STEP - 1);
    // The first step ends between the two.
    let last = rewrite(&mut rig, "z", 3);
    rig.compact(last);
    assert_eq!(rig.machine.sweep(), Ok(Sweep::More));
    assert_eq!(rig.machine.sweep(), Ok(Sweep::Done));
    assert_eq!(rig.count(Keyspace::Index), MAX_SCANNED_PER_STEP);
}

#[test]
fn a_compaction_during_a_sweep_gets_one_of_its_own() {
    let mut rig = Rig::new();
    put_keys(&mut rig, "a/", 2 * MAX_DELETES_PER_STEP);
    let first = put_keys(&mut rig, "a/", 2 * MAX_DELETES_PER_STEP);
    rig.compact(first);
    assert_eq!(rig.machine.sweep(), Ok(Sweep::More));
    // Of keys that the sweep has passed.
    let second = put_keys(&mut rig, "a/", 10);
    rig.compact(second);
    assert_eq!(rig.machine.sweep(), Ok(Sweep::Behind));
    rig.sweep();
    assert_eq!(*rig.machine.compaction().borrow(), Compaction { revision: second, swept: second });
    assert_eq!(rig.count(Keyspace::History), 2 * MAX_DELETES_PER_STEP);
}

#[test]
fn a_state_that_replaces_another_is_swept_from_its_beginning() {
    let mut rig = Rig::new();
    let last = rewrite(&mut rig, "a", 3 * MAX_DELETES_PER_STEP);
    rig.compact(last);
    let unswept = rig.machine.backend().dump();
    let ops: Vec<_> = unswept.into_iter().map(|(at, key, value)| (at, key, Some(value))).collect();
    // Amid a sweep, and after it.
    for _ in 0..2 {
        rig.machine.sweep().unwrap();
        rig.machine.replace(|| rig.machine.backend().commit(Batch { ops: ops.clone() })).unwrap();
        rig.sweep();
        assert_eq!(rig.count(Keyspace::History), 1);
    }
}
