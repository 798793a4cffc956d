//! Cluster version and incarnation ID (a random number that tells apart clusters with the same
//! name): sets both at bootstrap, raises the version when an upgrade is finalized, and keeps a copy
//! in `identity.json`.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver as _;
use quorate_store::{
    ClusterVersion, Command, CommandKind, NEWEST_VERSION, RegisterRequest, Revision, Store as _,
    StoreError,
};

use crate::disk::identity::{Identity, KnownPeer};
use crate::store::RaftStore;

/// Delay before a failed proposal is retried.
const RETRY_DELAY: Duration = Duration::from_millis(50);
/// Timeout for querying a member's version.
const STATE_QUERY_TIMEOUT: Duration = Duration::from_secs(2);
/// The revision of a store to which nothing was ever written.
const EMPTY_REVISION: Revision = 1;

/// Background task that sets the cluster's incarnation ID if it has none when this member becomes
/// leader. An empty cluster first gets the newest version, since it has nothing to migrate.
pub(crate) async fn establish(store: Arc<RaftStore>) {
    let incarnation = RegisterRequest::incarnation(rand::random_range(1..=u64::MAX));
    let mut leadership = store.leadership();
    loop {
        // Cannot fail: the store owns the sender.
        let leads =
            leadership.wait_for(|now| now.leader.as_ref().is_some_and(|l| l.id == store.id));
        drop(leads.await);
        if store.incarnation().is_some() {
            return;
        }
        let proposed = async {
            if store.read_revision().await? == EMPTY_REVISION {
                store.propose(Command::upgrade(NEWEST_VERSION)).await?;
            }
            store.propose(CommandKind::Register(incarnation).into()).await
        };
        // The proposal also fails if an earlier leader's incarnation was committed first.
        if let Err(error) = proposed.await {
            tracing::debug!(%error, "failed to register the cluster's incarnation");
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }
}

/// Background task that keeps `identity.json` and the peer credentials up to date.
pub(crate) async fn record(store: Arc<RaftStore>) {
    let mut doubt = store.guard.doubt.clone();
    let mut cluster = store.state.machine.watch_cluster();
    let mut server = store.server.clone();
    loop {
        let stored = store.identity.lock().clone();
        let info = *cluster.borrow_and_update();
        let members = Arc::clone(&server.borrow_and_update().membership_config);
        let members = members.membership();
        // After a crash the state is older than the file until the log is replayed.
        let mut identity = Identity {
            version: info.version.max(stored.version),
            incarnation: info.incarnation.or(stored.incarnation),
            ..stored.clone()
        };
        store.peers.credentials.set(store.id, identity.cluster());
        // A log that has lost entries may end in an old membership.
        if doubt.borrow_and_update().is_none() && members.get_node(&store.id).is_some() {
            let others = members.nodes().filter(|(id, _)| **id != store.id);
            let known = others.map(|(id, info)| KnownPeer {
                id: *id,
                name: info.name.clone(),
                peer_url: info.peer_url.clone(),
                voter: members.voter_ids().any(|voter| voter == *id),
            });
            identity.peers = known.collect();
        } else if stored.peers.is_empty() {
            // An incarnation without peers would stand for a sole master.
            identity.incarnation = stored.incarnation;
        }
        if identity != stored {
            let (file, directory) = (identity.clone(), store.data_dir.clone());
            match quorate_host::spawn_blocking(move || file.write_to(&directory)).await {
                Ok(Err(error)) => return store.fatal.signal(error.to_string()),
                Err(error) => {
                    return store.fatal.signal(format!("failed to write identity.json: {error}"));
                }
                Ok(Ok(())) => *store.identity.lock() = identity,
            }
        }
        tokio::select! {
            // Cannot fail: the store owns the sender.
            _ = cluster.changed() => {}
            _ = doubt.changed() => {}
            changed = server.changed() => if changed.is_err() { return },
        }
    }
}

/// Raises the cluster version, if every member, learners included, supports the newest.
pub(crate) async fn finalize(
    store: &RaftStore,
    dry_run: bool,
) -> Result<ClusterVersion, StoreError> {
    // Linearizable read, so that the version and the membership are current.
    store.read_revision().await?;
    if store.state.machine.cluster().version == NEWEST_VERSION {
        return Ok(NEWEST_VERSION);
    }
    let others = store.others();
    let states =
        store.peers.states(others.iter().map(|(id, info)| (*id, info)), STATE_QUERY_TIMEOUT).await;
    let obstacles: Vec<_> = others
        .iter()
        .filter_map(|(id, info)| match states.iter().find(|(other, _)| other == id) {
            None => Some(format!("master {} is unreachable: start it or remove it", info.name)),
            Some((_, state)) if state.newest_version < NEWEST_VERSION => {
                Some(format!("master {} runs an older release: upgrade it", info.name))
            }
            Some(_) => None,
        })
        .collect();
    if !obstacles.is_empty() {
        return Err(StoreError::Membership(obstacles.join("; ")));
    }
    if !dry_run {
        store.propose(Command::upgrade(NEWEST_VERSION)).await?;
        tracing::info!(version = NEWEST_VERSION, "finalized the upgrade");
    }
    Ok(NEWEST_VERSION)
}
