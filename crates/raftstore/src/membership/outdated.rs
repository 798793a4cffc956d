//! Detection of running masters that are too old to run beside this one: those whose cluster is below
//! [`SERVING_VERSION`].
//!
//! Their replies do not state the cluster version. So the probe is a state query that offers only
//! older protocol versions. Such a master answers it, while this release and any master of a newer
//! cluster refuse it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate_proto::peer as pb;
use quorate_store::{MemberId, SERVING_VERSION};

use super::epoch::{self, NO_MEMBER};
use crate::disk::identity::Identity;
use crate::error::RaftStoreError;
use crate::options::Options;
use crate::peer::{Client, Peers, outdated_request};
use crate::raft::types::MemberNode;
use crate::store::RaftStore;

/// A master that does not answer in this time counts as dead.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// Checks the other masters, unless the data directory is migrated already. Call it before the store
/// starts. It writes nothing, so the old binary can be put back.
///
/// # Errors
/// [`RaftStoreError::Outdated`] if one of them is running and too old.
pub async fn check_peers(options: &Options) -> Result<(), RaftStoreError> {
    // The start itself reports what is wrong with the directory or the options.
    let Ok(found) = Identity::read(&options.data_dir) else { return Ok(()) };
    let identity = found.unwrap_or_else(|| Identity::new(options, NO_MEMBER));
    if identity.version >= SERVING_VERSION {
        return Ok(());
    }
    let Ok(peers) = identity.connect(options) else { return Ok(()) };
    probe(&peers, identity.member_id, &identity.others(options)).await
}

/// [`check_peers`] for a store that runs.
pub(crate) async fn check_members(store: &RaftStore) -> Result<(), RaftStoreError> {
    probe(&store.peers, store.id, &BTreeMap::from_iter(store.others())).await
}

/// Background task that stops this master if an outdated one starts before the migration.
pub(crate) async fn watch(store: Arc<RaftStore>) {
    let is_migrated = || store.peers.credentials.cluster().version >= SERVING_VERSION;
    loop {
        tokio::time::sleep(PROBE_INTERVAL).await;
        if is_migrated() {
            return;
        }
        if let Err(error) = check_members(&store).await
            && !is_migrated()
        {
            return store.fatal.signal(error.to_string());
        }
    }
}

async fn probe(
    peers: &Peers,
    own: MemberId,
    others: &BTreeMap<MemberId, MemberNode>,
) -> Result<(), RaftStoreError> {
    let ask = |mut client: Client| async move {
        client.state(outdated_request(pb::StateRequest {})).await
    };
    let members: Vec<_> = others.iter().map(|(id, node)| (*id, node)).collect();
    let mut replies = peers.ask_all(members, PROBE_TIMEOUT, ask).await;
    replies.retain(|(_, reply)| is_outdated(own, reply));
    let names = replies.iter().filter_map(|(id, _)| Some(others.get(id)?.name.as_str()));
    let masters = Vec::from_iter(names).join(", ");
    if replies.is_empty() { Ok(()) } else { Err(RaftStoreError::Outdated { masters }) }
}

/// Two kinds of master answer the probe and do no harm: one of release 0.4 that has no data yet, and
/// one that a recovery has left behind.
fn is_outdated(own: MemberId, reply: &pb::StateReply) -> bool {
    (reply.newest_version < SERVING_VERSION || !reply.instances.is_empty())
        && epoch::of(reply.member) >= epoch::of(own)
}

#[cfg(test)]
#[path = "outdated_test.rs"]
mod tests;
