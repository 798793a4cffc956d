//! The extent file, `log.extent`: the vote and the end of the log, stored apart from the entries so
//! that a log that has lost some can be told from one that never had them.
//!
//! The file holds the same record twice, in one sector each: a CRC-32C of the rest of the sector
//! (little-endian), a length-delimited `LogExtent` message, and zeros. It is overwritten in place.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use prost::Message as _;
use quorate_fs_util::replace_file;
use quorate_host::{blocking_recv, spawn_thread};
use quorate_proto::peer as pb;
use tokio::sync::mpsc::{Receiver, Sender, channel};

use super::promise::Promise;
use crate::disk::files::{self, PRIVATE_FILE};
use crate::raft::codec;
use crate::raft::types::Vote;

const SECTOR: usize = 512;

/// The log after its last write. `LogExtent` in `peer.proto` describes the fields.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Extent {
    pub sequence: u64,
    pub manifest: u32,
    pub truncations: u64,
    pub vote: Option<Vote>,
    pub promise: Promise,
    pub doubt: Option<Promise>,
}

/// The extent file of the log in `directory`. It lies outside, so that it outlives the directory.
pub(crate) fn extent_path(directory: &Path) -> PathBuf {
    directory.with_extension("extent")
}

impl Extent {
    /// `None` if the file is missing or neither copy is intact.
    pub(super) fn read(directory: &Path) -> io::Result<Option<Self>> {
        let bytes = files::read(&extent_path(directory))?.unwrap_or_default();
        Ok(bytes.as_chunks().0.iter().filter_map(Self::decode).max_by_key(|copy| copy.sequence))
    }

    /// Replaces the file atomically.
    pub(super) fn replace(&self, directory: &Path) -> io::Result<()> {
        replace_file(&extent_path(directory), &self.encode(), PRIVATE_FILE)
    }

    fn decode(sector: &[u8; SECTOR]) -> Option<Self> {
        let (checksum, rest) = sector.split_first_chunk()?;
        if u32::from_le_bytes(*checksum) != crc32c::crc32c(rest) {
            return None;
        }
        let record = pb::LogExtent::decode_length_delimited(rest).ok()?;
        Some(Self {
            sequence: record.sequence,
            manifest: record.manifest,
            truncations: record.truncations,
            vote: codec::vote_from(record.vote).ok(),
            promise: record.promise?.into(),
            doubt: record.doubt.map(Promise::from),
        })
    }

    fn encode(&self) -> Vec<u8> {
        let record = pb::LogExtent {
            sequence: self.sequence,
            manifest: self.manifest,
            truncations: self.truncations,
            vote: self.vote.as_ref().map(codec::vote_to),
            promise: Some(self.promise.into()),
            doubt: self.doubt.map(Into::into),
        };
        // The message has at most 160 bytes.
        let mut rest = record.encode_length_delimited_to_vec();
        rest.resize(SECTOR - size_of::<u32>(), 0);
        let checksum = crc32c::crc32c(&rest).to_le_bytes();
        [&checksum[..], &rest, &checksum, &rest].concat()
    }
}

/// The open file, with a thread that syncs it while the log's writer syncs the WAL.
pub(super) struct ExtentFile {
    file: Arc<File>,
    requests: Sender<()>,
    results: Receiver<io::Result<()>>,
}

impl ExtentFile {
    pub(super) fn create(directory: &Path, extent: &Extent) -> io::Result<Self> {
        extent.replace(directory)?;
        let file = Arc::new(OpenOptions::new().write(true).open(extent_path(directory))?);
        let ((requests, mut requested), (report, results)) = (channel(1), channel(1));
        let synced = Arc::clone(&file);
        // The thread exits when this is dropped. One request is in flight at a time.
        spawn_thread("raft-log-extent", move || {
            while blocking_recv(&mut requested).is_some()
                && report.try_send(synced.sync_data()).is_ok()
            {}
        })?;
        Ok(Self { file, requests, results })
    }

    /// Writes `extent`, and syncs it concurrently with `sync_wal`.
    pub(super) fn commit(
        &mut self,
        extent: &Extent,
        sync_wal: impl FnOnce() -> io::Result<()>,
    ) -> io::Result<()> {
        self.file.write_all_at(&extent.encode(), 0)?;
        self.requests.try_send(()).map_err(io::Error::other)?;
        let wal = sync_wal();
        let synced = blocking_recv(&mut self.results);
        synced.ok_or_else(|| io::Error::other("the extent thread has exited"))?.and(wal)
    }
}
