//! Signs of damage that a running member can meet.

use std::cmp::Ordering;

use serde::{Deserialize, Serialize};

use crate::raft::types::LogId;

/// Why a member stops to be examined and repaired.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub(crate) enum Sign {
    /// A read failed. The files decide at the next start whether they are damaged.
    #[error("{0}")]
    Unreadable(String),
    #[error("its data differs from the other masters'")]
    Diverged,
    /// The cluster has lost committed entries, and this member may have their only copy.
    #[error("the leader of term {term} lacks entry {index}, which this master has applied")]
    Contradicted { term: u64, index: u64 },
}

impl Sign {
    /// The sign in a storage error, if any. RocksDB reports its errors only as text.
    pub(crate) fn in_error(error: &str) -> Option<Self> {
        const MARKS: [&str; 5] = [
            "Corruption:",
            "IO error: No such file",
            "IO error: While pread",
            "IO error: While reading",
            "storage: corrupt ",
        ];
        MARKS.iter().any(|mark| error.contains(mark)).then(|| Self::Unreadable(error.to_owned()))
    }
}

/// Whether no log can contain both entries.
pub(crate) fn contradicts(one: LogId, other: LogId) -> bool {
    let terms = one.leader_id.term.cmp(&other.leader_id.term);
    terms != Ordering::Equal && terms != one.index.cmp(&other.index)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::types::log_id;

    #[test]
    fn terms_must_not_fall_along_a_log() {
        let conflicts = |term, index| contradicts(log_id(5, 10), log_id(term, index));
        assert!(conflicts(6, 10) && conflicts(4, 10) && conflicts(6, 9) && conflicts(4, 11));
        assert!(!(conflicts(5, 10) || conflicts(5, 9) || conflicts(4, 9) || conflicts(6, 11)));
    }

    #[test]
    fn full_disk_is_not_damage() {
        let full = "IO error: No space left on device: While appending to file";
        assert_eq!(Sign::in_error(full), None);
        assert!(Sign::in_error("storage: Corruption: block checksum mismatch").is_some());
    }
}
