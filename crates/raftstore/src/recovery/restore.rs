//! Snapshot restore: verifies a snapshot file, and creates from it the data directory of a master
//! of a new cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, BufReader};
use std::path::Path;
use std::sync::Arc;

use openraft::storage::RaftLogStorage as _;
use prost::Message as _;
use quorate_proto::peer as pb;
use quorate_store::{
    MemberId, Restart, Revision, StateMachine, read_snapshot_file, verify_snapshot_file,
};
use rocksdb::Cache;

use crate::disk::files;
use crate::disk::identity::{DirectoryLock, Identity, forget_previous_owner};
use crate::error::RaftStoreError;
use crate::fatal::Fatal;
use crate::log::LogStore;
use crate::options::{Options, initial_nodes, position};
use crate::raft::codec::{decode_log_id, membership_from};
use crate::raft::types::{LogId, MemberNode, Membership, StoredMembership, Vote, log_id};
use crate::state::{APPLIED, MEMBERSHIP, RocksBackend, Sink, StateMeta};
use crate::store::storage::blocking;

/// A small block cache suffices: these databases are written once and read once.
pub(super) const CACHE_BYTES: usize = 1 << 20;

/// The revision and Raft position of a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SnapshotInfo {
    pub revision: Revision,
    /// The index of the last log entry that the snapshot includes.
    pub index: u64,
    /// The term of the last log entry that the snapshot includes.
    pub term: u64,
}

/// Creates the data directory for a master of a *new* cluster from a snapshot file. Restore all
/// masters from the same file, with the same member list and a new cluster ID, and then start them
/// as usual. `tls` is whether their peer connections will use TLS.
///
/// # Errors
/// If the file is corrupt, or the directory already holds a master's data.
pub async fn restore(
    image: &Path,
    options: &Options,
    tls: bool,
) -> Result<SnapshotInfo, RaftStoreError> {
    options.validate_with(tls)?;
    let (restored, earlier) = inspect(image)?;
    let applied = log_id(restored.term, restored.index);
    let data_dir = &options.data_dir;
    let create = |error| RaftStoreError::io("cannot create", data_dir, error);
    std::fs::create_dir_all(data_dir).map_err(create)?;
    let _lock = DirectoryLock::acquire(data_dir)?;
    if Identity::read(data_dir)?.is_some() || data_dir.join("state").exists() {
        return Err(RaftStoreError::Options(format!(
            "{} already belongs to a master; restore into an empty directory",
            data_dir.display()
        )));
    }
    forget_previous_owner(data_dir)?;
    let id = position(&options.initial_members, &options.name);
    let membership = with_earlier_roles(initial_nodes(&options.initial_members), &earlier)?;
    // Restore under a temporary name, so that a failure does not block the next attempt.
    let new = data_dir.join("state.new");
    remove(&new)?;
    if let Err(error) = fill(image, &new, Some(StoredMembership::new(Some(applied), membership))) {
        remove(&new)?;
        return Err(error);
    }
    std::fs::rename(&new, data_dir.join("state")).map_err(|error| {
        RaftStoreError::io("cannot rename the restored state in", data_dir, error)
    })?;
    with_log(data_dir, async |log| begin_log_after(log, id, applied).await).await?;
    // Write the identity last: it marks the restore as complete.
    Identity::new(options, id).write_to(data_dir)?;
    Ok(restored)
}

/// Makes all `nodes` voters, except those that were standbys or plain learners under the same name in
/// the snapshot's cluster. These vote only as far as the new cluster would otherwise have fewer voters.
fn with_earlier_roles(
    mut nodes: BTreeMap<MemberId, MemberNode>,
    earlier: &Membership,
) -> Result<Membership, RaftStoreError> {
    let earlier_voters = earlier.get_joint_config().last().cloned().unwrap_or_default();
    let (mut voters, mut learners) = (BTreeSet::new(), Vec::new());
    for (id, node) in &mut nodes {
        match earlier.nodes().find(|(_, old)| old.name == node.name) {
            Some((old_id, old)) if !earlier_voters.contains(old_id) && !old.promote => {
                Arc::make_mut(node).standby = old.standby;
                learners.push((!old.standby, *id));
            }
            _ => drop(voters.insert(*id)),
        }
    }
    learners.sort_unstable();
    let missing = earlier_voters.len().saturating_sub(voters.len());
    voters.extend(learners.into_iter().take(missing).map(|(_, id)| id));
    Membership::new(vec![voters], nodes).map_err(|error| RaftStoreError::Options(error.to_string()))
}

