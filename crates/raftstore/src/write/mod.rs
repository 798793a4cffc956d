//! Write path: forwarding to the leader, and group commit into the Raft log.

pub(crate) mod forward;
pub(crate) mod group_commit;
pub(crate) mod outcome;
