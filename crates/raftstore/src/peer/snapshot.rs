//! Snapshot transfer to a member that needs log entries that were already purged.
//!
//! There is no overall deadline: a transfer times out only when it stops making progress.

use std::fs::File;
use std::io::Write as _;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::Bytes;
use quorate_proto::peer as pb;
use quorate_proto::peer::snapshot_chunk::Part;
use quorate_store::MAX_COMMAND_BYTES;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use super::{Peer, Peers};
use crate::fatal::Fatal;
use crate::raft::codec;
use crate::raft::types::{TypeConfig, Vote};
use crate::state::{Digest, ReceivedFile, SnapshotData, State, snapshot_header, snapshot_meta};

pub(super) type Snapshot = openraft::type_config::alias::SnapshotOf<TypeConfig, SnapshotData>;

/// Maximum number of chunks queued for sending.
const QUEUED_CHUNKS: usize = 4;
/// A transfer that moves no chunk for this long has stalled.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// The minimum expected snapshot installation rate, in bytes per second.
const INSTALL_RATE: u64 = 1 << 20;
/// Maximum decompressed size of a chunk. Its last record may hold the cached result of a whole
/// batch.
const MAX_CHUNK_BYTES: usize = 1024 * MAX_COMMAND_BYTES;

/// How much of a snapshot has been handed to the connection.
#[derive(Clone, Copy, Debug, Default)]
struct Progress {
    bytes: u64,
    wire_bytes: u64,
}

/// Guard that counts a transfer in [`Peers::transfers`] until dropped.
struct Transfer<'a>(&'a Peers);

impl<'a> Transfer<'a> {
    fn begin(peers: &'a Peers) -> Self {
        peers.transfers.fetch_add(1, Relaxed);
        Self(peers)
    }
}

impl Drop for Transfer<'_> {
    fn drop(&mut self) {
        self.0.transfers.fetch_sub(1, Relaxed);
    }
}

/// Sends a snapshot, and waits until it is installed.
pub(super) async fn send(
    peers: &Peers,
    peer: &Peer,
    vote: Vote,
    snapshot: Snapshot,
    fatal: Fatal,
) -> Result<pb::SnapshotReply, Status> {
    let (member, index) = (peer.id, snapshot.meta.last_log_id.map(|id| id.index));
    let mut client = peer.separate();
    // Check reachability first, so that a member that is down neither delays log purging nor floods
    // the log output.
    let answer = timeout(STALL_TIMEOUT, client.state(pb::StateRequest {})).await;
    let answer = answer.map_err(|_| Status::deadline_exceeded("the member is unreachable"))??;
    if !answer.get_ref().admitted {
        return Err(Status::unavailable("the member accepts no entries yet"));
    }
    let (_transfer, begin) = (Transfer::begin(peers), Instant::now());
    tracing::info!(member, index, "snapshot transfer started");
    let (chunks, outgoing) = mpsc::channel(QUEUED_CHUNKS);
    let (report, progress) = watch::channel(Progress::default());
    // The task exits when the checkpoint is fully read or the call is dropped. On failure the
    // stream ends without a trailer, which the receiver rejects.
    quorate_host::spawn_blocking(move || {
        if let Err(error) = read(vote, &snapshot, &chunks, &report) {
            tracing::error!(%error, "failed to read the snapshot");
            fatal.check_for_damage(&error);
        }
    });
    let sent = tokio::select! {
        reply = client.install_snapshot(ReceiverStream::new(outgoing)) => reply,
        stalled = stalled(progress.clone()) => Err(stalled),
    };
    let Progress { bytes, wire_bytes } = *progress.borrow();
    let seconds = begin.elapsed().as_secs_f32();
    match &sent {
        Ok(_) => tracing::info!(member, bytes, wire_bytes, seconds, "snapshot transfer finished"),
        Err(status) => {
            let error = status.message();
            tracing::warn!(member, bytes, seconds, error, "failed to send a snapshot");
        }
    }
    sent.map(tonic::Response::into_inner)
}

