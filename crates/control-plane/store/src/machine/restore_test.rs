//! Tests of the restore command.

use bytes::Bytes;

use super::semantics_test::Rig;
use crate::{
    Command, CommandKind, CommandResult, KeyRange, LeaseGrantRequest, Op, PutRequest, RangeRequest,
    Rejection, RestoreRequest, StagedChange, StagedChanges, TxnRequest,
};

fn rig(keys: &[&'static str]) -> Rig {
    let mut rig = Rig::new();
    rig.command(Command::upgrade(3));
    for key in keys {
        rig.put(key, "old");
    }
    rig
}

fn stage(rig: &mut Rig, changes: &[(&'static str, Option<&str>)]) -> RestoreRequest {
    let base_revision = rig.machine.revision();
    let change = |(key, value): &(&'static str, Option<&str>)| StagedChange {
        key: Bytes::from(*key),
        value: value.map(|value| Bytes::from(value.to_owned())),
    };
    let staged = StagedChanges { changes: changes.iter().map(change).collect() };
    let (checksum, txns) = staged.into_txns();
    for txn in txns {
        assert_eq!(rig.command(txn).rejection, None);
    }
    RestoreRequest {
        base_revision,
        checksum,
        guarded: vec![KeyRange::prefix("guarded")],
        kept: vec![KeyRange::prefix("kept")],
        updatable: vec![KeyRange::prefix("pod")],
    }
}

fn commit(rig: &mut Rig, request: RestoreRequest) -> CommandResult {
    rig.command(CommandKind::Restore(request))
}

fn contents(rig: &Rig, revision: u64) -> Vec<String> {
    let all = RangeRequest { revision, ..RangeRequest::new(KeyRange::all()) };
    let text = |bytes: &Bytes| String::from_utf8_lossy(bytes).into_owned();
    let kvs = rig.machine.range(&all).unwrap().kvs;
    kvs.iter().map(|kv| format!("{}={}", text(&kv.key), text(&kv.value))).collect()
}

#[test]
fn large_restore_applies_at_one_revision() {
    let mut rig = rig(&["a", "b"]);
    let large = "x".repeat(2 << 20);
    let changes = [("a", None), ("b", None), ("b", Some("")), ("c", Some(large.as_str()))];
    let request = stage(&mut rig, &changes);
    let revision = rig.machine.revision() + 1;
    assert_eq!(commit(&mut rig, request).revision, revision);
    let expected = ["b=".to_owned(), format!("c={large}")];
    assert!(contents(&rig, 0) == expected);
    assert!(crate::scrub(&crate::Backend::view(&**rig.machine.backend()), &mut drop).unwrap());

    // A key that was deleted and put in one revision survives a compaction at and after it.
    let later = rig.put("d", "1");
    rig.compact(revision);
    rig.sweep();
    assert!(contents(&rig, revision) == expected);
    rig.delete("d");
    rig.put("e", "1");
    rig.compact(later + 1);
    rig.sweep();
    assert!(contents(&rig, later + 1) == expected);
}

#[test]
fn restore_undoes_racing_writes_unless_exempt() {
    let mut rig = rig(&["changed", "deleted", "pod-deleted", "pod-updated", "staged"]);
    rig.command(CommandKind::LeaseGrant(LeaseGrantRequest { id: 7, ttl_seconds: 60 }));
    let request = stage(&mut rig, &[("staged", Some("restored")), ("leased", Some("restored"))]);
    for key in ["changed", "created", "kept", "pod-created", "pod-updated", "staged"] {
        rig.put(key, "raced");
    }
    rig.delete("deleted");
    rig.delete("pod-deleted");
    let put = PutRequest { key: "leased".into(), lease: 7, ..PutRequest::default() };
    rig.command(TxnRequest { success: vec![Op::Put(put).into()], ..TxnRequest::default() });
    assert!(commit(&mut rig, request).txn.unwrap().succeeded);
    assert_eq!(
        contents(&rig, 0).join(" "),
        "changed=old deleted=old kept=raced leased= pod-deleted=old pod-updated=raced \
         staged=restored"
    );
}

#[test]
fn conflicting_restore_changes_nothing() {
    for raced in ["guarded", "pod"] {
        let mut rig = rig(&["a", "pod"]);
        let request = stage(&mut rig, &[("a", None), ("pod", Some("restored"))]);
        rig.put(raced, "raced");
        let before = rig.machine.hash().unwrap();
        assert!(!commit(&mut rig, request).txn.unwrap().succeeded, "{raced}");
        assert_eq!(rig.machine.hash().unwrap(), before);
    }
}

#[test]
fn rejects_bad_checksum_base_or_version() {
    let mut new = rig(&["a"]);
    let first = stage(&mut new, &[("a", None)]);
    let second = stage(&mut new, &[("b", None)]);
    assert!(matches!(commit(&mut new, first).rejection, Some(Rejection::Invalid(_))));
    let now = new.machine.revision();
    new.compact(now);
    assert_eq!(commit(&mut new, second).rejection, Some(Rejection::Compacted(now)));

    let mut old = Rig::new();
    old.command(Command::upgrade(2));
    let request = stage(&mut old, &[("a", Some("restored"))]);
    assert!(matches!(commit(&mut old, request).rejection, Some(Rejection::Invalid(_))));
}
