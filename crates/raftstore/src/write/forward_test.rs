use bytes::BytesMut;
use quorate_store::TxnRequest;

use super::*;
use crate::raft::types::Proposal;

#[test]
fn leader_timestamp_overrides_command_time() {
    let mut command = Command::from(TxnRequest::put("k", "v"));
    command.time_ms = 1;
    let stamped =
        Proposal::stamped(&[command.encode_to_vec().into()]).commands().unwrap().remove(0);
    let decoded = Command::decode(stamped).unwrap();
    assert!(decoded.time_ms > 1_600_000_000_000, "{}", decoded.time_ms);
    command.time_ms = decoded.time_ms;
    assert_eq!(decoded, command);
}

#[test]
fn rejects_unknown_operations_before_proposing() {
    let command = Command::from(TxnRequest::put("k", "v"));
    assert!(check(&command.encode_to_vec().into()).is_ok());

    let mut newer = BytesMut::from(command.encode_to_vec().as_slice());
    prost::encoding::uint64::encode(900, &1, &mut newer);
    assert!(matches!(check(&newer.freeze()), Err(ProposeError::Invalid(_))));
    assert!(matches!(check(&Bytes::new()), Err(ProposeError::Invalid(_))));
    // An enum variant from a newer release decodes as an unknown number.
    let mut read = quorate_store::RangeRequest { sort_order: 900, ..Default::default() };
    read.range.key = "k".into();
    let newer = TxnRequest::unconditional([quorate_store::Op::Range(read)]);
    let newer = Command::from(newer).encode_to_vec().into();
    assert!(matches!(check(&newer), Err(ProposeError::Invalid(_))));
}
