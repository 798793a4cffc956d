//! MVCC history compaction. It takes effect for readers immediately; a background *sweep* deletes
//! the obsolete records later, concurrently with `apply`.
//!
//! Only the compaction revision is replicated. Each replica sweeps at its own pace, so no write
//! waits for it. A sweep scans the index in key order, where all versions of a key are adjacent;
//! looking up each version's predecessor instead would search every SST file of the backend.
//!
//! Changes made *at* the compaction revision are kept until the next compaction, because a watch
//! can still start there and must not miss a deletion (etcd #18089, #19179).

use std::ops::ControlFlow;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::watch;

use super::codec::{Counters, SubRevision, parse_mark, split_index_key};
use super::history::Published;
use super::overlay::try_scan;
use crate::backend::{Backend, BackendError, Batch, Direction, Keyspace, View};
use crate::command::Rejection;
use crate::types::{EventType, Revision};

/// Maximum changes deleted per step; `apply` may have to wait for that write.
const MAX_DELETES_PER_STEP: usize = 256;
/// Maximum changes scanned per step.
const MAX_SCANNED_PER_STEP: usize = 16 * 1024;

/// Compaction progress on this replica.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Compaction {
    /// The compaction revision. Earlier revisions cannot be read.
    pub revision: Revision,
    /// The last compaction revision that is fully swept. Not persisted: 0 after a restart.
    pub swept: Revision,
}

impl Compaction {
    /// Whether the sweep has caught up with the compaction revision.
    #[must_use]
    pub fn is_swept(&self) -> bool {
        self.swept >= self.revision
    }
}

/// The state of the sweep after a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sweep {
    Done,
    More,
    /// More steps are needed, and a newer compaction is already waiting.
    Behind,
}

/// Advances the compaction revision.
pub(super) fn begin(counters: &mut Counters, revision: Revision) -> Result<(), Rejection> {
    if revision <= counters.compact_revision {
        return Err(Rejection::Compacted(counters.compact_revision));
    }
    if revision > counters.revision {
        return Err(Rejection::FutureRevision(counters.revision));
    }
    counters.compact_revision = revision;
    Ok(())
}

/// One full scan of the index.
struct Pass {
    /// The compaction revision when the scan started.
    revision: Revision,
    /// The index key at which the scan resumes.
    next: Bytes,
}

/// Deletes compacted records.
#[derive(Default)]
pub(super) struct Sweeper {
    /// Locked during a step.
    pass: Mutex<Option<Pass>>,
    progress: watch::Sender<Compaction>,
}

impl Sweeper {
    pub fn progress(&self) -> watch::Receiver<Compaction> {
        self.progress.subscribe()
    }

    /// Records a committed compaction revision.
    pub fn compacted(&self, revision: Revision) {
        self.progress
            .send_if_modified(|now| std::mem::replace(&mut now.revision, revision) != revision);
    }

    /// Runs `swap` between two steps and restarts the sweep. `swap` replaces the state and returns
    /// its compaction revision. The new state may be older, so earlier garbage may be live in it.
    pub fn replace(
        &self,
        swap: impl FnOnce() -> Result<Revision, BackendError>,
    ) -> Result<(), BackendError> {
        let mut pass = self.pass.lock();
        *pass = None;
        self.progress.send_replace(Compaction { revision: swap()?, swept: 0 });
        Ok(())
    }

    /// Deletes one bounded batch of compacted records.
    pub fn step(&self, backend: &impl Backend, at: &Published) -> Result<Sweep, BackendError> {
        let mut under_way = self.pass.lock();
        let progress = *self.progress.borrow();
        if progress.is_swept() {
            return Ok(Sweep::Done);
        }
        let first = Pass { revision: progress.revision, next: Bytes::new() };
        let pass = under_way.take().unwrap_or(first);
        let (view, at) = at.view(backend)?;
        let StepResult { mut garbage, next } = garbage(&view, &pass.next, at.compact_revision)?;
        drop(view);
        if !garbage.is_empty() {
            // Backends write faster when each keyspace's keys are sorted.
            let index =
                garbage.iter().map(|change| (Keyspace::Index, change.index_key.clone(), None));
            let mut ops: Vec<_> = index.collect();
            garbage.sort_unstable_by_key(|change| change.moment);
            let place = |change: &Garbage| Bytes::copy_from_slice(&change.moment.encode());
            ops.extend(garbage.iter().map(|change| (Keyspace::History, place(change), None)));
            backend.commit(Batch { ops })?;
        }
        let revision = pass.revision;
        *under_way = next.map(|next| Pass { revision, next });
        if under_way.is_none() {
            self.progress.send_modify(|now| now.swept = revision);
        }
        Ok(match (revision < at.compact_revision, &*under_way) {
            (true, _) => Sweep::Behind,
            (false, Some(_)) => Sweep::More,
            (false, None) => Sweep::Done,
        })
    }
}

/// A change that compaction has made unreadable.
pub(super) struct Garbage {
    pub moment: SubRevision,
    index_key: Bytes,
}

impl Garbage {
    fn new(moment: SubRevision, index_key: &[u8]) -> Self {
        Self { moment, index_key: Bytes::copy_from_slice(index_key) }
    }
}

pub(super) struct StepResult {
    /// Oldest first for each key: deleting a tombstone before the older puts would resurrect the
    /// key.
    pub garbage: Vec<Garbage>,
    /// Where the next step begins; `None` at the end of the index.
    pub next: Option<Bytes>,
}

/// Scans part of the index for garbage, starting at `start`. A change before revision `compacted`
/// is garbage if it is a tombstone, or if it was superseded at or before `compacted`.
pub(super) fn garbage(
    view: &impl View,
    start: &[u8],
    compacted: Revision,
) -> Result<StepResult, BackendError> {
    let mut found = StepResult { garbage: Vec::new(), next: None };
    // The previous index entry, if it is a put from before `compacted`.
    let (mut put, mut put_key) = (None, Vec::new());
    let mut looked = 0;
    try_scan(view, Keyspace::Index, start, None, Direction::Forward, |key, mark| {
        let (prefix, moment) = split_index_key(key)?;
        if let Some(before) = put.take()
            && moment.revision <= compacted
            && split_index_key(&put_key)?.0 == prefix
        {
            found.garbage.push(Garbage::new(before, &put_key));
        }
        looked += 1;
        if looked > MAX_SCANNED_PER_STEP || found.garbage.len() >= MAX_DELETES_PER_STEP {
            found.next = Some(Bytes::copy_from_slice(key));
            return Ok(ControlFlow::Break(()));
        }
        if moment.revision < compacted {
            match parse_mark(mark)? {
                EventType::Put => {
                    put = Some(moment);
                    key.clone_into(&mut put_key);
                }
                EventType::Delete => found.garbage.push(Garbage::new(moment, key)),
            }
        }
        Ok::<_, BackendError>(ControlFlow::Continue(()))
    })?;
    Ok(found)
}

#[cfg(test)]
#[path = "compact_test.rs"]
mod tests;
