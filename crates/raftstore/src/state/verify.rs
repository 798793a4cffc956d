//! Read-only verification of a state database and of the snapshots, from their files alone.

use std::io;
use std::path::Path;

use super::backend::Checkpoint;
use super::meta::StateMeta;
use super::snapshot::read_meta;
use crate::disk::rocks;
use crate::raft::types::LogId;

/// How much of a database is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Depth {
    /// The manifest, the index of each file, and the Raft position.
    Metadata,
    /// Also every record.
    Records,
}

/// Verifies the database in `path`, and passes the size of each record to `pace`. Blocks.
pub(crate) fn verify_state(
    path: &Path,
    depth: Depth,
    pace: &mut dyn FnMut(usize),
) -> io::Result<StateMeta> {
    if !rocks::exists(path)? {
        return Ok(StateMeta::default());
    }
    let database = Checkpoint::open(path).map_err(io::Error::other)?;
    // A crash may have interrupted the creation of its column families.
    if database.is_empty().map_err(io::Error::other)? {
        return Ok(StateMeta::default());
    }
    let view = database.view().map_err(io::Error::other)?;
    if depth == Depth::Records && !quorate_store::scrub(&view, pace).map_err(io::Error::other)? {
        return Err(io::Error::other("its records do not match their hash"));
    }
    StateMeta::load(&view)
}

/// Verifies the newest snapshot in `directory` in the same way, and returns its last entry.
pub(crate) fn verify_snapshots(
    directory: &Path,
    depth: Depth,
    pace: &mut dyn FnMut(usize),
) -> io::Result<Option<LogId>> {
    if !directory.exists() {
        return Ok(None);
    }
    let paths = std::fs::read_dir(directory)?.flatten().map(|entry| entry.path());
    let complete = paths.filter_map(|path| Some((read_meta(&path)?, path)));
    let Some((meta, path)) = complete.max_by_key(|(meta, _)| meta.last_log_id) else {
        return Ok(None);
    };
    if verify_state(&path, depth, pace)?.snapshot_meta() != meta {
        return Err(io::Error::other(format!("{} does not match its metadata", path.display())));
    }
    Ok(meta.last_log_id)
}
