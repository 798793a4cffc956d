//! Uploads: the leader keeps S3 up to date with its newest local backup, and applies retention there.

use std::sync::atomic::Ordering;
use std::time::Duration;

use super::name::{self, BackupName, Stored};
use super::remote::Remote;
use super::{Backups, Bucket};

/// Limit of one upload with its verification.
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(2 * 3_600);

impl Backups {
    pub(super) fn is_leader(&self) -> bool {
        self.store.leadership().borrow().ready.is_some()
    }

    /// This cluster's backups in S3, the oldest first.
    pub(super) async fn uploaded_backups(&self, bucket: &Bucket) -> Result<Vec<Stored>, String> {
        let mut all = bucket.list().await?;
        let cluster = self.cluster_tag();
        all.retain(|stored| stored.name.cluster == cluster);
        Ok(all)
    }

    /// Uploads the newest local backup unless S3 has a newer one, and returns the URL of the newest
    /// there. `None`: there is no destination or no backup for it, or this master is a follower,
    /// which only lists the bucket.
    pub(super) async fn upload_newest(&self) -> Result<Option<String>, String> {
        let Some(remote) = self.remote() else { return Ok(None) };
        let bucket = remote.bucket.as_ref().map_err(String::clone)?;
        let mut verified = remote.uploading.lock().await;
        let newest = self.local.lock().newest.clone();
        let Some(name) = newest else { return Ok(None) };
        if !self.is_leader() {
            // So that a wrong key is found before this master leads.
            let listed = bucket.list().await;
            remote.results.lock().error = listed.as_ref().err().cloned();
            return listed.map(|_| None);
        }
        let upload = Box::pin(self.upload(&remote, bucket, name, &mut verified));
        let late = |_| Err(format!("timed out after {UPLOAD_TIMEOUT:?}; check the network"));
        match tokio::time::timeout(UPLOAD_TIMEOUT, upload).await.unwrap_or_else(late) {
            Ok(None) => {
                remote.results.lock().error = None;
                Ok(None)
            }
            Ok(Some(newest)) => {
                remote.results.lock().succeed(&newest);
                Ok(Some(bucket.url_of(&newest)))
            }
            Err(error) => {
                tracing::warn!(%error, "failed to upload a backup");
                remote.results.lock().fail(&error);
                Err(error)
            }
        }
    }

    async fn upload(
        &self,
        remote: &Remote,
        bucket: &Bucket,
        name: BackupName,
        verified: &mut Option<BackupName>,
    ) -> Result<Option<BackupName>, String> {
        let cluster = self.cluster_tag();
        let (mut uploaded, others): (Vec<_>, Vec<_>) =
            bucket.list().await?.into_iter().partition(|stored| stored.name.cluster == cluster);
        // The backups of a lost cluster are older than all of its successor's.
        let is_shared = uploaded.iter().rfind(|own| own.name < name).is_some_and(|previous| {
            others.iter().any(|other| other.name.time > previous.name.time)
        });
        remote.is_shared.store(is_shared, Ordering::Relaxed);
        let newest = uploaded.last().map(|stored| stored.name.clone());
        if let Some(newer) = newest.as_ref().filter(|newest| **newest > name) {
            return Ok(Some(newer.clone()));
        }
        if name.revision < remote.since {
            return Ok(newest);
        }
        let is_present = newest.as_ref() == Some(&name);
        // An object that is present may be from an attempt that ended before its verification.
        if !is_present || verified.as_ref() != Some(&name) {
            let path = self.directory.path_of(&name);
            // A file that was damaged since must not replace an intact object.
            check_file(path.clone()).await.map_err(|error| {
                format!("cannot upload {name}: {error}; run `quorate backup now`")
            })?;
            let bytes = bucket.store(&path, &name, is_present).await?;
            tracing::info!(url = bucket.url_of(&name), bytes, "backup uploaded and verified");
            if !is_present {
                uploaded.push(Stored { name: name.clone(), bytes });
            }
            *verified = Some(name.clone());
        }
        // The backup counts even if the credentials may not delete.
        remote.results.lock().succeed(&name);
        for expired in name::expired(&uploaded, self.options.keep, &name) {
            bucket.delete(&expired.to_string()).await?;
        }
        Ok(Some(name))
    }
}

/// Verifies the checksum of a snapshot file.
pub(super) async fn check_file(path: std::path::PathBuf) -> std::io::Result<()> {
    let check = move || {
        let file = std::io::BufReader::new(std::fs::File::open(path)?);
        quorate_store::read_snapshot_file(file, |_, _, _| Ok(()))
    };
    quorate_host::spawn_blocking(check).await?
}
