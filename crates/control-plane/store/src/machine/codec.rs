//! On-disk encoding of keys, records and counters in the backend's keyspaces.

use bytes::{BufMut, Bytes, BytesMut};
use prost::Message;

use super::overlay::Overlay;
use super::range::ReadPoint;
use crate::backend::{BackendError, Keyspace, View};
use crate::command::{Alarm, AlarmKind, AlarmRequest};
use crate::types::{EventType, KeyValue, LeaseId, MemberId, Revision, Term};
use crate::version::{ClusterVersion, NEWEST_VERSION, OLDEST_VERSION, too_new};

/// Four 8-byte fields precede the value.
const HEADER_BYTES: usize = 32;

/// A position in history: the revision, and the order within it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SubRevision {
    pub revision: Revision,
    pub sub: u32,
}

const SUB_REVISION_BYTES: usize = 12;

impl SubRevision {
    /// The first position within `revision`.
    pub fn first(revision: Revision) -> Self {
        Self { revision, sub: 0 }
    }

    pub fn encode(self) -> [u8; SUB_REVISION_BYTES] {
        let mut bytes = [0; SUB_REVISION_BYTES];
        bytes[..8].copy_from_slice(&self.revision.to_be_bytes());
        bytes[8..].copy_from_slice(&self.sub.to_be_bytes());
        bytes
    }

    pub fn decode(bytes: &[u8]) -> Result<Self, BackendError> {
        let (revision, sub) = bytes.split_at_checked(8).ok_or_else(|| corrupt("sub-revision"))?;
        let revision =
            u64::from_be_bytes(revision.try_into().map_err(|_| corrupt("sub-revision"))?);
        let sub = u32::from_be_bytes(sub.try_into().map_err(|_| corrupt("sub-revision"))?);
        Ok(Self { revision, sub })
    }
}

/// A record's metadata. The value follows it; the key is stored separately.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Header {
    pub create_revision: Revision,
    pub mod_revision: Revision,
    pub version: u64,
    pub lease: LeaseId,
}

impl Header {
    pub fn of(kv: &KeyValue) -> Self {
        let KeyValue { create_revision, mod_revision, version, lease, .. } = *kv;
        Self { create_revision, mod_revision, version, lease }
    }

    fn write(self, buffer: &mut BytesMut) {
        buffer.put_u64(self.create_revision);
        buffer.put_u64(self.mod_revision);
        buffer.put_u64(self.version);
        buffer.put_i64(self.lease);
    }

    fn into_kv(self, key: Bytes, value: Bytes) -> KeyValue {
        let Self { create_revision, mod_revision, version, lease } = self;
        KeyValue { key, create_revision, mod_revision, version, value, lease }
    }
}

/// Encodes a record for [`Keyspace::Latest`].
pub(super) fn encode_record(kv: &KeyValue) -> Bytes {
    let mut buffer = BytesMut::with_capacity(HEADER_BYTES + kv.value.len());
    Header::of(kv).write(&mut buffer);
    buffer.extend_from_slice(&kv.value);
    buffer.freeze()
}

/// Splits a record into its header and its value.
pub(super) fn split_record(record: &[u8]) -> Result<(Header, &[u8]), BackendError> {
    let (header, value) =
        record.split_first_chunk::<HEADER_BYTES>().ok_or_else(|| corrupt("record"))?;
    let word = |at: usize| {
        let mut bytes = [0; 8];
        bytes.copy_from_slice(&header[at..at + 8]);
        u64::from_be_bytes(bytes)
    };
    let header = Header {
        create_revision: word(0),
        mod_revision: word(8),
        version: word(16),
        lease: word(24).cast_signed(),
    };
    Ok((header, value))
}

/// Decodes a record that the caller owns, without copying the value.
pub(super) fn decode_record(key: Bytes, record: &Bytes) -> Result<KeyValue, BackendError> {
    let (header, _) = split_record(record)?;
    Ok(header.into_kv(key, record.slice(HEADER_BYTES..)))
}

/// Decodes a borrowed record. The value is copied only if `with_value` is set.
pub(super) fn copy_record(
    key: &[u8],
    record: &[u8],
    with_value: bool,
) -> Result<KeyValue, BackendError> {
    let (header, value) = split_record(record)?;
    let value = if with_value { Bytes::copy_from_slice(value) } else { Bytes::new() };
    Ok(header.into_kv(Bytes::copy_from_slice(key), value))
}

