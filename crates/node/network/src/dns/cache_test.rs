use std::net::Ipv4Addr;

use hickory_proto::op::Query;
use hickory_proto::rr::rdata::{A, SOA};
use hickory_proto::rr::{Name, Record};

use super::*;

/// A query, and a response with `count` addresses.
fn exchange(name: &str, ttl: u32, count: u32) -> (Vec<u8>, Message) {
    let name = Name::from_ascii(name).unwrap();
    let mut query = Message::query();
    query.add_query(Query::query(name.clone(), RecordType::A));
    let mut response = Message::response(query.metadata.id, query.metadata.op_code);
    response.queries.clone_from(&query.queries);
    for number in 0..count {
        let address = RData::A(A(Ipv4Addr::from(number)));
        response.add_answer(Record::from_rdata(name.clone(), ttl, address));
    }
    (query.to_vec().unwrap(), response)
}

#[test]
fn hit_has_query_id_and_remaining_ttl() {
    let (mut cache, start) = (Cache::default(), Instant::now());
    let (mut query, response) = exchange("a.example.", 10, 1);
    cache.insert(&query, Transport::Udp, &response.to_vec().unwrap(), start);
    query[..2].copy_from_slice(&[0, 9]);
    let after = |seconds| cache.get(&query, Transport::Udp, start + Duration::from_secs(seconds));
    let hit = Message::from_vec(&after(4).unwrap()).unwrap();
    assert_eq!((hit.metadata.id, hit.answers[0].ttl), (9, 6));
    assert_eq!(after(10), None);
    assert_eq!(cache.get(&query, Transport::Tcp, start), None);
}

#[test]
fn caches_only_complete_matching_responses() {
    let (query, good) = exchange("a.example.", 3600, 1);
    let ttl = |response: &Message| lifetime(&query, &response.to_vec().unwrap());
    assert_eq!(ttl(&good), Some(MAX_TTL));
    assert_eq!(ttl(&exchange("a.example.", 0, 1).1), None);
    assert_eq!(ttl(&exchange("b.example.", 60, 1).1), None);
    let mut truncated = good.clone();
    truncated.metadata.truncation = true;
    assert_eq!(ttl(&truncated), None);

    let mut negative = exchange("a.example.", 0, 0).1;
    negative.metadata.response_code = ResponseCode::NXDomain;
    assert_eq!(ttl(&negative), None);
    let soa = RData::SOA(SOA::new(Name::root(), Name::root(), 1, 1, 1, 1, 3));
    negative.authorities.push(Record::from_rdata(Name::root(), 60, soa));
    assert_eq!(ttl(&negative), Some(3));
    negative.metadata.response_code = ResponseCode::ServFail;
    assert_eq!(ttl(&negative), None);
}

#[test]
fn entries_and_bytes_are_bounded() {
    for (names, addresses) in [(MAX_ENTRIES + 10, 1), (1500, 100)] {
        let (mut cache, now) = (Cache::default(), Instant::now());
        for number in 0..names {
            let (query, response) = exchange(&format!("n{number}.example."), 60, addresses);
            cache.insert(&query, Transport::Tcp, &response.to_vec().unwrap(), now);
        }
        assert!((1..names).contains(&cache.entries.len()));
        assert!(cache.entries.len() <= MAX_ENTRIES && cache.bytes <= MAX_BYTES);
        assert_eq!(cache.by_expiry.len(), cache.entries.len());
    }
}
