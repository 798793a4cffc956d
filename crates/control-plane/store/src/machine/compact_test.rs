use std::time::Duration;

use super::*;
use crate::machine::semantics_test::{Rig, numbered_puts};
use crate::types::RangeRequest;

/// Puts `keys` keys under `prefix` and returns the resulting revision.
fn put_keys(rig: &mut Rig, prefix: &str, keys: usize) -> Revision {
    for start in (0..keys).step_by(100) {
        rig.command(numbered_puts(prefix, start..keys.min(start + 100)));
    }
    rig.machine.revision()
}

fn rewrite(rig: &mut Rig, key: &'static str, times: usize) -> Revision {
    (0..times).map(|_| rig.put(key, "x")).last().unwrap()
}

#[test]
fn writes_do_not_sweep_compacted_history() {
    let mut rig = Rig::new();
    let last = rewrite(&mut rig, "a", 1000);
    rig.compact(last);
    rewrite(&mut rig, "b", 10);
    assert_eq!(rig.count(Keyspace::History), 1010);
    assert_eq!(*rig.machine.compaction().borrow(), Compaction { revision: last, swept: 0 });
}

#[test]
fn sweep_does_not_take_apply_lock() {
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
fn sweep_deletes_garbage_in_steps() {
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

/// Covers a step that ends before the last put, between that put and its tombstone, and after both.
#[test]
fn partial_sweep_never_resurrects_deleted_key() {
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
fn sweep_step_bounds_scanned_entries() {
    let mut rig = Rig::new();
    put_keys(&mut rig, "kept/", MAX_SCANNED_PER_STEP - 1);
    // The first step ends between two versions of "z".
    let last = rewrite(&mut rig, "z", 3);
    rig.compact(last);
    assert_eq!(rig.machine.sweep(), Ok(Sweep::More));
    assert_eq!(rig.machine.sweep(), Ok(Sweep::Done));
    assert_eq!(rig.count(Keyspace::Index), MAX_SCANNED_PER_STEP);
}

#[test]
fn compaction_during_sweep_triggers_another_pass() {
    let mut rig = Rig::new();
    put_keys(&mut rig, "a/", 2 * MAX_DELETES_PER_STEP);
    let first = put_keys(&mut rig, "a/", 2 * MAX_DELETES_PER_STEP);
    rig.compact(first);
    assert_eq!(rig.machine.sweep(), Ok(Sweep::More));
    // Overwrite keys that the sweep has already passed.
    let second = put_keys(&mut rig, "a/", 10);
    rig.compact(second);
    assert_eq!(rig.machine.sweep(), Ok(Sweep::Behind));
    rig.sweep();
    assert_eq!(*rig.machine.compaction().borrow(), Compaction { revision: second, swept: second });
    assert_eq!(rig.count(Keyspace::History), 2 * MAX_DELETES_PER_STEP);
}

#[test]
fn replacing_state_restarts_sweep() {
    let mut rig = Rig::new();
    let last = rewrite(&mut rig, "a", 3 * MAX_DELETES_PER_STEP);
    rig.compact(last);
    let unswept = rig.machine.backend().dump();
    let ops: Vec<_> = unswept.into_iter().map(|(at, key, value)| (at, key, Some(value))).collect();
    // Replace the state once during a sweep and once after it.
    for _ in 0..2 {
        rig.machine.sweep().unwrap();
        rig.machine.replace(|| rig.machine.backend().commit(Batch { ops: ops.clone() })).unwrap();
        rig.sweep();
        assert_eq!(rig.count(Keyspace::History), 1);
    }
}
