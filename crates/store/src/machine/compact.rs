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

/// Changes that one step deletes; `apply` may have to wait for that write.
const MAX_DELETES_PER_STEP: usize = 256;
/// Changes that one step scans.
const MAX_SCANNED_PER_STEP: usize = 16 * 1024;

/// How far history is compacted on this replica.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Compaction {
    /// Nothing before it can be read.
    pub revision: Revision,
    /// The last such revision for which nothing is left to remove. Not stored: 0 after a start.
    pub swept: Revision,
}

impl Compaction {
    /// Is nothing left to remove?
    #[must_use]
    pub fn is_swept(&self) -> bool {
        self.swept >= self.revision
    }
}

/// What is left after a step of a sweep.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sweep {
    /// Nothing.
    Done,
    /// More steps.
    More,
    /// More steps, and the next compaction has come already.
    Behind,
}

/// Moves the compaction revision.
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

/// A walk through the whole index.
struct Pass {
    /// The compaction revision when it began.
    revision: Revision,
    /// Where it goes on.
    next: Bytes,
}

/// Removes what is compacted.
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

    /// This compaction revision is committed.
    pub fn compacted(&self, revision: Revision) {
        self.progress
            .send_if_modified(|now| std::mem::replace(&mut now.revision, revision) != revision);
    }

    /// `swap` replaces the content between two steps, and returns the new one's compaction revision. What
    /// was garbage in the old content need not be in that, which may be older.
    pub fn replace(
        &self,
        swap: impl FnOnce() -> Result<Revision, BackendError>,
    ) -> Result<(), BackendError> {
        let mut pass = self.pass.lock();
        *pass = None;
        self.progress.send_replace(Compaction { revision: swap()?, swept: 0 });
        Ok(())
    }

    /// Removes a little.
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
            // Backends take the keys of a space faster in order.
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

/// A change that nobody can read any more.
pub(super) struct Garbage {
    pub moment: SubRevision,
    index_key: Bytes,
}

impl Garbage {
    fn new(moment: SubRevision, index_key: &[u8]) -> Self {
        Self { moment, index_key: Bytes::copy_from_slice(index_key) }
    }
}

/// What a step has found.
pub(super) struct StepResult {
    /// A key's older changes first: were its tombstone removed before them, it would be back.
    pub garbage: Vec<Garbage>,
    /// Where the next step begins; `None` at the end of the index.
    pub next: Option<Bytes>,
}

/// One step through the index, from the entry `start` on. Of the changes before the revision `compacted`,
/// garbage are tombstones, and those that another one follows up to that revision.
pub(super) fn garbage(
    view: &impl View,
    start: &[u8],
    compacted: Revision,
) -> Result<StepResult, BackendError> {
    let mut found = StepResult { garbage: Vec::new(), next: None };
    // The entry before this one, if it is a put that is old enough.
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
