//! Lease storage: the granted leases and the keys attached to them.
//!
//! The state machine has no clock, so it never expires a lease. The leader's [`crate::Lessor`]
//! tracks TTLs and proposes the revocation.

use std::ops::ControlFlow;

use bytes::Bytes;

use super::apply_error::ApplyError;
use super::codec::corrupt;
use super::overlay::{Overlay, try_scan};
use crate::backend::{BackendError, Direction, Keyspace, View};
use crate::command::{LeaseGrantRequest, Rejection};
use crate::types::{LeaseId, prefix_end};

/// Key prefix of lease records.
const LEASE: u8 = b'l';
/// Key prefix of the entries that attach a key to a lease.
const ATTACHED: u8 = b'k';

fn key(kind: u8, id: LeaseId, rest: &[u8]) -> Bytes {
    [&[kind][..], &id.to_be_bytes(), rest].concat().into()
}

/// The granted TTL of a lease in seconds, or `None` if it does not exist.
pub(super) fn ttl(view: &impl View, id: LeaseId) -> Result<Option<i64>, BackendError> {
    view.get(Keyspace::Leases, &key(LEASE, id, &[]))?.map(|bytes| parse_ttl(&bytes)).transpose()
}

fn parse_ttl(bytes: &[u8]) -> Result<i64, BackendError> {
    Ok(i64::from_be_bytes(bytes.try_into().map_err(|_| corrupt("lease"))?))
}

/// All leases with their TTLs, ordered by encoded ID.
pub(super) fn all(view: &impl View) -> Result<Vec<(LeaseId, i64)>, BackendError> {
    let mut leases = Vec::new();
    let (start, end) = ([LEASE], [LEASE + 1]);
    try_scan(view, Keyspace::Leases, &start, Some(&end), Direction::Forward, |key, ttl| {
        let id = key[1..].try_into().map_err(|_| corrupt("lease"))?;
        leases.push((LeaseId::from_be_bytes(id), parse_ttl(ttl)?));
        Ok::<_, BackendError>(ControlFlow::Continue(()))
    })?;
    Ok(leases)
}

/// The keys attached to a lease, in order.
pub(super) fn keys(view: &impl View, id: LeaseId) -> Result<Vec<Bytes>, BackendError> {
    let mut keys = Vec::new();
    let start = key(ATTACHED, id, &[]);
    // Without an upper bound, the backend would scan the tombstones of all later leases.
    let end = prefix_end(&start);
    view.scan(Keyspace::Leases, &start, Some(&end), Direction::Forward, &mut |entry, _| {
        keys.push(Bytes::copy_from_slice(&entry[start.len()..]));
        ControlFlow::Continue(())
    })?;
    Ok(keys)
}

/// Creates a lease. [`super::check`] has validated the request.
pub(super) fn grant<V: View>(
    state: &mut Overlay<'_, V>,
    request: LeaseGrantRequest,
) -> Result<(), ApplyError> {
    if ttl(state, request.id)?.is_some() {
        return Err(Rejection::LeaseExists(request.id).into());
    }
    let ttl = Bytes::copy_from_slice(&request.ttl_seconds.to_be_bytes());
    state.put(Keyspace::Leases, key(LEASE, request.id, &[]), ttl);
    Ok(())
}

/// Deletes a lease's record. Its keys must already be deleted.
pub(super) fn remove<V: View>(state: &mut Overlay<'_, V>, id: LeaseId) {
    state.delete(Keyspace::Leases, key(LEASE, id, &[]));
}

/// Moves a key from lease `old` to lease `new`; 0 means no lease.
pub(super) fn attach<V: View>(
    state: &mut Overlay<'_, V>,
    attached: &[u8],
    old: LeaseId,
    new: LeaseId,
) {
    if old == new {
        return;
    }
    if old != 0 {
        state.delete(Keyspace::Leases, key(ATTACHED, old, attached));
    }
    if new != 0 {
        state.put(Keyspace::Leases, key(ATTACHED, new, attached), Bytes::new());
    }
}
