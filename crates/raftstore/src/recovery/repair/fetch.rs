//! Download of another member's state as a snapshot file.

use std::cmp::Reverse;
use std::fs::{File, OpenOptions};
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;
use std::time::Duration;

use quorate_proto::peer as pb;
use quorate_store::{MemberId, Term};
use tonic::Status;

use super::survey::Survey;
use crate::disk::files::PRIVATE_FILE;
use crate::error::RaftStoreError;
use crate::peer::Peers;
use crate::raft::codec::log_id_from;
use crate::raft::types::{LogId, MemberNode};

/// Timeout for each response from another master.
const FETCH_TIMEOUT: Duration = Duration::from_secs(10);

/// The intact members that have applied `needed`, the most current first. None if two of them differ,
/// since a copy of the wrong one would make it the majority.
pub(super) fn sources(survey: &Survey, needed: Option<LogId>) -> Vec<(MemberId, &MemberNode)> {
    let members = survey.answers.iter().chain(&survey.learners);
    let mut intact: Vec<_> = members.filter(|(_, reply)| !reply.corrupt).collect();
    intact.sort_by_key(|(_, reply)| Reverse(reply.revision));
    let mut pairs = intact.iter().zip(intact.iter().skip(1));
    if pairs.any(|((_, a), (_, b))| a.revision == b.revision && a.content != b.content) {
        return Vec::new();
    }
    intact.retain(|(_, it)| it.applied.is_some_and(|id| Some(log_id_from(id)) >= needed));
    intact.into_iter().map(|(node, reply)| (reply.member, node)).collect()
}

/// Writes a member's state to `image`. Returns a term by which all of it was committed.
pub(super) async fn download(
    peers: &Peers,
    (id, node): (MemberId, &MemberNode),
    image: &Path,
) -> Result<Term, RaftStoreError> {
    let mut from = respond(async { peers.get(id, node) }).await?.separate();
    let mut chunks = respond(from.image(pb::ImageRequest {})).await?.into_inner();
    let failed = |error| RaftStoreError::io("cannot write", image, error);
    let mut file = create(image).map_err(failed)?;
    while let Some(chunk) = respond(chunks.message()).await? {
        file.write_all(&chunk.data).map_err(failed)?;
    }
    let state = respond(from.state(pb::StateRequest {})).await?.into_inner();
    Ok(state.vote.unwrap_or_default().term)
}

fn create(path: &Path) -> std::io::Result<File> {
    OpenOptions::new().write(true).create(true).truncate(true).mode(PRIVATE_FILE).open(path)
}

async fn respond<T>(call: impl Future<Output = Result<T, Status>>) -> Result<T, RaftStoreError> {
    match tokio::time::timeout(FETCH_TIMEOUT, call).await {
        Ok(response) => response.map_err(|status| RaftStoreError::Fetch(status.message().into())),
        Err(_) => Err(RaftStoreError::Fetch("the transfer has stalled".into())),
    }
}