const PUT: u8 = 1;
const DELETE: u8 = 2;

/// Encodes an event type as a [`Keyspace::Index`] value.
pub(super) fn mark(kind: EventType) -> Bytes {
    Bytes::from_static(match kind {
        EventType::Put => &[PUT],
        EventType::Delete => &[DELETE],
    })
}

pub(super) fn parse_mark(value: &[u8]) -> Result<EventType, BackendError> {
    match value {
        [PUT] => Ok(EventType::Put),
        [DELETE] => Ok(EventType::Delete),
        _ => Err(corrupt("index entry")),
    }
}

/// A change in [`Keyspace::History`]: kind, length of the key, key, and for a put its record.
#[derive(Clone, Copy, Debug)]
pub(super) struct Change<'a> {
    pub kind: EventType,
    pub key: &'a [u8],
    pub record: &'a [u8],
}

impl<'a> Change<'a> {
    pub fn decode(bytes: &'a [u8]) -> Result<Self, BackendError> {
        let ([kind, length @ ..], rest) =
            bytes.split_first_chunk::<5>().ok_or_else(|| corrupt("history entry"))?;
        let kind = parse_mark(&[*kind])?;
        let length = u32::from_be_bytes(*length) as usize;
        let (key, record) =
            rest.split_at_checked(length).ok_or_else(|| corrupt("history entry"))?;
        Ok(Self { kind, key, record })
    }

    /// The record after the change. For a deletion, only the key and the revision are set.
    pub fn to_kv(self, revision: Revision) -> Result<KeyValue, BackendError> {
        match self.kind {
            EventType::Put => copy_record(self.key, self.record, true),
            EventType::Delete => Ok(tombstone(Bytes::copy_from_slice(self.key), revision)),
        }
    }
}

/// An encoded [`Change`], and the slices of it that the state and the event keep. They share one
/// allocation, and none keeps the request's buffer alive.
pub(super) struct Encoded {
    pub change: Bytes,
    pub key: Bytes,
    /// Empty for a deletion.
    pub record: Bytes,
}

impl Encoded {
    /// `kv` is the record that the event reports.
    pub fn new(kind: EventType, kv: &KeyValue) -> Self {
        let key = 5..5 + kv.key.len();
        let mut buffer = BytesMut::with_capacity(key.end + HEADER_BYTES + kv.value.len());
        buffer.put_u8(if kind == EventType::Put { PUT } else { DELETE });
        // Commands are limited to far less than 4 GiB.
        buffer.put_u32(kv.key.len() as u32);
        buffer.extend_from_slice(&kv.key);
        if kind == EventType::Put {
            Header::of(kv).write(&mut buffer);
            buffer.extend_from_slice(&kv.value);
        }
        let change = buffer.freeze();
        Self { record: change.slice(key.end..), key: change.slice(key), change }
    }
}

/// The record that a delete event carries.
pub(super) fn tombstone(key: Bytes, revision: Revision) -> KeyValue {
    KeyValue { key, mod_revision: revision, ..KeyValue::default() }
}

/// The prefix of a key's entries in [`Keyspace::Index`]: the key with zero bytes escaped, then a
/// terminator that sorts before any longer key, so that entries sort in key order.
pub(super) fn index_prefix(key: &[u8]) -> BytesMut {
    let mut prefix = BytesMut::with_capacity(key.len() + 2 + SUB_REVISION_BYTES);
    for part in key.split_inclusive(|byte| *byte == 0) {
        prefix.extend_from_slice(part);
        if part.ends_with(&[0]) {
            prefix.put_u8(0xff);
        }
    }
    prefix.extend_from_slice(&[0, 0]);
    prefix
}

/// A key's entry in [`Keyspace::Index`].
pub(super) fn index_key(key: &[u8], at: SubRevision) -> Bytes {
    let mut bytes = index_prefix(key);
    bytes.extend_from_slice(&at.encode());
    bytes.freeze()
}

/// Splits a [`Keyspace::Index`] key into its prefix and its sub-revision.
pub(super) fn split_index_key(bytes: &[u8]) -> Result<(&[u8], SubRevision), BackendError> {
    let at = bytes.len().checked_sub(SUB_REVISION_BYTES).ok_or_else(|| corrupt("index key"))?;
    let (prefix, moment) = bytes.split_at(at);
    Ok((prefix, SubRevision::decode(moment)?))
}

