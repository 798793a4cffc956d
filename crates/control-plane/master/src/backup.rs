//! Backup flags of `quorate master`, and the verifier that restores each backup into a scratch store.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use quorate_admin::backup::{BackupOptions, Bucket, Verifier};
use quorate_encryption::{Keys, is_protected};
use quorate_raftstore::Options;

use crate::error::MasterError;

const DEFAULT_INTERVAL: Duration = Duration::from_secs(6 * 3_600);
const MAX_INTERVAL: Duration = Duration::from_secs(365 * 86_400);
const DEFAULT_KEEP: u16 = 8;

#[derive(Args, Debug)]
pub struct BackupArgs {
    /// Directory for this master's backups [default: DATA_DIR-backups, next to --data-dir]
    #[arg(long, value_name = "DIR")]
    backup_dir: Option<PathBuf>,
    /// Time between scheduled backups; 0 disables them
    #[arg(long, value_name = "DURATION", default_value = "6h", value_parser = parse_interval)]
    backup_interval: Duration,
    /// Number of backups to keep, locally and in S3; scheduled, manual and pre-restore backups are
    /// counted separately
    #[arg(long, value_name = "COUNT", default_value_t = DEFAULT_KEEP,
          value_parser = clap::value_parser!(u16).range(1..=1_000))]
    backup_keep: u16,
    /// Upload backups to s3://BUCKET/PREFIX while this master leads, unless `backup enable` has set a
    /// destination; needs AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY in the environment
    #[arg(long, value_name = "URL")]
    backup_url: Option<String>,
}

impl BackupArgs {
    /// The backup options of a master with these store options and encryption keys.
    ///
    /// # Errors
    /// When `--backup-url` is malformed or lacks credentials, or there is no default directory.
    pub fn options(&self, store: &Options, keys: Keys) -> Result<BackupOptions, MasterError> {
        let bucket = self.backup_url.as_deref().map(Bucket::from_environment).transpose();
        let directory = match &self.backup_dir {
            Some(directory) => std::path::absolute(directory).map_err(MasterError::BackupDir)?,
            None => default_directory(&store.data_dir)?,
        };
        Ok(BackupOptions {
            directory,
            cluster_id: store.cluster_id.clone(),
            interval: self.backup_interval,
            keep: self.backup_keep.into(),
            disk_reserve: store.disk_reserve,
            bucket: bucket.map_err(MasterError::BackupUrl)?,
            verifier: verifier(keys),
        })
    }

    /// The flags that should be equal on all masters. Defaults are left out.
    pub fn common_options(&self) -> Vec<String> {
        let mut options = Vec::new();
        if self.backup_interval != DEFAULT_INTERVAL {
            options.push(format!("--backup-interval={}s", self.backup_interval.as_secs()));
        }
        if self.backup_keep != DEFAULT_KEEP {
            options.push(format!("--backup-keep={}", self.backup_keep));
        }
        options.extend(self.backup_url.iter().map(|url| format!("--backup-url={url}")));
        options
    }
}

fn parse_interval(text: &str) -> Result<Duration, String> {
    let interval = quorate_objects::duration::parse(text)?;
    if interval.subsec_nanos() != 0 || interval > MAX_INTERVAL {
        return Err("must be a whole number of seconds, at most 365d".to_owned());
    }
    Ok(interval)
}

/// A sibling of the data directory, so that wiping a master's data leaves its backups.
fn default_directory(data_dir: &Path) -> Result<PathBuf, MasterError> {
    let data_dir = std::path::absolute(data_dir).map_err(MasterError::DataDir)?;
    let name = data_dir.file_name().ok_or(MasterError::UnnamedDataDir)?;
    let mut name = name.to_owned();
    name.push("-backups");
    Ok(data_dir.with_file_name(name))
}

fn verifier(keys: Keys) -> Verifier {
    Arc::new(move |file: &Path, scratch: &Path| {
        let opens = |key: &[u8], value: &[u8]| {
            keys.open(key, value).map(drop).map_err(|error| error.to_string())
        };
        quorate_raftstore::trial_restore(file, scratch, is_protected, opens)
            .map_err(|error| error.to_string())
    })
}

/// The options for the backup before a migration. Its verifier needs no keys, so that one Secret that
/// does not decrypt cannot keep the cluster down.
pub(crate) fn before_migration(options: &BackupOptions) -> BackupOptions {
    let verifier: Verifier = Arc::new(|file: &Path, scratch: &Path| {
        quorate_raftstore::trial_restore(file, scratch, |_| false, |_, _| Ok(()))
            .map_err(|error| error.to_string())
    });
    BackupOptions { verifier, ..options.clone() }
}

#[cfg(test)]
#[path = "backup_test.rs"]
mod tests;
