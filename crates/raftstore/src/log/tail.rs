//! In-memory cache of the Raft log's most recent entries and of its metadata (vote, commit index,
//! purge point).

use std::collections::VecDeque;
use std::io;
use std::ops::Range;

use super::sizes::Sizes;
use super::stored::StoredLog;
use crate::raft::types::{Entry, LogId, Vote};

struct Cached {
    entry: Entry,
    size: usize,
    /// The entry is durable once the writer has reported this ticket.
    ticket: u64,
}

/// Invariant: the cached entries are a contiguous suffix of the log, and include every entry that
/// is not on disk yet.
#[derive(Default)]
pub(super) struct Tail {
    pub(super) vote: Option<Vote>,
    committed: Option<LogId>,
    /// Whether `committed` has changed since the writer last took it.
    committed_changed: bool,
    purged: Option<LogId>,
    last: Option<LogId>,
    cached: VecDeque<Cached>,
    bytes: usize,
    limit: usize,
    next_ticket: u64,
    durable_ticket: u64,
    pub(super) sizes: Sizes,
}

impl Tail {
    pub(super) fn new(limit: usize, stored: &StoredLog) -> Self {
        let StoredLog { vote, committed, purged, last, .. } = *stored;
        Self { vote, committed, purged, last, limit, next_ticket: 1, ..Self::default() }
    }

    pub(super) fn purged(&self) -> Option<LogId> {
        self.purged
    }

    pub(super) fn last(&self) -> Option<LogId> {
        self.last
    }

    pub(super) fn committed(&self) -> Option<LogId> {
        self.committed
    }

    pub(super) fn set_committed(&mut self, committed: Option<LogId>) {
        if self.committed != committed {
            self.committed = committed;
            self.committed_changed = true;
        }
    }

    /// The committed log ID, if it has changed since the last call.
    pub(super) fn take_committed(&mut self) -> Option<LogId> {
        if std::mem::take(&mut self.committed_changed) { self.committed } else { None }
    }

    /// Allocates a sequence number for the entries of one append.
    pub(super) fn ticket(&mut self) -> u64 {
        let ticket = self.next_ticket;
        self.next_ticket += 1;
        ticket
    }

    pub(super) fn append(&mut self, entry: Entry, size: usize, ticket: u64) -> io::Result<()> {
        let expected = self.last.map_or(0, |last| last.index + 1);
        // The first entry of an empty log may have any index (openraft's tests rely on this).
        if self.last.is_some() && entry.log_id.index != expected {
            return Err(io::Error::other(format!(
                "appending index {} would leave a gap in the log; expected index {expected}",
                entry.log_id.index
            )));
        }
        let index = entry.log_id.index;
        if let Some(newest) = self.cached.back() {
            assert_eq!(
                index,
                newest.entry.log_id.index + 1,
                "cached log entries must be contiguous"
            );
        }
        assert!(
            ticket > self.durable_ticket,
            "new entry {index} must not be durable yet: ticket {ticket}, durable ticket {}",
            self.durable_ticket
        );
        self.last = Some(entry.log_id);
        self.sizes.append(entry.log_id.index, size);
        self.bytes += size;
        self.cached.push_back(Cached { entry, size, ticket });
        Ok(())
    }

    /// Marks all appends up to `ticket` as durable, and evicts durable entries over the size limit.
    pub(super) fn durable(&mut self, ticket: u64) {
        assert!(
            self.durable_ticket < ticket && ticket < self.next_ticket,
            "appends must become durable once and in order: ticket {ticket}, durable {}, next {}",
            self.durable_ticket,
            self.next_ticket
        );
        self.durable_ticket = self.durable_ticket.max(ticket);
        while self.bytes > self.limit
            && let Some(oldest) = self.cached.pop_front_if(|it| it.ticket <= self.durable_ticket)
        {
            self.bytes -= oldest.size;
        }
        self.assert_no_leaked_bytes();
    }

    pub(super) fn truncate(&mut self, last: Option<LogId>) {
        let first_gone = last.map_or(0, |last| last.index + 1);
        self.sizes.truncate(first_gone);
        while let Some(newest) = self.cached.pop_back_if(|it| it.entry.log_id.index >= first_gone) {
            self.bytes -= newest.size;
        }
        self.assert_no_leaked_bytes();
        self.last = self.last.min(last).max(self.purged);
    }

    pub(super) fn purge(&mut self, upto: LogId) {
        while let Some(oldest) = self.cached.pop_front_if(|it| it.entry.log_id.index <= upto.index)
        {
            self.bytes -= oldest.size;
        }
        self.assert_no_leaked_bytes();
        self.sizes.purge(upto.index);
        self.purged = self.purged.max(Some(upto));
        self.last = self.last.max(self.purged);
    }

    fn assert_no_leaked_bytes(&self) {
        assert!(
            !self.cached.is_empty() || self.bytes == 0,
            "an empty log cache must count 0 bytes, not {}",
            self.bytes
        );
    }

    /// Clamps `[start, end)` to the indexes that the log may contain.
    pub(super) fn clamp(&self, start: u64, end: u64) -> Range<u64> {
        let first = self.purged.map_or(0, |purged| purged.index + 1);
        let after = self.last.map_or(0, |last| last.index + 1);
        let start = start.max(first);
        start..end.min(after).max(start)
    }

    /// The cached entries in `range`, up to about `bytes`.
    pub(super) fn read(&self, range: Range<u64>, bytes: usize) -> Vec<Entry> {
        let Some(first) = self.cached.front().map(|oldest| oldest.entry.log_id.index) else {
            return Vec::new();
        };
        let offset =
            |index: u64| usize::try_from(index.saturating_sub(first)).unwrap_or(usize::MAX);
        let (from, to) = (offset(range.start), offset(range.end).min(self.cached.len()));
        let mut entries = Vec::new();
        let mut size = 0;
        for cached in self.cached.range(from.min(to)..to) {
            let index = cached.entry.log_id.index;
            assert!(range.contains(&index), "a read of {range:?} must not return entry {index}");
            entries.push(cached.entry.clone());
            size += cached.size;
            if size >= bytes {
                break;
            }
        }
        entries
    }
}
