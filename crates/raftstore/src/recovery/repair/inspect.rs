//! Read-only inspection of a data directory. It precedes opening the databases for writing, when
//! RocksDB would delete whatever it takes for obsolete.

use std::fmt;
use std::path::Path;

use super::journal::Journal;
use crate::disk::files::directory_bytes;
use crate::disk::torn_write::truncate_torn_tail;
use crate::error::RaftStoreError;
use crate::log::StoredLog;
use crate::raft::types::LogId;
use crate::sign::Sign;
use crate::state::{Depth, verify_snapshots, verify_state};

/// A larger state is read in full at startup only after a sign of damage.
const SMALL_STATE_BYTES: u64 = 16 << 20;

/// A part of the data directory that is replaced as a whole.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Part {
    Log,
    State,
    Snapshots,
}

impl Part {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Log => "log",
            Self::State => "state",
            Self::Snapshots => "snapshots",
        }
    }
}

/// The damaged parts of a data directory, and what the others hold.
#[derive(Clone, Debug, Default)]
pub(crate) struct Findings {
    damage: Vec<(Part, String)>,
    pub log: StoredLog,
    pub applied: Option<LogId>,
}

impl fmt::Display for Findings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Later findings mostly repeat the first: the snapshot shares its files with the state.
        self.damage.first().map_or(Ok(()), |(part, reason)| write!(f, "{}: {reason}", part.name()))
    }
}

impl Findings {
    pub(crate) fn is_intact(&self) -> bool {
        self.damage.is_empty()
    }

    pub(crate) fn is_damaged(&self, part: Part) -> bool {
        self.damage.iter().any(|(damaged, _)| *damaged == part)
    }

    /// The last entry that the intact parts hold.
    pub(crate) fn last(&self) -> Option<LogId> {
        self.log.last.max(self.applied)
    }

    pub(crate) fn mark_damaged(
        &mut self,
        data_dir: &Path,
        part: Part,
        reason: impl ToString,
    ) -> Result<(), RaftStoreError> {
        self.damage.push((part, reason.to_string()));
        match part {
            Part::Log => {
                self.log = StoredLog::without_entries(&data_dir.join(part.name()))
                    .map_err(|error| RaftStoreError::io("cannot read", data_dir, error))?;
            }
            Part::State => self.applied = None,
            Part::Snapshots => {}
        }
        Ok(())
    }

    /// Runs `verify` on a part. Its failure is damage, unless it says nothing about the files.
    fn verify<T>(
        &mut self,
        data_dir: &Path,
        part: Part,
        verify: impl FnOnce(&Path) -> std::io::Result<T>,
    ) -> Result<Option<T>, RaftStoreError> {
        const INCONCLUSIVE: [&str; 5] = [
            "Permission denied",
            "Too many open files",
            "Cannot allocate memory",
            "No space left",
            "newer release",
        ];
        let path = data_dir.join(part.name());
        match verify(&path).map_err(|error| error.to_string()) {
            Ok(found) => Ok(Some(found)),
            Err(reason) if INCONCLUSIVE.iter().any(|mark| reason.contains(mark)) => {
                Err(RaftStoreError::Database { path, reason })
            }
            // A damaged file can put any bytes into the message.
            Err(reason) => {
                let reason: String = reason.chars().filter(|c| !c.is_control()).take(400).collect();
                self.mark_damaged(data_dir, part, reason).map(|()| None)
            }
        }
    }
}

/// Verifies the log, the state and the snapshot, and passes the size of each record to `pace`. Blocks.
pub(crate) fn inspect(
    data_dir: &Path,
    depth: Depth,
    pace: &mut dyn FnMut(usize),
) -> Result<Findings, RaftStoreError> {
    let mut found = Findings::default();
    if let Some(log) = found.verify(data_dir, Part::Log, |path| StoredLog::verify(path, pace))? {
        found.log = log;
    }
    let state = found.verify(data_dir, Part::State, |path| verify_state(path, depth, pace))?;
    let snapshot =
        found.verify(data_dir, Part::Snapshots, |path| verify_snapshots(path, depth, pace))?;
    // openraft installs a snapshot that is newer than the state.
    found.applied = state.and_then(|state| state.applied.max(snapshot.flatten()));
    if found.applied < found.log.purged {
        found.mark_damaged(data_dir, Part::State, "it is older than the first entry of the log")?;
    }
    if found.applied.is_some() && found.log.vote.is_none() && found.log.doubt.is_none() {
        found.mark_damaged(data_dir, Part::Log, "it is empty, but the state is not")?;
    }
    Ok(found)
}

/// Inspects a stopped member's directory, after cutting off torn writes. Blocks.
pub(crate) fn inspect_stopped(data_dir: &Path, depth: Depth) -> Result<Findings, RaftStoreError> {
    for part in [Part::Log, Part::State] {
        // The inspection judges a WAL that cannot be read.
        if let Err(error) = truncate_torn_tail(&data_dir.join(part.name())) {
            tracing::warn!(%error, database = part.name(), "failed to look for a torn write");
        }
    }
    inspect(data_dir, depth, &mut |_| {})
}

/// Inspects a stopped member's directory, and weighs the sign of damage in its journal. Blocks.
pub(crate) fn diagnose(
    data_dir: &Path,
    journal: &Journal,
    max_repairs: usize,
) -> Result<Findings, RaftStoreError> {
    let sign = journal.sign();
    let state_bytes = directory_bytes(&data_dir.join(Part::State.name()));
    let is_small = state_bytes < SMALL_STATE_BYTES;
    let depth = if is_small || sign.is_some() { Depth::Records } else { Depth::Metadata };
    let mut found = inspect_stopped(data_dir, depth)?;
    match sign {
        None if state_bytes == 0 && found.is_intact() && found.log.last.is_some() => {
            tracing::warn!("the state is missing; restoring it from the local log and snapshot");
            journal.record_repair("state: it was missing".into())?;
        }
        None => {}
        Some(Sign::Unreadable(_)) if !found.is_intact() => {}
        // The error was transient, or the shutdown has rewritten the file from memory.
        Some(Sign::Unreadable(reason)) if journal.recent_repairs() < max_repairs => {
            tracing::warn!(reason, "verified all data after a sign of damage");
            journal.record_success(reason)?;
        }
        Some(Sign::Unreadable(reason)) => found.mark_damaged(data_dir, Part::State, reason)?,
        Some(sign) => {
            found.mark_damaged(data_dir, Part::State, &sign)?;
            found.mark_damaged(data_dir, Part::Log, &sign)?;
        }
    }
    Ok(found)
}
