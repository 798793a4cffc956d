//! Member attributes: each master publishes its own zone, leader priority and standby role.

use std::sync::Arc;
use std::time::Duration;

use openraft::ChangeMembers;
use openraft::async_runtime::WatchReceiver as _;
use quorate_proto::peer as pb;
use quorate_proto::peer::admin_request::Change;
use quorate_store::{DEFAULT_LEADER_PRIORITY, SERVING_VERSION, StoreError};

use super::{AdminError, Members};
use crate::options::Options;
use crate::raft::types::{MemberInfo, MemberNode};
use crate::store::RaftStore;

const RETRY_DELAY: Duration = Duration::from_millis(500);

impl Members {
    pub(super) async fn set_attributes(&self, new: pb::Member) -> Result<(), AdminError> {
        let (id, metrics) = (new.id, self.metrics());
        let old = metrics.membership_config.membership().get_node(&id);
        let info = merge(old.ok_or(AdminError::NotFound(id))?, &new);
        let nodes = ChangeMembers::SetNodes([(id, MemberNode::new(info))].into());
        self.raft.change_membership(nodes, true).await?;
        tracing::info!(id, zone = new.zone, "member published its attributes");
        Ok(())
    }
}

/// Never clears `standby`: a voter that was swapped out has it without the flag.
fn merge(old: &MemberInfo, new: &pb::Member) -> MemberInfo {
    MemberInfo {
        zone: new.zone.clone(),
        leader_priority: new.leader_priority,
        standby: old.standby || new.standby,
        promote: old.promote && !new.standby,
        ..old.clone()
    }
}

/// Defaults are left out, so that they need no change of the membership.
pub(crate) fn configured(options: &Options) -> pb::Member {
    let priority = options.leader_priority;
    pb::Member {
        zone: options.zone.clone(),
        standby: options.standby,
        leader_priority: (priority != DEFAULT_LEADER_PRIORITY).then_some(priority),
        ..pb::Member::default()
    }
}

/// Background task that keeps this member's attributes in the membership equal to `own`.
pub(crate) async fn publish(store: Arc<RaftStore>, own: pb::Member) {
    let own = pb::Member { id: store.id, ..own };
    let mut server = store.server.clone();
    loop {
        let stored = Arc::clone(&server.borrow_and_update().membership_config);
        if stored.membership().get_node(&store.id).is_some_and(|old| merge(old, &own) != **old) {
            if let Err(error) = Box::pin(send(&store, own.clone())).await {
                tracing::debug!(%error, "failed to publish this member's attributes; retrying");
            }
            tokio::time::sleep(RETRY_DELAY).await;
        } else if server.changed().await.is_err() {
            return;
        }
    }
}

async fn send(store: &RaftStore, own: pb::Member) -> Result<(), StoreError> {
    store.catch_up().await?;
    let mut cluster = store.state.machine.watch_cluster();
    // An earlier release must be able to read the backup from before the migration. The wait cannot
    // fail: the store owns the sender.
    drop(cluster.wait_for(|now| now.version >= SERVING_VERSION).await);
    store.admin(Change::Attributes(own)).await.map(drop)
}
