//! Member registrations: the random instance ID of each member's data directory, and the cluster's
//! incarnation ID. A member that comes back with a different instance ID has lost its disk.

use std::ops::ControlFlow;

use bytes::Bytes;

use super::apply_error::ApplyError;
use super::codec::corrupt;
use super::overlay::{Overlay, try_scan};
use crate::backend::{BackendError, Direction, Keyspace, View};
use crate::command::{RegisterRequest, Rejection};
use crate::types::MemberId;

const PREFIX: &[u8] = b"machine/instance/";
/// Exclusive upper bound of the keys under [`PREFIX`].
const AFTER: &[u8] = b"machine/instance0";

fn key(member: MemberId) -> Bytes {
    [PREFIX, &member.to_be_bytes()].concat().into()
}

fn number(bytes: &[u8]) -> Result<u64, BackendError> {
    Ok(u64::from_be_bytes(bytes.try_into().map_err(|_| corrupt("member instance ID"))?))
}

/// The instance ID of every registered member.
pub(super) fn all(view: &impl View) -> Result<Vec<(MemberId, u64)>, BackendError> {
    let mut instances = Vec::new();
    let first = key(RegisterRequest::CLUSTER + 1);
    try_scan(view, Keyspace::Meta, &first, Some(AFTER), Direction::Forward, |key, instance| {
        instances.push((number(&key[PREFIX.len()..])?, number(instance)?));
        Ok::<_, BackendError>(ControlFlow::Continue(()))
    })?;
    Ok(instances)
}

pub(super) fn incarnation(view: &impl View) -> Result<Option<u64>, BackendError> {
    view.get(Keyspace::Meta, &key(RegisterRequest::CLUSTER))?
        .map(|bytes| number(&bytes))
        .transpose()
}

/// The incarnation, if this record of [`Keyspace::Meta`] holds it.
pub(super) fn incarnation_in(record_key: &[u8], value: &[u8]) -> Option<u64> {
    if record_key == &key(RegisterRequest::CLUSTER)[..] { number(value).ok() } else { None }
}

pub(super) fn forget_incarnation<V: View>(state: &mut Overlay<'_, V>) {
    state.delete(Keyspace::Meta, key(RegisterRequest::CLUSTER));
}

pub(super) fn register<V: View>(
    state: &mut Overlay<'_, V>,
    request: RegisterRequest,
) -> Result<(), ApplyError> {
    let RegisterRequest { member, instance } = request;
    let key = key(member);
    match state.get(Keyspace::Meta, &key)? {
        Some(found) if number(&found)? != instance => {
            Err(Rejection::Registered(number(&found)?).into())
        }
        Some(_) => Ok(()),
        None => {
            state.put(Keyspace::Meta, key, Bytes::copy_from_slice(&instance.to_be_bytes()));
            Ok(())
        }
    }
}

/// Deletes all member registrations.
pub(super) fn forget<V: View>(state: &mut Overlay<'_, V>) -> Result<(), BackendError> {
    for (member, _) in all(state)? {
        state.delete(Keyspace::Meta, key(member));
    }
    Ok(())
}
