//! Signs of damage that a running member can meet.

use serde::{Deserialize, Serialize};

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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_disk_is_not_damage() {
        let full = "IO error: No space left on device: While appending to file";
        assert_eq!(Sign::in_error(full), None);
        assert!(Sign::in_error("storage: Corruption: block checksum mismatch").is_some());
    }
}
