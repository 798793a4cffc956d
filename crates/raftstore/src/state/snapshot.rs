//! Raft snapshots: stored locally as a RocksDB checkpoint (hard links), and sent to peers as a
//! stream of records.

use std::fs::File;
use std::io::{self, BufReader, Read as _};
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;
use prost::Message as _;
use quorate_fs_util::replace_file;
use quorate_proto::peer as pb;
use quorate_store::{BackendError, Keyspace};

use super::backend::{Checkpoint, RocksBackend, Sink};
use super::meta::StateMeta;
use crate::disk::files::{self, PRIVATE_FILE, private_directory};
use crate::error::RaftStoreError;
use crate::failpoint;
use crate::raft::codec;
use crate::raft::types::{LogId, SnapshotMeta};

/// Target size of a transferred chunk, in bytes.
pub(crate) const CHUNK_BYTES: usize = 512 << 10;
/// The metadata file in a checkpoint directory. Written last, so it marks the checkpoint as
/// complete.
const META_FILE: &str = "QUORATE-SNAPSHOT";

#[derive(Debug)]
pub(crate) enum SnapshotData {
    /// A locally built checkpoint.
    Checkpoint(Arc<CheckpointDir>),
    /// Received from a leader: a file of records.
    Received(ReceivedFile),
}

/// A checkpoint on disk. Once superseded, it is deleted when the last reference is dropped.
#[derive(Debug)]
pub(crate) struct CheckpointDir {
    path: PathBuf,
    meta: SnapshotMeta,
    superseded: AtomicBool,
}

impl Drop for CheckpointDir {
    fn drop(&mut self) {
        if *self.superseded.get_mut() {
            remove(&self.path);
        }
    }
}

/// A received file of records, deleted on drop.
#[derive(Debug)]
pub(crate) struct ReceivedFile {
    pub path: PathBuf,
    /// The checksum of what was written to it.
    pub checksum: u64,
}

impl Drop for ReceivedFile {
    fn drop(&mut self) {
        remove(&self.path);
    }
}

/// Best effort: leftovers are removed at the next start.
fn remove(path: &Path) {
    if let Err(error) = files::remove(path) {
        tracing::warn!(path = %path.display(), %error, "failed to remove an old snapshot");
    }
}

/// The snapshot directory. At most one snapshot in it is current.
pub(crate) struct Snapshots {
    directory: PathBuf,
    current: Mutex<Option<Arc<CheckpointDir>>>,
    next_file: AtomicU64,
}

impl Snapshots {
    /// Opens the directory, and removes incomplete and superseded snapshots.
    pub(crate) fn open(directory: &Path) -> Result<Self, RaftStoreError> {
        let failed = |error| RaftStoreError::io("cannot read", directory, error);
        private_directory(directory).map_err(failed)?;
        let mut newest: Option<Arc<CheckpointDir>> = None;
        for entry in std::fs::read_dir(directory).map_err(failed)? {
            let path = entry.map_err(failed)?.path();
            let Some(found) = read_meta(&path) else {
                remove(&path);
                continue;
            };
            let found = Arc::new(CheckpointDir { path, meta: found, superseded: false.into() });
            if newest.as_ref().is_none_or(|n| n.meta.last_log_id < found.meta.last_log_id) {
                supersede(&mut newest, found);
            } else {
                found.superseded.store(true, Ordering::Relaxed);
            }
        }
        Ok(Self {
            directory: directory.to_owned(),
            current: Mutex::new(newest),
            next_file: AtomicU64::new(0),
        })
    }

    /// Returns an unused path. Anything created there is removed at the next start, unless it is
    /// the current snapshot.
    pub(crate) fn name(&self, purpose: &str) -> PathBuf {
        loop {
            let number = self.next_file.fetch_add(1, Ordering::Relaxed);
            let path = self.directory.join(format!("{purpose}-{number}"));
            if !path.exists() {
                return path;
            }
        }
    }

    pub(crate) fn current(&self) -> Option<(SnapshotMeta, Arc<CheckpointDir>)> {
        self.current.lock().as_ref().map(|dir| (dir.meta.clone(), Arc::clone(dir)))
    }

    /// Snapshots the applied state, unless the current snapshot is up to date. Blocks the calling
    /// thread.
    pub(crate) fn build(
        &self,
        backend: &RocksBackend,
    ) -> io::Result<(SnapshotMeta, Arc<CheckpointDir>)> {
        self.replace(backend, |present, new| new > present)
    }

