//! Request deduplication: stores each result under its request ID, so that a retry returns the
//! original result instead of running again. The oldest IDs are evicted first.

use bytes::Bytes;
use prost::Message;

use super::codec::{Counters, corrupt};
use super::overlay::Overlay;
use crate::backend::{BackendError, Keyspace, View};
use crate::command::{Command, CommandResult};
use crate::version::Feature;
use crate::{REQUEST_ID_AGE_MS, REQUEST_IDS_KEPT};

/// Above this many IDs, the oldest is evicted regardless of its age.
const MAX_IDS: u64 = 1 << 20;
/// Key prefix of a queue entry that holds an id (cluster version 1).
const UNTIMED: u8 = b'q';
/// Key prefix of a queue entry that holds the command's time and then its id.
const TIMED: u8 = b't';

/// The stored result for this request ID, unless it has been evicted.
pub(super) fn recall(view: &impl View, id: &[u8]) -> Result<Option<CommandResult>, BackendError> {
    let Some(bytes) = view.get(Keyspace::Requests, &id_key(id))? else { return Ok(None) };
    CommandResult::decode(bytes).map(Some).map_err(|_| corrupt("cached request result"))
}

/// Stores a result and evicts the oldest expired ones.
pub(super) fn remember<V: View>(
    state: &mut Overlay<'_, V>,
    counters: &mut Counters,
    command: &Command,
    result: &CommandResult,
) -> Result<(), BackendError> {
    let (id, sequence) = (&command.request_id, counters.requests);
    state.put(Keyspace::Requests, id_key(id), result.encode_to_vec().into());
    counters.requests += 1;
    if !Feature::RequestIdAge.is_enabled(counters.version()) {
        state.put(Keyspace::Requests, queue_key(UNTIMED, sequence), id.clone());
        if let Some(oldest) = sequence.checked_sub(REQUEST_IDS_KEPT as u64) {
            Queued::load(state, oldest)?.forget(state);
        }
        return Ok(());
    }
    let entry = [&command.time_ms.to_be_bytes(), id.as_ref()].concat();
    state.put(Keyspace::Requests, queue_key(TIMED, sequence), entry.into());
    // Evict up to two IDs per new one, so that a burst drains at a bounded cost per command.
    for _ in 0..2 {
        let kept = counters.requests - counters.requests_forgotten;
        if kept <= REQUEST_IDS_KEPT as u64 {
            break;
        }
        let oldest = Queued::load(state, counters.requests_forgotten)?;
        // Use the absolute difference: an earlier leader's clock may have been ahead.
        if oldest.time_ms.abs_diff(command.time_ms) < REQUEST_ID_AGE_MS && kept <= MAX_IDS {
            break;
        }
        oldest.forget(state);
        counters.requests_forgotten += 1;
    }
    Ok(())
}

struct Queued {
    key: Bytes,
    id: Bytes,
    /// 0 for an entry from cluster version 1.
    time_ms: u64,
}

impl Queued {
    fn load(view: &impl View, sequence: u64) -> Result<Self, BackendError> {
        let damaged = || corrupt("request ID queue");
        let key = queue_key(TIMED, sequence);
        if let Some(entry) = view.get(Keyspace::Requests, &key)? {
            let time_ms = u64::from_be_bytes(*entry.first_chunk().ok_or_else(damaged)?);
            return Ok(Self { key, id: entry.slice(size_of::<u64>()..), time_ms });
        }
        let key = queue_key(UNTIMED, sequence);
        let id = view.get(Keyspace::Requests, &key)?.ok_or_else(damaged)?;
        Ok(Self { key, id, time_ms: 0 })
    }

    fn forget<V: View>(self, state: &mut Overlay<'_, V>) {
        state.delete(Keyspace::Requests, id_key(&self.id));
        state.delete(Keyspace::Requests, self.key);
    }
}

/// The key under which a request's result is stored.
fn id_key(id: &[u8]) -> Bytes {
    [&b"i"[..], id].concat().into()
}

fn queue_key(prefix: u8, sequence: u64) -> Bytes {
    [&[prefix][..], &sequence.to_be_bytes()].concat().into()
}
