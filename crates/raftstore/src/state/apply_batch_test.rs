use prost::Message as _;
use quorate_store::{CommandKind, CompactRequest, KeyRange, LeaseRevokeRequest, TxnRequest};

use super::*;
use crate::raft::types::{Proposal, log_id};

fn may_take_long(commands: Vec<Command>) -> bool {
    let encoded = commands.iter().map(|command| command.encode_to_vec().into()).collect();
    let entry = Entry { log_id: log_id(1, 1), payload: Payload::Normal(Proposal::new(encoded)) };
    ApplyBatch::decode(vec![(entry, None)]).unwrap().may_take_long()
}

#[test]
fn large_or_unbounded_batches_are_offloaded() {
    let put = Command::from(TxnRequest::put("key", "value"));
    let delete = |range| Command::from(TxnRequest::delete(range));
    assert!(!may_take_long(vec![]));
    assert!(!may_take_long(vec![put.clone(), delete(KeyRange::single("key"))]));
    assert!(may_take_long(vec![put.clone(), delete(KeyRange::prefix("key"))]));
    assert!(!may_take_long(vec![CommandKind::Compact(CompactRequest { revision: 1 }).into()]));
    assert!(may_take_long(vec![CommandKind::LeaseRevoke(LeaseRevokeRequest { id: 1 }).into()]));
    assert!(may_take_long(vec![put; MIN_OPERATIONS_TO_OFFLOAD]));
    // A single transaction with many operations is offloaded too.
    let one = TxnRequest::put("key", "value");
    let success = vec![one.success[0].clone(); MIN_OPERATIONS_TO_OFFLOAD];
    assert!(may_take_long(vec![TxnRequest { success, ..one }.into()]));
}
