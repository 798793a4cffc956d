//! Quorum-loss recovery (`quorate recover`): turns one surviving master into a single-member
//! cluster, like etcd's `--force-new-cluster`. The cluster keeps its identity, so nodes keep their
//! containers.
//!
//! The lost masters may have been ahead of the survivor, and agents and clients may have seen their
//! terms and revisions. Both therefore jump past any value that those masters can have reached.

use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures::TryStreamExt as _;
use futures::future::join_all;
use openraft::storage::{RaftLogReader as _, RaftLogStorage as _, RaftStateMachine as _};
use quorate_fs_util::replace_file;
use quorate_store::{MemberId, Restart};
use tokio::net::TcpStream;
use tonic::transport::Uri;

use crate::disk::files::PRIVATE_FILE;
use crate::disk::identity::{DirectoryLock, Identity, RECOVERING, REMOVED};
use crate::error::RaftStoreError;
use crate::failpoint;
use crate::fatal::Fatal;
use crate::membership::epoch;
use crate::raft::types::{MemberInfo, MemberNode, Membership, Payload, StoredMembership, log_id};
use crate::recovery::repair::alarm::corrupt_alarm;
use crate::recovery::repair::inspect::inspect_stopped;
use crate::recovery::repair::journal::Journal;
use crate::recovery::restore::begin_log_after;
use crate::sign::Sign;
use crate::state::{Depth, ReplicatedState, StateMeta};
use crate::store::storage::{Storage, open_storage};

/// Exceeds the number of elections that the other masters can have held without the survivor.
const SKIPPED_TERMS: u64 = 1_000_000;
/// Timeout for probing whether another master is still listening.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// A surviving master's position. The best survivor has the highest term, and then the highest
/// index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Survivor {
    pub name: String,
    /// The term of its last log entry.
    pub term: u64,
    /// The index of its last log entry.
    pub index: u64,
    /// The names of the other members, which the recovery removes.
    pub lost: Vec<String>,
}

/// Makes the stopped master in `data_dir` the only member of its cluster, applying its entire log.
/// Watches from earlier revisions then fail as compacted. With `dry_run` it only runs the checks.
/// Blocks while it reads the whole state.
///
/// # Errors
/// If another member is still listening or the data is corrupt, in which case nothing is changed.
/// After a failure midway, the master refuses to start until the recovery is rerun.
pub async fn recover(data_dir: &Path, dry_run: bool) -> Result<Survivor, RaftStoreError> {
    let (_lock, identity) = DirectoryLock::of_master(data_dir)?;
    if data_dir.join(REMOVED).exists() {
        return Err(RaftStoreError::Removed { name: identity.name });
    }
    let findings = inspect_stopped(data_dir, Depth::Records)?;
    if !findings.is_intact() {
        return Err(corrupt(&identity.name, findings));
    }
    let mut storage = open_storage(data_dir, Fatal::new()).await?;
    let recovered = async {
        let (survivor, own) = examine(data_dir, &identity, &mut storage).await?;
        if !dry_run {
            let failed = |error| RaftStoreError::io("cannot recover", data_dir, error);
            let mark = data_dir.join(RECOVERING);
            replace_file(&mark, b"", PRIVATE_FILE).map_err(failed)?;
            let member_id = epoch::start(epoch::of(identity.member_id) + 1);
            force_single_member(&mut storage, member_id, own).await.map_err(failed)?;
            Identity { member_id, peers: Vec::new(), ..identity }.write_to(data_dir)?;
            failpoint::hit("recover-after-identity").map_err(failed)?;
            Journal::open(data_dir).set_sign(None)?;
            std::fs::remove_file(mark).map_err(failed)?;
            File::open(data_dir).and_then(|directory| directory.sync_all()).map_err(failed)?;
        }
        Ok(survivor)
    };
    let recovered = recovered.await;
    drop(storage.log);
    storage.writer.join();
    recovered
}