/// Verifies a snapshot file by reading all of it. Writes nothing.
///
/// # Errors
/// If the file is unreadable, corrupt or from a newer release.
pub fn verify(image: &Path) -> Result<SnapshotInfo, RaftStoreError> {
    inspect(image).map(|(info, _)| info)
}

/// Like [`verify`], and also returns the members of the snapshot's cluster.
fn inspect(image: &Path) -> Result<(SnapshotInfo, Membership), RaftStoreError> {
    let (path, mut applied, mut members) = (image.to_owned(), None, None);
    let revision = verify_snapshot_file(open(image)?, |key, value| {
        if key == APPLIED {
            applied = decode_log_id(&value).ok();
        } else if key == MEMBERSHIP {
            let stored = pb::StoredMembership::decode(value).ok();
            members = stored.and_then(|it| membership_from(it.membership?).ok());
        }
    });
    match (revision, applied) {
        (Ok(revision), Some(id)) => {
            let info = SnapshotInfo { revision, index: id.index, term: id.leader_id.term };
            Ok((info, members.unwrap_or_default()))
        }
        (Ok(_), None) => {
            Err(RaftStoreError::Snapshot { path, reason: "it was not created by a master".into() })
        }
        (Err(error), _) if error.kind() == io::ErrorKind::Unsupported => {
            Err(RaftStoreError::TooNew { path, reason: error.to_string() })
        }
        (Err(error), _) => Err(RaftStoreError::Snapshot { path, reason: error.to_string() }),
    }
}

fn open(image: &Path) -> Result<BufReader<File>, RaftStoreError> {
    let file =
        File::open(image).map_err(|error| RaftStoreError::io("cannot open", image, error))?;
    Ok(BufReader::with_capacity(1 << 20, file))
}

pub(crate) fn remove(path: &Path) -> Result<(), RaftStoreError> {
    files::remove(path).map_err(|error| RaftStoreError::io("cannot remove", path, error))
}

/// Loads an already verified snapshot file into a new database. If `membership` is given, the state
/// becomes that of a new cluster, and all records of the old members are dropped.
pub(crate) fn fill(
    image: &Path,
    database: &Path,
    membership: Option<StoredMembership>,
) -> Result<(), RaftStoreError> {
    let file = open(image)?;
    let backend = Arc::new(RocksBackend::open(database, &Cache::new_lru_cache(CACHE_BYTES))?);
    let write = || {
        let source = |sink: Sink<'_>| {
            read_snapshot_file(file, |space, key, value| sink(space, &key, &value))
        };
        backend.install(source, |_| Ok(())).map_err(io::Error::other)?;
        if let Some(membership) = membership {
            let machine = StateMachine::open(Arc::clone(&backend), 0).map_err(io::Error::other)?;
            let meta =
                StateMeta { applied: *membership.log_id(), membership: Arc::new(membership) };
            machine.restart(Restart::Restore, meta.changes(true)).map_err(io::Error::other)?;
        }
        backend.flush().map_err(io::Error::other)
    };
    write().map_err(|error| RaftStoreError::io("cannot write", database, error))
}

/// Makes the log start after the entry `state`, and saves a vote in that term so that later terms
/// are higher.
pub(crate) async fn begin_log_after(
    log: &mut LogStore,
    id: MemberId,
    state: LogId,
) -> io::Result<()> {
    log.save_vote(&Vote::new(state.leader_id.term, id)).await?;
    log.purge(state).await
}

/// Opens a stopped master's log, runs `work` on it, and closes it.
pub(crate) async fn with_log<T>(
    data_dir: &Path,
    work: impl AsyncFnOnce(&mut LogStore) -> io::Result<T>,
) -> Result<T, RaftStoreError> {
    let directory = data_dir.join("log");
    let (path, cache) = (directory.clone(), Cache::new_lru_cache(CACHE_BYTES));
    let open = move || LogStore::open(&path, &cache, Arc::default(), Fatal::new());
    let (mut log, writer) = blocking(open).await?;
    let done = work(&mut log).await;
    drop(log);
    let ended = quorate_host::spawn_blocking(move || writer.join()).await;
    let done = ended.map_err(io::Error::other).and(done);
    done.map_err(|error| RaftStoreError::io("cannot use the log in", &directory, error))
}
