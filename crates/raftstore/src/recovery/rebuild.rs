//! Member rebuild (`--rebuild`): replaces the corrupt state of a stopped master with a copy fetched
//! from another member.

use std::fs::OpenOptions;
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::time::Duration;

use openraft::storage::RaftLogStorage as _;
use quorate_fs_util::replace_file;
use quorate_proto::peer as pb;

use crate::disk::files::PRIVATE_FILE;
use crate::disk::identity::{DirectoryLock, Identity};
use crate::error::RaftStoreError;
use crate::options::Options;
use crate::peer::{Client, Peers};
use crate::recovery::restore::{SnapshotInfo, fill, remove, verify, with_log};

/// Marker file: the state was rebuilt, so the member's CORRUPT alarm may be cleared.
const REBUILT_MARKER: &str = "rebuilt";
/// Timeout for each response from another master.
const FETCH_TIMEOUT: Duration = Duration::from_secs(10);

/// Replaces a corrupt member's state with another member's. The vote and the log are kept, so the
/// member keeps its ID. Entries that conflict with the new state are dropped at the next start.
///
/// # Errors
/// If no other member provides its state, in which case nothing is changed.
pub async fn rebuild(options: &Options) -> Result<SnapshotInfo, RaftStoreError> {
    options.validate()?;
    let data_dir = &options.data_dir;
    let (_lock, identity) = DirectoryLock::of_master(data_dir)?;
    let peers = identity.connect(options)?;
    let image = data_dir.join("rebuild.image");
    fetch(&peers, options, &identity, &image).await?;
    let restored = verify(&image)?;
    let log = with_log(data_dir, async |log| log.get_log_state().await).await?;
    if log.last_purged_log_id.is_some_and(|purged| purged.index > restored.index) {
        remove(&image)?;
        let reason = "the reachable masters are behind this master's log; start the other masters";
        return Err(RaftStoreError::Fetch(reason.into()));
    }
    let (new, old, present) =
        (data_dir.join("state.new"), data_dir.join("state.old"), data_dir.join("state"));
    remove(&new)?;
    remove(&old)?;
    fill(&image, &new, None)?;
    let failed = |error| RaftStoreError::io("cannot replace the state in", data_dir, error);
    // Remove snapshots first: they may be corrupt too, or newer than the new state.
    remove(&data_dir.join("snapshots"))?;
    match std::fs::rename(&present, &old) {
        // An earlier attempt crashed after this rename.
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        renamed => renamed.map_err(failed)?,
    }
    std::fs::rename(&new, &present).map_err(failed)?;
    replace_file(&data_dir.join(REBUILT_MARKER), b"", PRIVATE_FILE).map_err(failed)?;
    remove(&old)?;
    remove(&image)?;
    Ok(restored)
}

pub(crate) fn is_rebuilt(data_dir: &Path) -> bool {
    data_dir.join(REBUILT_MARKER).exists()
}

pub(crate) fn forget_rebuilt(data_dir: &Path) {
    if let Err(error) = std::fs::remove_file(data_dir.join(REBUILT_MARKER)) {
        tracing::warn!(%error, "failed to remove the rebuilt marker file");
    }
}

/// Fetches the state of the most up-to-date member that is not corrupt.
async fn fetch(
    peers: &Peers,
    options: &Options,
    identity: &Identity,
    image: &Path,
) -> Result<(), RaftStoreError> {
    let nodes = identity.others(options);
    if nodes.is_empty() {
        let reason = "this master has no known peers; if there are any, start it once without \
                      --rebuild so that it records the membership";
        return Err(RaftStoreError::Fetch(reason.into()));
    }
    let (mut reasons, mut there) = (Vec::new(), Vec::new());
    for (id, info) in nodes {
        let peer = match peers.get(id, &info) {
            Ok(peer) => peer,
            Err(status) => {
                reasons.push(status.message().to_owned());
                continue;
            }
        };
        let mut client = peer.urgent();
        let asked = tokio::time::timeout(FETCH_TIMEOUT, client.state(pb::StateRequest {})).await;
        match asked.unwrap_or_else(|_| Err(tonic::Status::deadline_exceeded("request timed out"))) {
            Ok(reply) => there.push((reply.into_inner().revision, info.name.clone(), peer)),
            Err(status) => reasons.push(format!("{}: {}", info.name, status.message())),
        }
    }
    there.sort_by_key(|(revision, ..)| std::cmp::Reverse(*revision));
    for (_, name, peer) in there {
        match copy(peer.separate(), image).await {
            Err(RaftStoreError::Fetch(reason)) => reasons.push(format!("{name}: {reason}")),
            copied => return copied,
        }
    }
    Err(RaftStoreError::Fetch(reasons.join("; ")))
}

async fn copy(mut from: Client, image: &Path) -> Result<(), RaftStoreError> {
    let gone = |status: tonic::Status| RaftStoreError::Fetch(status.message().to_owned());
    let mut chunks = from.image(pb::ImageRequest {}).await.map_err(gone)?.into_inner();
    let failed = |error| RaftStoreError::io("cannot write", image, error);
    let mut new = OpenOptions::new();
    new.write(true).create(true).truncate(true).mode(PRIVATE_FILE);
    let mut file = new.open(image).map_err(failed)?;
    loop {
        let next = tokio::time::timeout(FETCH_TIMEOUT, chunks.message()).await;
        let late = |_| RaftStoreError::Fetch("the transfer has stalled".into());
        let Some(chunk) = next.map_err(late)?.map_err(gone)? else { break };
        file.write_all(&chunk.data).map_err(failed)?;
    }
    file.sync_all().map_err(failed)
}
