use super::*;

/// The commands in the encoding of entry 7 of term 3.
fn commands_of(entry: pb::Entry) -> Vec<Bytes> {
    let decoded = decode_entry(entry.encode_to_vec().into()).unwrap();
    assert_eq!(decoded.log_id, log_id(3, 7));
    let Payload::Normal(proposal) = decoded.payload else { panic!("no commands") };
    proposal.commands().unwrap()
}

#[test]
fn entry_round_trips_all_commands() {
    let commands = vec![Bytes::from_static(b"one"), Bytes::new(), Bytes::from_static(b"three")];
    let payload = Payload::Normal(Proposal::new(commands.clone()));
    assert_eq!(commands_of(entry_to(&Entry { log_id: log_id(3, 7), payload })), commands);
}

#[test]
fn decodes_legacy_single_command_entry() {
    let payload = Some(pb::entry::Payload::Command(Bytes::from_static(b"one")));
    assert_eq!(commands_of(pb::Entry { term: 3, index: 7, payload }), ["one"]);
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