    /// Rebuilds the current snapshot, if any, from the current database files. Blocks the calling
    /// thread.
    pub(crate) fn renew(&self, backend: &RocksBackend) -> io::Result<()> {
        if self.current().is_some() {
            self.replace(backend, |present, new| new >= present)?;
        }
        Ok(())
    }

    /// Builds a snapshot, and keeps it if `better(current, new)` holds for their last log IDs.
    fn replace(
        &self,
        backend: &RocksBackend,
        better: impl FnOnce(Option<LogId>, Option<LogId>) -> bool,
    ) -> io::Result<(SnapshotMeta, Arc<CheckpointDir>)> {
        let building = self.name("building");
        backend.checkpoint(&building).map_err(io::Error::other)?;
        quorate_host::synced(&building)?;
        // Read the metadata from the checkpoint itself, since more entries may have been applied
        // meanwhile.
        let state = {
            let checkpoint = Checkpoint::open(&building).map_err(io::Error::other)?;
            StateMeta::load(&checkpoint.view().map_err(io::Error::other)?)?
        };
        let meta = state.snapshot_meta();
        failpoint::pass("snapshot-before-meta");
        replace_file(
            &building.join(META_FILE),
            &snapshot_header(&meta).encode_to_vec(),
            PRIVATE_FILE,
        )?;
        let (term, index) = meta.last_log_id.map_or((0, 0), |id| (id.leader_id.term, id.index));
        let mut current = self.current.lock();
        if let Some(present) = current.as_ref()
            && !better(present.meta.last_log_id, meta.last_log_id)
        {
            remove(&building);
            return Ok((present.meta.clone(), Arc::clone(present)));
        }
        let path = self.name(&format!("{term}-{index}"));
        failpoint::pass("snapshot-before-rename");
        std::fs::rename(&building, &path)?;
        failpoint::pass("snapshot-after-rename");
        File::open(&self.directory)?.sync_all()?;
        let built = Arc::new(CheckpointDir { path, meta: meta.clone(), superseded: false.into() });
        supersede(&mut current, Arc::clone(&built));
        Ok((meta, built))
    }
}

fn supersede(current: &mut Option<Arc<CheckpointDir>>, new: Arc<CheckpointDir>) {
    if let Some(old) = current.replace(new) {
        old.superseded.store(true, Ordering::Relaxed);
    }
}

pub(super) fn read_meta(path: &Path) -> Option<SnapshotMeta> {
    let name = path.file_name()?.to_str()?;
    if name.starts_with("building") || name.starts_with("receiving") {
        return None;
    }
    let bytes = std::fs::read(path.join(META_FILE)).ok()?;
    snapshot_meta(pb::SnapshotHeader::decode(bytes.as_slice()).ok()?).ok()
}

pub(crate) fn snapshot_header(meta: &SnapshotMeta) -> pb::SnapshotHeader {
    let membership = Some(codec::stored_membership_to(&meta.last_membership));
    pb::SnapshotHeader { vote: None, last: meta.last_log_id.map(codec::log_id_to), membership }
}

pub(crate) fn snapshot_meta(header: pb::SnapshotHeader) -> Result<SnapshotMeta, codec::Malformed> {
    Ok(SnapshotMeta {
        last_log_id: header.last.map(codec::log_id_from),
        last_membership: codec::stored_membership_from(header.membership.unwrap_or_default())?,
    })
}

/// Checksum and count over a stream of records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Digest {
    pub records: u64,
    pub checksum: u64,
}

impl Digest {
    pub(crate) fn new() -> Self {
        // FNV-1a's offset basis.
        Self { records: 0, checksum: 0xcbf2_9ce4_8422_2325 }
    }

