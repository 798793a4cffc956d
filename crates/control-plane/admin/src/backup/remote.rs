//! The destination to which a master uploads, with the results of its uploads there.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use parking_lot::Mutex;
use quorate_store::Revision;

use super::name::BackupName;
use super::{Backups, Bucket, Target};

/// Each destination has its own, so that a late upload to an earlier one is not taken for its result.
pub(super) struct Remote {
    pub url: String,
    /// The client, or why there is none.
    pub bucket: Result<Bucket, String>,
    /// Backups before this revision are not uploaded: they lack the destination, and may predate
    /// encryption.
    pub since: Revision,
    pub results: Mutex<Target>,
    /// At the last upload, another cluster had uploaded since the one before.
    pub is_shared: AtomicBool,
    /// Held during an upload; contains the last backup that was read back from S3 intact.
    pub uploading: tokio::sync::Mutex<Option<BackupName>>,
}

impl Remote {
    pub fn new(url: String, bucket: Result<Bucket, String>, since: Revision) -> Self {
        let results = Target { error: bucket.as_ref().err().cloned(), ..Target::default() };
        let (is_shared, uploading) = (AtomicBool::default(), tokio::sync::Mutex::default());
        Self { url, bucket, since, results: Mutex::new(results), is_shared, uploading }
    }

    fn equals(&self, other: &Self) -> bool {
        let variables = [self, other].map(|remote| remote.bucket.as_ref().map(Bucket::variables));
        self.url == other.url && self.since == other.since && variables[0] == variables[1]
    }
}

impl Backups {
    /// The destination in effect: the cluster's, or else that of `--backup-url`.
    pub(super) fn remote(&self) -> Option<Arc<Remote>> {
        self.configured.borrow().clone().or_else(|| self.from_flag.clone())
    }

    /// Sets the cluster's destination. An unchanged one keeps its results.
    pub(super) fn configure(&self, new: Option<Remote>) {
        self.configured.send_if_modified(|old| {
            let is_changed = match (&*old, &new) {
                (Some(old), Some(new)) => !old.equals(new),
                (old, new) => old.is_some() || new.is_some(),
            };
            if is_changed {
                let url = new.as_ref().map(|remote| remote.url.as_str());
                tracing::info!(url, "the destination of backups changed");
                *old = new.map(Arc::new);
            }
            is_changed
        });
    }
}
