use proptest::prelude::*;

use super::*;

fn key() -> impl Strategy<Value = Vec<u8>> {
    proptest::collection::vec(prop_oneof![Just(0u8), Just(1), Just(0xfe), Just(0xff)], 0..5)
}

proptest! {
    #[test]
    fn index_sorts_by_key_then_revision(
        a in key(), b in key(),
        ra in 0u64..3, rb in 0u64..3, sa in 0u32..3, sb in 0u32..3,
    ) {
        let (ma, mb) = (SubRevision { revision: ra, sub: sa }, SubRevision { revision: rb, sub: sb });
        let expected = (&a, ma).cmp(&(&b, mb));
        prop_assert_eq!(index_key(&a, ma).cmp(&index_key(&b, mb)), expected);
    }

    #[test]
    fn index_keys_round_trip(a in key(), revision: u64, sub: u32) {
        let moment = SubRevision { revision, sub };
        let encoded = index_key(&a, moment);
        let (prefix, decoded) = split_index_key(&encoded).unwrap();
        prop_assert_eq!(decoded, moment);
        let unescaped = unescape(prefix).unwrap();
        prop_assert_eq!(unescaped.as_ref(), a.as_slice());
    }

    #[test]
    fn decoding_corrupt_bytes_never_panics(bytes in proptest::collection::vec(any::<u8>(), 0..64)) {
        let _ = Change::decode(&bytes);
        let _ = split_record(&bytes);
        let _ = split_index_key(&bytes).map(|(prefix, _)| unescape(prefix));
    }
}

#[test]
fn record_encoding_round_trips() {
    let kv = KeyValue {
        key: "k".into(),
        create_revision: 3,
        mod_revision: u64::MAX,
        version: 7,
        value: "value".into(),
        lease: -4,
    };
    let record = encode_record(&kv);
    assert_eq!(decode_record("k".into(), &record).unwrap(), kv);
    assert_eq!(copy_record(b"k", &record, true).unwrap(), kv);
    let Encoded { change, key, record: part } = Encoded::new(EventType::Put, &kv);
    assert_eq!((&key, &part), (&kv.key, &record));
    assert_eq!(Change::decode(&change).unwrap().to_kv(1).unwrap(), kv);
}
