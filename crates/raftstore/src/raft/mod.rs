//! Integration with openraft: type configuration, protobuf conversions, timers and leadership
//! tracking.

pub(crate) mod codec;
pub(crate) mod leadership;
pub(crate) mod read_state;
pub(crate) mod running_clock;
mod runtime;
pub(crate) mod server_changes;
pub(crate) mod timers;
pub(crate) mod types;

use std::sync::Arc;

use openraft::async_runtime::WatchReceiver as _;

use crate::state::ReplicatedState;
use types::{StoredMembership, TypeConfig};

/// The handle of this member's Raft node.
pub(crate) type Raft = openraft::Raft<TypeConfig, ReplicatedState>;

/// The newest membership in this member's log, which may not be committed yet.
pub(crate) fn latest_membership(raft: &Raft) -> Arc<StoredMembership> {
    Arc::clone(&raft.server_metrics().borrow_watched().membership_config)
}
