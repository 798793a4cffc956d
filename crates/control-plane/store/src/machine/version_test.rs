//! Tests of cluster version gates, and of the limit on reads within a transaction.

use std::io::Write as _;

use prost::Message as _;

use super::codec::COUNTERS_KEY;
use super::semantics_test::Rig;
use super::*;
use crate::{
    AlarmKind, AlarmRequest, KeyRange, NEWEST_VERSION, Op, OpResult, REQUEST_ID_AGE_MS,
    REQUEST_IDS_KEPT, RegisterRequest, Rejection, TxnRequest,
};

fn once(id: u64, time_ms: u64) -> Command {
    let request_id = Bytes::copy_from_slice(&id.to_be_bytes());
    Command { request_id, time_ms, ..TxnRequest::put("a", "x").into() }
}

fn image(rig: &Rig) -> Vec<u8> {
    let mut image = Vec::new();
    rig.machine.image(|_| {}, |chunk| image.write_all(&chunk).is_ok()).unwrap();
    image
}

#[test]
fn downgrade_is_ignored_and_unknown_version_fatal() {
    let mut rig = Rig::new();
    assert_eq!(rig.machine.cluster().version, 1);
    rig.command(Command::upgrade(2));
    rig.command(Command::upgrade(1));
    assert_eq!(rig.machine.cluster().version, 2);
    let error = rig.try_command(Command::upgrade(NEWEST_VERSION + 1)).unwrap_err();
    assert!(error.to_string().contains("upgrade this master"), "{error}");
    rig.machine.reload().unwrap();
    assert_eq!(rig.machine.cluster().version, 2);
}

#[test]
fn rejects_newer_state_and_snapshot_formats() {
    let mut rig = Rig::new();
    let revision = rig.put("a", "1");
    assert_eq!(verify_snapshot_file(image(&rig).as_slice(), |_, _| {}).unwrap(), revision);
    let mut newer = image(&rig);
    newer[7] = b'2';
    let error = verify_snapshot_file(newer.as_slice(), |_, _| {}).unwrap_err();
    assert_eq!(error.kind(), std::io::ErrorKind::Unsupported);

    let backend = Arc::clone(rig.machine.backend());
    let mut counters = Counters::load(&backend.view()).unwrap();
    counters.upgrade(NEWEST_VERSION + 1);
    let op = (Keyspace::Meta, COUNTERS_KEY.into(), Some(counters.encode_to_vec().into()));
    backend.commit(Batch { ops: vec![op] }).unwrap();
    let error = rig.machine.reload().unwrap_err();
    assert!(error.to_string().contains("use a newer release"), "{error}");
}

#[test]
fn essential_writes_bypass_nospace_from_v2() {
    let mut rig = Rig::new();
    let alarm = Alarm { member: 1, kind: AlarmKind::NoSpace.into() };
    rig.command(CommandKind::Alarm(AlarmRequest { alarm, active: true }));
    let put = |essential| Command { essential, ..TxnRequest::put("a", "x").into() };
    assert_eq!(rig.command(put(true)).rejection, Some(Rejection::NoSpace(1)));
    rig.command(Command::upgrade(2));
    assert_eq!(rig.command(put(true)).rejection, None);
    assert_eq!(rig.command(put(false)).rejection, Some(Rejection::NoSpace(1)));
}

#[test]
fn request_ids_survive_burst_then_expire() {
    const NOW: u64 = 1_800_000_000_000;
    let kept = REQUEST_IDS_KEPT as u64;
    let mut rig = Rig::new();
    // Ids from before the upgrade are still in the queue.
    (0..kept + 10).for_each(|id| drop(rig.command(once(1 << 40 | id, NOW))));
    rig.command(Command::upgrade(2));
    let first = rig.command(once(0, NOW));
    (1..2 * kept).for_each(|id| drop(rig.command(once(id, NOW + 1))));
    assert_eq!(rig.command(once(0, NOW + 2)), first, "a retry under load was applied twice");

    let later = NOW + 1 + REQUEST_ID_AGE_MS;
    (2 * kept..3 * kept).for_each(|id| drop(rig.command(once(id, later))));
    assert_eq!(rig.count(Keyspace::Requests), 2 * REQUEST_IDS_KEPT, "the burst has drained");
}

#[test]
fn incarnation_is_fixed_until_restore() {
    let mut rig = Rig::new();
    for incarnation in [7, 8] {
        rig.command(CommandKind::Register(RegisterRequest::incarnation(incarnation)));
    }
    assert_eq!(rig.machine.cluster().incarnation, Some(7));
    assert_eq!(rig.machine.instances().unwrap(), []);
    rig.machine.restart(Restart::Recover, Vec::new()).unwrap();
    assert_eq!(rig.machine.cluster().incarnation, Some(7));
    rig.machine.restart(Restart::Restore, Vec::new()).unwrap();
    assert_eq!(rig.machine.cluster().incarnation, None);
    assert_eq!(rig.machine.compact_revision(), 1 + 2 * SKIPPED_REVISIONS);
}

fn many_ranges(put: bool, revision: Revision) -> Command {
    let range = RangeRequest { revision, ..RangeRequest::new(KeyRange::prefix("big")) };
    let mut txn = if put { TxnRequest::put("k", "v") } else { TxnRequest::default() };
    txn.success.extend(vec![Op::Range(range).into(); 100]);
    txn.into()
}

fn with_a_large_value() -> Rig {
    let mut rig = Rig::new();
    rig.command(TxnRequest::put("big1", vec![0; 1 << 20]));
    rig
}

#[test]
fn dropping_reads_yields_same_state() {
    let (mut leader, mut follower) = (with_a_large_value(), with_a_large_value());
    for revision in [0, 99] {
        let mut dropped = many_ranges(true, revision);
        drop_reads(&mut dropped);
        let (whole, cheap) =
            (leader.command(many_ranges(true, revision)), follower.command(dropped));
        assert_eq!(whole.rejection, cheap.rejection);
        for response in cheap.txn.unwrap_or_default().responses {
            assert!(!matches!(response.result, Some(OpResult::Range(r)) if !r.kvs.is_empty()));
        }
    }
    assert_eq!(leader.machine.backend().dump(), follower.machine.backend().dump());
}

#[test]
fn txn_read_size_is_limited() {
    let mut rig = with_a_large_value();
    let error = rig.machine.read(&many_ranges(false, 0)).unwrap_err();
    assert!(error.to_string().contains("more than 64 MiB"), "{error}");
    let result = rig.command(many_ranges(true, 0));
    assert!(result.encoded_len() < MAX_TXN_READ_BYTES + (2 << 20));
    let error = result.into_txn().unwrap_err();
    assert!(error.to_string().contains("was applied"), "{error}");
}
