//! Write path: forwarding to the leader, and group commit into the Raft log.

pub(crate) mod forward;
pub(crate) mod group_commit;
mod load;
pub(crate) mod outcome;
