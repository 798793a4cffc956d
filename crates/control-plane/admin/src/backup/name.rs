//! Backup file names, which are the only record of a backup, and the retention policy.
//!
//! A name is `TIME_CLUSTER_MASTER_rREVISION_REASON.snapshot`, so a directory listing sorts by time.

use std::collections::HashMap;
use std::fmt;

use jiff::Timestamp;
use quorate_proto::v1;
use quorate_store::Revision;
use ring::digest::{SHA256, digest};

pub(super) const EXTENSION: &str = ".snapshot";
/// Keeps a name within the 255 bytes that file systems allow.
const MAX_FIELD_CHARS: usize = 63;

/// A backup's name. Names order by revision first, which a wrong clock cannot disturb.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct BackupName {
    pub revision: Revision,
    /// In whole milliseconds.
    pub time: Timestamp,
    /// See [`cluster_tag`].
    pub cluster: String,
    pub master: String,
    pub reason: String,
}

impl BackupName {
    /// `None` for any name that a master would not have written.
    pub fn parse(text: &str) -> Option<Self> {
        let fields: Vec<&str> = text.strip_suffix(EXTENSION)?.split('_').collect();
        let [time, cluster, master, revision, reason] = fields[..] else { return None };
        let name = Self {
            revision: revision.strip_prefix('r')?.parse().ok()?,
            time: time.parse().ok()?,
            cluster: field(cluster),
            master: field(master),
            reason: field(reason),
        };
        let canonical = name.to_string();
        (canonical == text).then_some(name)
    }
}

impl fmt::Display for BackupName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { revision, time, cluster, master, reason } = self;
        let (seconds, millis) = (time.strftime("%Y%m%dT%H%M%S"), time.subsec_millisecond());
        write!(f, "{seconds}.{millis:03}Z_{cluster}_{master}_r{revision}_{reason}{EXTENSION}")
    }
}

/// A backup in the directory or in S3.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Stored {
    pub name: BackupName,
    pub bytes: u64,
}

impl Stored {
    pub fn describe(&self, location: String) -> v1::Backup {
        v1::Backup {
            location,
            created: self.name.time.as_second(),
            revision: self.name.revision,
            bytes: self.bytes,
            reason: self.name.reason.clone(),
            master: self.name.master.clone(),
        }
    }
}

/// The current time, in whole milliseconds.
pub(super) fn now() -> Timestamp {
    let millis = i64::try_from(quorate_clock::since_epoch().as_millis()).ok();
    millis.and_then(|millis| Timestamp::from_millisecond(millis).ok()).unwrap_or_default()
}

/// Makes text safe as one field of a name.
pub(super) fn field(text: &str) -> String {
    let safe = |c: char| if c.is_ascii_alphanumeric() || c == '.' { c } else { '-' };
    text.chars().take(MAX_FIELD_CHARS).map(safe).collect()
}

/// Identifies a cluster in names. It covers the incarnation, so that an empty cluster that was
/// founded again under the same ID never expires the backups of the one that was lost.
pub(super) fn cluster_tag(cluster_id: &str, incarnation: Option<u64>) -> String {
    let hash = digest(&SHA256, format!("{cluster_id}/{}", incarnation.unwrap_or(0)).as_bytes());
    let prefix =
        hash.as_ref().iter().take(6).fold(0_u64, |sum, byte| (sum << 8) | u64::from(*byte));
    format!("{prefix:012x}")
}

/// The backups to delete from `sorted` (oldest first): all but the newest `keep` of each reason,
/// and never `good`, the one that was verified last.
pub(super) fn expired(sorted: &[Stored], keep: usize, good: &BackupName) -> Vec<BackupName> {
    let mut seen = HashMap::<&str, usize>::new();
    let mut expired = Vec::new();
    for Stored { name, .. } in sorted.iter().rev() {
        let count = seen.entry(&name.reason).or_default();
        *count += 1;
        if *count > keep.max(1) && name != good {
            expired.push(name.clone());
        }
    }
    expired
}

#[cfg(test)]
#[path = "name_test.rs"]
mod tests;