/// Recovers the user key from an index prefix.
pub(super) fn unescape(prefix: &[u8]) -> Result<Bytes, BackendError> {
    let escaped = prefix.strip_suffix(&[0, 0]).ok_or_else(|| corrupt("index key"))?;
    let mut key = BytesMut::with_capacity(escaped.len());
    let mut bytes = escaped.iter();
    while let Some(byte) = bytes.next() {
        key.put_u8(*byte);
        if *byte == 0 && bytes.next() != Some(&0xff) {
            return Err(corrupt("index key"));
        }
    }
    Ok(key.freeze())
}

pub(super) fn corrupt(what: &str) -> BackendError {
    BackendError::new(format_args!("corrupt {what}"))
}

/// The state format number for a cluster version. A binary rejects formats that it does not know.
const fn format_of(version: ClusterVersion) -> u32 {
    version + 1
}

pub(super) const COUNTERS_KEY: &[u8] = b"machine/counters";

/// The state machine's persistent metadata.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Counters {
    #[prost(uint32, tag = "1")]
    pub format: u32,
    #[prost(uint64, tag = "2")]
    pub revision: Revision,
    #[prost(uint64, tag = "3")]
    pub compact_revision: Revision,
    /// The newest term applied.
    #[prost(uint64, tag = "4")]
    pub term: Term,
    /// Total request IDs ever stored, including evicted ones.
    #[prost(uint64, tag = "5")]
    pub requests: u64,
    // Tags 6 to 8 are reserved for compaction progress. Without them, an older binary restarts its
    // sweep.
    /// Active alarms, sorted.
    #[prost(message, repeated, tag = "9")]
    pub alarms: Vec<Alarm>,
    /// The sum of the hashes of all records in [`Keyspace::Latest`].
    #[prost(fixed64, tag = "10")]
    pub content: u64,
    /// How many of `requests` have been evicted. Used from cluster version 2 on.
    #[prost(uint64, tag = "11")]
    pub requests_forgotten: u64,
}

impl Counters {
    /// Reads the counters. An empty backend is at revision 1, as in etcd.
    pub fn load(view: &impl View) -> Result<Self, BackendError> {
        let Some(bytes) = view.get(Keyspace::Meta, COUNTERS_KEY)? else {
            return Ok(Self { format: format_of(OLDEST_VERSION), revision: 1, ..Self::default() });
        };
        Self::parse(bytes)
    }

    /// Decodes the counters, and rejects a format that this binary does not know.
    pub fn parse(bytes: Bytes) -> Result<Self, BackendError> {
        let counters = Self::decode(bytes).map_err(|_| corrupt("counters record"))?;
        match counters.version() {
            OLDEST_VERSION..=NEWEST_VERSION => Ok(counters),
            version if version > NEWEST_VERSION => Err(BackendError::new(format_args!(
                "state format {}: {}",
                counters.format,
                too_new(version)
            ))),
            _ => Err(BackendError::new(format_args!("unknown state format {}", counters.format))),
        }
    }

    pub fn version(&self) -> ClusterVersion {
        self.format.saturating_sub(1)
    }

    /// Raises the cluster version, and migrates the state to its format.
    pub fn upgrade(&mut self, version: ClusterVersion) {
        if self.version() == 1 && version > 1 {
            self.requests_forgotten = self.requests.saturating_sub(crate::REQUEST_IDS_KEPT as u64);
        }
        self.format = self.format.max(format_of(version));
    }

    /// A member with an active NOSPACE alarm, if any.
    pub fn no_space(&self) -> Option<MemberId> {
        let full = |alarm: &&Alarm| alarm.kind() == AlarmKind::NoSpace;
        self.alarms.iter().find(full).map(|alarm| alarm.member)
    }

    pub fn set_alarm(&mut self, request: AlarmRequest) {
        match (self.alarms.binary_search(&request.alarm), request.active) {
            (Err(place), true) => self.alarms.insert(place, request.alarm),
            (Ok(place), false) => {
                self.alarms.remove(place);
            }
            _ => {}
        }
    }

    pub fn read_point(&self) -> ReadPoint {
        ReadPoint { revision: self.revision, compact_revision: self.compact_revision }
    }

    pub fn save<V: View>(&self, state: &mut Overlay<'_, V>) {
        state.put(Keyspace::Meta, Bytes::from_static(COUNTERS_KEY), self.encode_to_vec().into());
    }
}

#[cfg(test)]
#[path = "codec_test.rs"]
mod tests;
