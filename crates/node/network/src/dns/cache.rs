//! Cache of upstream DNS responses, bounded in entries and bytes. No I/O.

use std::collections::{BTreeSet, HashMap};
use std::time::{Duration, Instant};

use hickory_proto::op::{Message, MessageType, ResponseCode};
use hickory_proto::rr::{RData, RecordType};

use super::Transport;

const MAX_ENTRIES: usize = 4096;
const MAX_BYTES: usize = 2 << 20;
/// Size limit of one entry, query included. Larger ones are not cached.
const MAX_ENTRY_BYTES: usize = 8192;
/// Maximum time that a response is cached, in seconds.
const MAX_TTL: u32 = 30;
/// Maximum time that a negative response is cached, in seconds. Short, so that a new name resolves
/// soon.
const MAX_NEGATIVE_TTL: u32 = 5;
/// Every client accepts a response of this size.
const MIN_UDP_BYTES: usize = 512;

/// The transport and the query without its ID. Flags, EDNS options and the case of the name all
/// affect the response, so only identical queries share one.
type Key = Vec<u8>;

struct Entry {
    response: Vec<u8>,
    stored: Instant,
    expires: Instant,
}

/// Response cache. When it is full, the entry that expires first is evicted.
#[derive(Default)]
pub struct Cache {
    entries: HashMap<Key, Entry>,
    by_expiry: BTreeSet<(Instant, Key)>,
    bytes: usize,
}

impl Cache {
    /// Returns the cached response, rewritten with the query's ID and the remaining TTLs.
    pub fn get(&self, query: &[u8], transport: Transport, now: Instant) -> Option<Vec<u8>> {
        let entry = self.entries.get(&key(query, transport)?).filter(|e| now < e.expires)?;
        let age = u32::try_from(now.duration_since(entry.stored).as_secs()).ok()?;
        let mut message = Message::from_vec(&entry.response).ok()?;
        message.metadata.id = u16::from_be_bytes(*query.first_chunk::<2>()?);
        let sections = [&mut message.answers, &mut message.authorities, &mut message.additionals];
        for record in sections.into_iter().flatten() {
            record.ttl = record.ttl.saturating_sub(age);
        }
        // Re-encoding may compress names less than the server did, and overflow the client's
        // buffer.
        let limit = entry.response.len().max(MIN_UDP_BYTES);
        message.to_vec().ok().filter(|bytes| bytes.len() <= limit)
    }

    pub fn insert(&mut self, query: &[u8], transport: Transport, response: &[u8], now: Instant) {
        let Some(key) = key(query, transport) else { return };
        let bytes = size(&key, response);
        if bytes > MAX_ENTRY_BYTES {
            return;
        }
        let Some(ttl) = lifetime(query, response) else { return };
        self.remove(&key);
        while self.entries.len() >= MAX_ENTRIES || self.bytes + bytes > MAX_BYTES {
            let Some((_, first)) = self.by_expiry.pop_first() else { break };
            self.remove(&first);
        }
        let expires = now + Duration::from_secs(u64::from(ttl));
        self.bytes += bytes;
        self.by_expiry.insert((expires, key.clone()));
        self.entries.insert(key, Entry { response: response.to_vec(), stored: now, expires });
    }

    fn remove(&mut self, key: &[u8]) {
        if let Some((key, entry)) = self.entries.remove_entry(key) {
            self.bytes -= size(&key, &entry.response);
            self.by_expiry.remove(&(entry.expires, key));
        }
    }
}

fn key(query: &[u8], transport: Transport) -> Option<Key> {
    let mut key = query.get(2..)?.to_vec();
    key.push(u8::from(transport == Transport::Tcp));
    Some(key)
}

/// Size of an entry in bytes. The key counts twice, because both indexes store it.
fn size(key: &[u8], response: &[u8]) -> usize {
    2 * key.len() + response.len()
}

/// Seconds for which the response may be cached. A negative one needs an SOA record (RFC 2308).
fn lifetime(query: &[u8], response: &[u8]) -> Option<u32> {
    let (query, response) = (Message::from_vec(query).ok()?, Message::from_vec(response).ok()?);
    let code = response.metadata.response_code;
    if response.metadata.message_type != MessageType::Response
        || response.metadata.truncation
        || response.queries != query.queries
        || !matches!(code, ResponseCode::NoError | ResponseCode::NXDomain)
    {
        return None;
    }
    let wanted: RecordType = query.queries.first()?.query_type();
    let answered = response.answers.iter().any(|record| record.data.record_type() == wanted);
    let limit = if code == ResponseCode::NoError && answered {
        MAX_TTL
    } else {
        response.authorities.iter().find_map(|record| match &record.data {
            RData::SOA(soa) => Some(soa.minimum.min(MAX_NEGATIVE_TTL)),
            _ => None,
        })?
    };
    let records = response.answers.iter().chain(&response.authorities).chain(&response.additionals);
    Some(records.map(|record| record.ttl).fold(limit, u32::min)).filter(|ttl| *ttl > 0)
}

#[cfg(test)]
#[path = "cache_test.rs"]
mod tests;
