//! Changes of this member's vote, role, leader or membership.
//!
//! openraft's server metrics also have the time of the leader's last message. On a follower they
//! change with every append, which would wake each task that follows them.

use openraft::async_runtime::{WatchReceiver as _, WatchSender as _};
use openraft::type_config::TypeConfigExt as _;
use openraft::type_config::alias::WatchReceiverOf;

use super::Raft;
use super::types::{ServerMetrics, TypeConfig};

/// The server metrics, without `last_leader_contact`. It is closed when Raft stops.
pub(crate) type ServerChanges = WatchReceiverOf<TypeConfig, ServerMetrics>;

/// Spawns the task "server changes", which exits when Raft stops.
pub(crate) fn follow(raft: &Raft) -> ServerChanges {
    let mut source = raft.server_metrics();
    let (sender, changes) = TypeConfig::watch_channel(read(&mut source));
    tokio::spawn(async move {
        while source.changed().await.is_ok() {
            let new = read(&mut source);
            sender.send_if_modified(|old| std::mem::replace(old, new) != *old);
        }
    });
    changes
}

fn read(source: &mut ServerChanges) -> ServerMetrics {
    let mut metrics = source.borrow_and_update().clone();
    metrics.last_leader_contact = None;
    metrics
}