    pub(crate) fn update(&mut self, data: &[u8]) {
        for byte in data {
            self.checksum = (self.checksum ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
        }
    }
}

impl SnapshotData {
    /// Splits the snapshot into chunks and passes them to `send` until it returns false. Blocks the
    /// calling thread.
    pub(crate) fn send(&self, mut send: impl FnMut(Vec<u8>) -> bool) -> io::Result<Option<Digest>> {
        let Self::Checkpoint(dir) = self else {
            return Err(io::Error::other("only a locally built snapshot can be sent"));
        };
        let checkpoint = Checkpoint::open(&dir.path).map_err(io::Error::other)?;
        // A shortened manifest opens as an older state, which would be fatal for the receiver.
        let found = checkpoint.view().ok().map(|view| StateMeta::load(&view)).transpose()?;
        if found.is_none_or(|found| found.snapshot_meta() != dir.meta) {
            return Err(io::Error::other(BackendError::new("corrupt snapshot")));
        }
        let mut digest = Digest::new();
        let mut chunk = Vec::with_capacity(CHUNK_BYTES);
        let mut open = true;
        checkpoint
            .read(|space, key, value| {
                encode_record(&mut chunk, space as u8, key, value);
                digest.records += 1;
                if chunk.len() >= CHUNK_BYTES {
                    digest.update(&chunk);
                    open = send(std::mem::replace(&mut chunk, Vec::with_capacity(CHUNK_BYTES)));
                }
                if open { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
            })
            .map_err(io::Error::other)?;
        if open && !chunk.is_empty() {
            digest.update(&chunk);
            open = send(chunk);
        }
        Ok(open.then_some(digest))
    }

    /// Replaces the backend's content with this snapshot. Blocks the calling thread.
    pub(crate) fn install(&self, backend: &RocksBackend, meta: &SnapshotMeta) -> io::Result<()> {
        let check = |view: &super::backend::RocksView<'_>| {
            let found = StateMeta::load(view).map_err(BackendError::new)?;
            if found.applied != meta.last_log_id {
                let reason = format!(
                    "the snapshot holds the state at {:?}, not at {:?}",
                    found.applied, meta.last_log_id
                );
                return Err(BackendError::new(reason));
            }
            Ok(())
        };
        let result = match self {
            Self::Received(received) => {
                let file = File::open(&received.path)?;
                let mut records =
                    RecordReader(BufReader::with_capacity(CHUNK_BYTES, file), Digest::new());
                let source = |sink: Sink<'_>| {
                    while let Some((space, key, value)) = records.record()? {
                        sink(space, &key, &value)?;
                    }
                    if records.1.checksum != received.checksum {
                        return Err(io::Error::other("corrupt file of received records"));
                    }
                    Ok(())
                };
                backend.install(source, check)
            }
            Self::Checkpoint(dir) => {
                let checkpoint = Checkpoint::open(&dir.path).map_err(io::Error::other)?;
                let source = |sink: Sink<'_>| {
                    let mut taken = Ok(());
                    let read = checkpoint.read(|space, key, value| {
                        taken = sink(space, key, value);
                        match taken {
                            Ok(()) => ControlFlow::Continue(()),
                            Err(_) => ControlFlow::Break(()),
                        }
                    });
                    read.map_err(io::Error::other).and(taken)
                };
                backend.install(source, check)
            }
        };
        result.map_err(io::Error::other)
    }
}

/// Record format: keyspace (1 byte), key and value lengths (4 bytes each, little-endian), key,
/// value.
fn encode_record(chunk: &mut Vec<u8>, space: u8, key: &[u8], value: &[u8]) {
    let length = |bytes: &[u8]| u32::try_from(bytes.len()).unwrap_or(u32::MAX).to_le_bytes();
    chunk.push(space);
    chunk.extend_from_slice(&length(key));
    chunk.extend_from_slice(&length(value));
    chunk.extend_from_slice(key);
    chunk.extend_from_slice(value);
}

type Record = (Keyspace, Vec<u8>, Vec<u8>);

/// Reads records, and keeps a digest of their bytes.
struct RecordReader<R>(R, Digest);

impl<R: io::Read> RecordReader<R> {
    fn record(&mut self) -> io::Result<Option<Record>> {
        let mut header = [0_u8; 9];
        let first = self.0.read(&mut header[..1])?;
        if first == 0 {
            return Ok(None);
        }
        self.0.read_exact(&mut header[1..])?;
        let [space, k0, k1, k2, k3, v0, v1, v2, v3] = header;
        let unknown = || io::Error::new(io::ErrorKind::InvalidData, "unknown key space");
        let space = *Keyspace::ALL.get(usize::from(space)).ok_or_else(unknown)?;
        let key = self.bytes(u32::from_le_bytes([k0, k1, k2, k3]))?;
        let value = self.bytes(u32::from_le_bytes([v0, v1, v2, v3]))?;
        [&header[..], &key, &value].into_iter().for_each(|bytes| self.1.update(bytes));
        Ok(Some((space, key, value)))
    }

    fn bytes(&mut self, length: u32) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        // `take` limits the allocation to the bytes actually present, even if the length is
        // corrupt.
        let read = self.0.by_ref().take(u64::from(length)).read_to_end(&mut bytes)?;
        if read < length as usize {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        Ok(bytes)
    }
}
