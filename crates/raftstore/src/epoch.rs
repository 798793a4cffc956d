//! Epochs: what keeps masters from before a recovery ([`crate::recover()`]) apart from those after it.
//!
//! Two masters that were given up for lost are still a majority of the voters that they know. Raft
//! would let them elect a leader, whose entries the survivor would take. So the survivor gets an id
//! of the next epoch, a leader gives new members ids of its own epoch, and masters of different epochs
//! do not hear each other.

use quorate_store::MemberId;

/// Ids of one epoch. They are made of the log's indexes: these are thirty years of 10,000 entries a
/// second. Those of the first 900 epochs are exact as numbers of JSON.
const IDS: u64 = 10_000_000_000_000;

/// The id in a call of who does not know its own yet, or only asks how another master is.
pub(crate) const NOBODY: MemberId = 0;

/// The epoch of a member.
pub(crate) fn of(member: MemberId) -> u64 {
    member / IDS
}

/// Where the ids of an epoch begin.
pub(crate) fn start(epoch: u64) -> MemberId {
    epoch * IDS
}
