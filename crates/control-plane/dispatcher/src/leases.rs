//! Handler of `Nodes.RenewLeases`: grants the leases of a node's fenced pods.

use std::sync::Arc;

use quorate_objects::fencing;
use quorate_proto::v1;
use quorate_registry::{Consistency, Object};
use quorate_serve::auth::User;
use quorate_serve::error::{registry_status, store_status, unavailable};
use tonic::Status;

use crate::Shared;
use crate::session::check_node;

pub(crate) async fn renew(
    shared: &Shared,
    caller: Option<&User>,
    request: v1::RenewLeasesRequest,
) -> Result<v1::RenewLeasesResponse, Status> {
    let node = request.node_name.as_str();
    check_node(caller, node)?;
    let term = shared.store.leadership().borrow().ready;
    let term = term.ok_or_else(|| unavailable("this master is not the leader"))?;
    // A machine that has lost the node's name to another must not renew the leases of its pods.
    if shared.table.now(node).is_none_or(|session| session.incarnation != request.incarnation) {
        return Err(unavailable("this agent has no session with the leader"));
    }
    // The order matters. This master counts from the record, and any later leader from its own
    // start, which follows the confirmation. The read includes every earlier leader's deletions.
    let revoked = shared.registry.fencing_leases().renew(node, term);
    shared.store.confirm_leadership().await.map_err(store_status)?;
    shared.registry.sync_cache(Consistency::Linearizable).await.map_err(registry_status)?;
    let grant = |pod: &Arc<Object>| {
        let lease = fencing::lease(&pod.meta)?;
        let ended = revoked.contains(pod.uid()) || fencing::is_force_deleted(&pod.meta);
        let millis = u64::try_from(lease.as_millis()).ok()?;
        (!ended).then(|| (pod.uid().to_owned(), millis))
    };
    let lease_ms = shared.registry.cache().pods_on(node).iter().filter_map(grant).collect();
    Ok(v1::RenewLeasesResponse { lease_ms })
}