/// Checks that recovery from this master is safe, and returns its log position and member info.
async fn examine(
    data_dir: &Path,
    identity: &Identity,
    storage: &mut Storage,
) -> Result<(Survivor, MemberNode), RaftStoreError> {
    let unreadable = |error| RaftStoreError::io("cannot read", data_dir, error);
    let refuse = |reason: String| Err(RaftStoreError::NoRecovery(reason));
    let name = identity.name.clone();
    let membership = last_membership(storage).await.map_err(unreadable)?;
    // Also match by name, because an interrupted recovery may have changed the ID.
    let (own, others): (Vec<_>, Vec<_>) =
        membership.nodes().partition(|(id, info)| **id == identity.member_id || info.name == name);
    let Some((_, own)) = own.first() else {
        return refuse(format!(
            "{name} has not received the cluster's state; recover from another master"
        ));
    };
    let probes = others.iter().map(async |(_, info)| listens(info).await.then_some(*info));
    if let Some(alive) = join_all(probes).await.into_iter().flatten().next() {
        return refuse(format!(
            "{} is still listening at {}. If a quorum of masters can run, start them; no recovery \
             is needed. Otherwise stop all masters first",
            alive.name, alive.peer_url
        ));
    }
    let log = storage.log.get_log_state().await.map_err(unreadable)?;
    let applied = *storage.state.applied().borrow();
    if storage.state.machine.alarms().borrow().contains(&corrupt_alarm(identity.member_id)) {
        return Err(corrupt(&name, Sign::Diverged));
    }
    let (term, index) = (applied.term, applied.next_index.saturating_sub(1))
        .max(log.last_log_id.map_or((0, 0), |last| (last.leader_id.term, last.index)));
    let own = MemberInfo { name: name.clone(), promote: false, ..MemberInfo::clone(own) };
    let lost = others.iter().map(|(_, info)| info.name.clone()).collect();
    Ok((Survivor { name, term, index, lost }, own.into()))
}

/// The latest membership in this master's state or log, whether applied or not.
async fn last_membership(storage: &mut Storage) -> io::Result<Membership> {
    let entries = storage.reader.entries_stream(storage.state.next_index()..).await;
    let newest = entries.try_fold(storage.state.membership(), async |before, entry| {
        Ok(if let Payload::Membership(newer) = entry.payload { newer } else { before })
    });
    newest.await
}

async fn listens(member: &MemberInfo) -> bool {
    let url = member.peer_url.parse::<Uri>().unwrap_or_default();
    let Some(address) = url.authority() else { return false };
    let connect = TcpStream::connect(address.as_str());
    matches!(tokio::time::timeout(PROBE_TIMEOUT, connect).await, Ok(Ok(_)))
}

fn corrupt(name: &str, damage: impl std::fmt::Display) -> RaftStoreError {
    RaftStoreError::NoRecovery(format!(
        "the data of {name} is corrupt ({damage}); recover from another master, or restore a snapshot"
    ))
}

/// Makes `id` the only member. Safe to rerun after an interruption at any point.
async fn force_single_member(
    storage: &mut Storage,
    id: MemberId,
    own: MemberNode,
) -> io::Result<()> {
    let Storage { log, reader, state, .. } = storage;
    // Apply the entire log: an entry may have been acknowledged to a client before this member
    // learned that it was committed.
    let rest = reader.entries_stream(state.next_index()..).await.map_ok(|entry| (entry, None));
    ReplicatedState(Arc::clone(state)).apply(Box::pin(rest)).await?;
    failpoint::hit("recover-after-apply")?;
    let applied = *state.applied().borrow();
    let first = log_id(log.term().max(applied.term) + SKIPPED_TERMS, applied.next_index);
    let nodes = std::collections::BTreeMap::from([(id, own)]);
    let alone = Membership::new(vec![[id].into()], nodes).map_err(io::Error::other)?;
    let membership = Arc::new(StoredMembership::new(Some(first), alone));
    let meta = StateMeta { applied: Some(first), membership };
    state.machine.restart(Restart::Recover, meta.changes(true)).map_err(io::Error::other)?;
    // The snapshot flushes the state, and is later sent to new members.
    state.snapshots.build(&state.backend)?;
    failpoint::hit("recover-after-state")?;
    begin_log_after(log, id, first).await
}

#[cfg(test)]
#[path = "quorum_loss_test.rs"]
mod tests;
