//! Scheduled, verified backups: every master keeps its own in a local directory, and the leader
//! copies its newest one to S3.

mod create;
mod directory;
mod download;
mod name;
mod remote;
mod report;
mod s3;
mod schedule;
mod settings;
mod upload;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_proto::v1;
use quorate_store::{HashKv, SharedStore};
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

pub use self::download::{check_bucket, download};
pub use self::s3::Bucket;
pub use self::settings::BackupSettings;
pub(crate) use self::settings::{config_key, forget_destination, spec_of};

use self::directory::Directory;
use self::name::{BackupName, Stored, cluster_tag};
use self::remote::Remote;
use crate::{AdminError, Result};

/// Restores a snapshot file (first argument) into a scratch store in a new directory (second
/// argument), checks that its encrypted values open, and returns that store's hash. Blocks.
pub type Verifier = Arc<dyn Fn(&Path, &Path) -> Result<HashKv, String> + Send + Sync>;

/// Where, how often and how backups are made.
#[derive(Clone)]
pub struct BackupOptions {
    /// The backup directory; created on first use.
    pub directory: PathBuf,
    pub cluster_id: String,
    /// Time between scheduled backups; zero disables the schedule.
    pub interval: Duration,
    /// Number of backups kept for each reason, locally and in S3.
    pub keep: usize,
    /// Free disk space below which the master goes offline. Backups stay well above it.
    pub disk_reserve: u64,
    /// That of `--backup-url`, which applies while the cluster has no destination.
    pub bucket: Option<Bucket>,
    pub verifier: Verifier,
}

impl BackupOptions {
    /// The newest local backup of this incarnation of the cluster. Needs no store.
    #[must_use]
    pub fn newest(&self, incarnation: Option<u64>) -> Option<PathBuf> {
        let directory = Directory::new(self.directory.clone(), "", self.disk_reserve);
        let cluster = cluster_tag(&self.cluster_id, incarnation);
        let newest = directory.list().ok()?.into_iter().rfind(|it| it.name.cluster == cluster)?;
        Some(directory.path_of(&newest.name))
    }
}

pub struct Backups {
    store: SharedStore,
    options: BackupOptions,
    directory: Directory,
    /// This master's name, as it appears in file names.
    master: String,
    started: Instant,
    local: Mutex<Target>,
    from_flag: Option<Arc<Remote>>,
    /// The cluster's destination.
    configured: watch::Sender<Option<Arc<Remote>>>,
    /// Held while a backup is written and verified.
    creating: Arc<tokio::sync::Mutex<()>>,
    /// Signals a new local backup to the upload task.
    created: Notify,
}

/// The results so far for the local directory or for S3.
#[derive(Clone, Debug, Default)]
struct Target {
    newest: Option<BackupName>,
    /// Why the last attempt failed; `None` after a success.
    error: Option<String>,
    failures: u64,
}

impl Target {
    fn succeed(&mut self, name: &BackupName) {
        self.newest = Some(name.clone());
        self.error = None;
    }

    fn fail(&mut self, error: &str) {
        self.error = Some(error.to_owned());
        self.failures += 1;
    }

    /// Unix seconds of the newest backup; 0 without one.
    fn last_success(&self) -> i64 {
        self.newest.as_ref().map_or(0, |name| name.time.as_second())
    }
}

impl Backups {
    /// Finds the existing backups and removes what an interrupted one left behind. An unusable
    /// directory does not stop the master: its backups fail, which its status reports.
    #[must_use]
    pub fn new(store: SharedStore, options: BackupOptions) -> Arc<Self> {
        let master = name::field(&store.status().name);
        let directory = Directory::new(options.directory.clone(), &master, options.disk_reserve);
        directory.clear_scratch();
        let remote = |bucket: Bucket| Arc::new(Remote::new(bucket.url(), Ok(bucket), 0));
        let from_flag = options.bucket.clone().map(remote);
        let backups = Self {
            store,
            options,
            directory,
            master,
            started: Instant::now(),
            local: Mutex::default(),
            from_flag,
            configured: watch::Sender::new(None),
            creating: Arc::default(),
            created: Notify::new(),
        };
        let newest = backups.local_backups().unwrap_or_default().pop();
        backups.local.lock().newest = newest.map(|stored| stored.name);
        Arc::new(backups)
    }

    /// Makes a verified local backup, even if the schedule is off, and returns its path. `reason`
    /// becomes part of the file name, and each reason has its own retention count.
    ///
    /// # Errors
    /// When there is no quorum or too little disk space, or the file fails verification.
    pub async fn create(&self, reason: &str) -> Result<PathBuf> {
        Ok(self.directory.path_of(&self.back_up(reason).await?.name))
    }

    /// Makes a backup on an operator's request. The leader also uploads it.
    ///
    /// # Errors
    /// As [`Backups::create`]. A failed upload is reported in the response.
    pub async fn create_and_upload(&self) -> Result<v1::CreateBackupResponse> {
        let stored = self.back_up("manual").await?;
        let backup = Some(self.describe_local(&stored));
        let (uploaded_url, s3_error) = match self.upload_newest().await {
            Ok(url) => (url.unwrap_or_default(), String::new()),
            Err(error) => (String::new(), error),
        };
        Ok(v1::CreateBackupResponse { backup, uploaded_url, s3_error })
    }

    /// Lists this master's backups, and with `include_uploaded` the cluster's backups in S3.
    ///
    /// # Errors
    /// When the directory cannot be read. A failure of S3 is reported in the response.
    pub async fn list(&self, include_uploaded: bool) -> Result<v1::ListBackupsResponse> {
        let local = self.local_backups().map_err(AdminError::Failed)?;
        let local = local.iter().map(|stored| self.describe_local(stored)).collect();
        let flag_url = self.from_flag.as_ref().map(|remote| remote.url.clone());
        let mut response = v1::ListBackupsResponse { local, flag_url, ..Default::default() };
        let Some(remote) = self.remote() else { return Ok(response) };
        response.url.clone_from(&remote.url);
        if include_uploaded {
            let bucket = match &remote.bucket {
                Ok(bucket) => bucket,
                Err(error) => {
                    return Ok(v1::ListBackupsResponse { s3_error: error.clone(), ..response });
                }
            };
            match self.uploaded_backups(bucket).await {
                Ok(all) => {
                    let describe = |stored: &Stored| stored.describe(bucket.url_of(&stored.name));
                    response.uploaded = all.iter().map(describe).collect();
                }
                Err(error) => response.s3_error = error,
            }
        }
        Ok(response)
    }

    /// The variables that go with `--backup-url`, as `NAME=VALUE`, for a joining master.
    #[must_use]
    pub fn s3_variables(&self) -> Vec<String> {
        self.options.bucket.as_ref().map(|bucket| bucket.variables().to_vec()).unwrap_or_default()
    }

    fn cluster_tag(&self) -> String {
        cluster_tag(&self.options.cluster_id, self.store.incarnation())
    }

    /// The backups that this master made of this cluster, the oldest first.
    fn local_backups(&self) -> Result<Vec<Stored>, String> {
        let (mut all, cluster) = (self.directory.list()?, self.cluster_tag());
        all.retain(|stored| stored.name.cluster == cluster && stored.name.master == self.master);
        Ok(all)
    }

    fn describe_local(&self, stored: &Stored) -> v1::Backup {
        stored.describe(self.directory.path_of(&stored.name).display().to_string())
    }
}

#[cfg(test)]
mod backup_test;
#[cfg(test)]
pub(crate) mod testing;
