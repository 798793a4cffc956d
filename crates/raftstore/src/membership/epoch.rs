//! Recovery epochs: fence off the members from before a quorum-loss recovery
//! ([`crate::recover()`]). The epoch is encoded in the member ID.
//!
//! Two masters that were written off as lost still form a majority of the voters they know. If they
//! came back, Raft would let them elect a leader, whose entries the survivor would accept. So the
//! survivor gets an ID in the next epoch, a leader assigns new members IDs in its own epoch, and
//! masters of different epochs reject each other's Raft messages.

use quorate_store::MemberId;

/// Member IDs are derived from log indexes, so this lasts thirty years at 10,000 entries per
/// second. IDs in the first 900 epochs are exactly representable as JSON numbers.
const IDS_PER_EPOCH: u64 = 10_000_000_000_000;

/// The member ID in calls from a master that does not know its ID yet, or only queries a peer's
/// state.
pub(crate) const NO_MEMBER: MemberId = 0;

pub(crate) fn of(member: MemberId) -> u64 {
    member / IDS_PER_EPOCH
}

/// The base of the epoch's member ID range.
pub(crate) fn start(epoch: u64) -> MemberId {
    epoch * IDS_PER_EPOCH
}