/// Splits the snapshot into chunks and queues them. Blocks the calling thread.
fn read(
    vote: Vote,
    snapshot: &Snapshot,
    chunks: &mpsc::Sender<pb::SnapshotChunk>,
    progress: &watch::Sender<Progress>,
) -> std::io::Result<()> {
    let send =
        |part| quorate_host::blocking_send(chunks, pb::SnapshotChunk { part: Some(part) }).is_ok();
    let vote = Some(codec::vote_to(&vote));
    let header = pb::SnapshotHeader { vote, ..snapshot_header(&snapshot.meta) };
    if !send(Part::Header(header)) {
        return Ok(());
    }
    let digest = snapshot.snapshot.send(|data| {
        let bytes = data.len() as u64;
        let data = lz4_flex::block::compress_prepend_size(&data);
        progress.send_modify(|progress| {
            progress.bytes += bytes;
            progress.wire_bytes += data.len() as u64;
        });
        send(Part::Lz4Data(data.into()))
    })?;
    if let Some(Digest { records, checksum }) = digest {
        send(Part::Trailer(pb::SnapshotTrailer { records, checksum }));
    }
    Ok(())
}

/// Resolves when the transfer stalls, or when the installation after the last chunk times out.
async fn stalled(mut progress: watch::Receiver<Progress>) -> Status {
    loop {
        match timeout(STALL_TIMEOUT, progress.changed()).await {
            Ok(Ok(())) => {}
            Ok(Err(_)) => break,
            Err(_) => return Status::deadline_exceeded("the transfer has stalled"),
        }
    }
    let installation = Duration::from_secs(progress.borrow().bytes / INSTALL_RATE);
    tokio::time::sleep(STALL_TIMEOUT + installation).await;
    Status::deadline_exceeded("timed out waiting for the member to install the snapshot")
}

/// Writes the incoming snapshot to a file. The state is not modified until the file is complete.
pub(super) async fn receive(
    state: &State,
    mut chunks: Streaming<pb::SnapshotChunk>,
) -> Result<(Vote, Snapshot), Status> {
    let cut = || Status::invalid_argument("the snapshot stream is truncated");
    let mut next = async || {
        let chunk = timeout(STALL_TIMEOUT, chunks.message()).await;
        let chunk = chunk.map_err(|_| Status::deadline_exceeded("the transfer has stalled"))??;
        chunk.and_then(|chunk| chunk.part).ok_or_else(cut)
    };
    let Part::Header(header) = next().await? else { return Err(cut()) };
    let vote = codec::vote_from(header.vote)?;
    let meta = snapshot_meta(header)?;
    tracing::info!(index = meta.last_log_id.map(|id| id.index), "receiving a snapshot");
    let mut received = ReceivedFile { path: state.snapshots.name("receiving"), checksum: 0 };
    let disk = |error| Status::internal(format!("cannot store the snapshot: {error}"));
    let mut file = File::create(&received.path).map_err(disk)?;
    let mut digest = Digest::new();
    let trailer = loop {
        let data = match next().await? {
            Part::Data(data) => data,
            Part::Lz4Data(data) => decompress(&data)?,
            Part::Trailer(trailer) => break trailer,
            Part::Header(_) => return Err(cut()),
        };
        digest.update(&data);
        // Blocking is acceptable: this writes about half a megabyte to the page cache.
        file.write_all(&data).map_err(disk)?;
    };
    if trailer.checksum != digest.checksum {
        return Err(Status::data_loss("snapshot checksum mismatch"));
    }
    received.checksum = digest.checksum;
    Ok((vote, Snapshot { meta, snapshot: SnapshotData::Received(received) }))
}

fn decompress(chunk: &[u8]) -> Result<Bytes, Status> {
    let damaged = || Status::data_loss("failed to decompress a snapshot chunk");
    let (size, block) = lz4_flex::block::uncompressed_size(chunk).map_err(|_| damaged())?;
    if size > MAX_CHUNK_BYTES {
        return Err(damaged());
    }
    lz4_flex::block::decompress(block, size).map(Bytes::from).map_err(|_| damaged())
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn transfer_times_out_only_without_progress() {
        let (report, progress) = watch::channel(Progress::default());
        let mut stalled = std::pin::pin!(stalled(progress));
        for _ in 0..1000 {
            report.send_modify(|progress| progress.bytes += 1);
            assert!((&mut stalled).now_or_never().is_none());
            tokio::time::sleep(STALL_TIMEOUT / 2).await;
        }
        assert!(stalled.await.message().contains("stalled"));
    }
}
