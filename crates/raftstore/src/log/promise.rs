//! How far a member may have told others that its log goes.

use quorate_proto::peer as pb;

use crate::raft::codec::{log_id_from, log_id_to};
use crate::raft::types::{LogId, log_id};

/// Bounds on the last entry that a member has acknowledged. Log IDs order by term, then by index.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Promise {
    /// The log was synced up to here, so only damage can make it shorter.
    pub certain: Option<LogId>,
    /// The end of the last write, which a power loss may have torn before it was acknowledged.
    pub possible: Option<LogId>,
}

/// Beyond the end of every log.
pub(crate) fn unbounded() -> Option<LogId> {
    Some(log_id(u64::MAX, u64::MAX))
}

impl Promise {
    pub(crate) fn exactly(last: Option<LogId>) -> Self {
        Self { certain: last, possible: last }
    }

    /// Whether the record of the promise is lost, and with it the record of the vote.
    pub(crate) fn is_unknown(self) -> bool {
        self.possible == unbounded()
    }

    pub(crate) fn merge(self, other: Self) -> Self {
        Self {
            certain: self.certain.max(other.certain),
            possible: self.possible.max(other.possible),
        }
    }

    pub(crate) fn up_to(self, last: Option<LogId>) -> Self {
        Self { certain: self.certain.min(last), possible: self.possible.min(last) }
    }

    /// This promise, unless a log that ends at `last` keeps it.
    pub(crate) fn beyond(self, last: Option<LogId>) -> Option<Self> {
        (self.possible > last).then_some(self)
    }
}

impl From<pb::Promise> for Promise {
    fn from(pb::Promise { certain, possible }: pb::Promise) -> Self {
        Self { certain: certain.map(log_id_from), possible: possible.map(log_id_from) }
    }
}

impl From<Promise> for pb::Promise {
    fn from(Promise { certain, possible }: Promise) -> Self {
        Self { certain: certain.map(log_id_to), possible: possible.map(log_id_to) }
    }
}
