#![allow(clippy::unwrap_used)]

use super::*;

fn entry(commands: Vec<Bytes>) -> Entry {
    Entry { log_id: log_id(3, 7), payload: Payload::Normal(Proposal::new(commands)) }
}

#[test]
fn entry_round_trips_all_commands() {
    let commands = vec![Bytes::from_static(b"one"), Bytes::new(), Bytes::from_static(b"three")];
    let bytes = entry_to(&entry(commands.clone())).encode_to_vec();
    let decoded = decode_entry(bytes.into()).unwrap();
    assert_eq!(decoded.log_id, log_id(3, 7));
    assert!(
        matches!(decoded.payload, Payload::Normal(found) if found.commands().unwrap() == commands)
    );
}

#[test]
fn decodes_legacy_single_command_entry() {
    let command = Bytes::from_static(b"one");
    let payload = Some(pb::entry::Payload::Command(command.clone()));
    let bytes = pb::Entry { term: 3, index: 7, payload }.encode_to_vec();
    let decoded = decode_entry(bytes.into()).unwrap();
    assert!(
        matches!(decoded.payload, Payload::Normal(found) if found.commands().unwrap() == [command])
    );
}

#[test]
fn rejects_entry_with_unknown_payload() {
    let mut bytes = pb::Entry { term: 3, index: 7, payload: None }.encode_to_vec();
    assert!(matches!(decode_entry(bytes.clone().into()).unwrap().payload, Payload::Blank));
    // Field 15, one byte long.
    bytes.extend([15 << 3 | 2, 1, 0]);
    let error = decode_entry(bytes.clone().into()).unwrap_err();
    assert!(error.to_string().contains("newer release"), "{error}");
    let vote = Some(pb::Vote::default());
    let request = pb::AppendRequest { vote, entries: vec![bytes.into()], ..Default::default() };
    assert!(append_request_from(request).is_err());
}
