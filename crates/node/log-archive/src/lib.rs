// Included for rustdoc only, so that editing it triggers no rebuild.
#![cfg_attr(doc, doc = include_str!("../OVERVIEW.md"))]
#![cfg_attr(not(doc), doc = "See OVERVIEW.md.")]

mod entry;
mod index;
mod retention;
mod tail;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use bytes::Bytes;
use futures::TryFutureExt as _;
use k8s_openapi::api::core::v1::Pod;
use parking_lot::Mutex;
use prost::Message as _;
use quorate_objects::{Selector, SelectorError, time};
use quorate_proto::v1;
use quorate_resources::reservation::{NoSpace, Reservations};
use quorate_runtime::footprint::Footprint;
use quorate_runtime::{ContainerInfo, Role, Runtime};
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tracing::warn;

use self::entry::Entry;
use self::index::Index;
use self::retention::{MAX_BYTES, MAX_BYTES_UNDER_PRESSURE};
use self::tail::Pieces;

/// The archive's place in the agent's data directory.
const DIRECTORY: &str = "log-archive";
const READ_TIMEOUT: Duration = Duration::from_secs(4);
const WRITE_TIMEOUT: Duration = Duration::from_secs(1);
const EXPIRY_INTERVAL: Duration = Duration::from_secs(600);
/// Bounds the memory of a drain, and the threads that a hung disk can hold.
const MAX_CONCURRENT_COPIES: usize = 16;
/// Bounds the threads that queries hold on a hung disk.
const MAX_CONCURRENT_QUERIES: usize = 4;

/// Why a log was not archived or read.
#[derive(Debug, thiserror::Error)]
pub enum ArchiveError {
    #[error("failed to access the log archive: {0}")]
    Io(#[from] io::Error),
    #[error(transparent)]
    NoSpace(#[from] NoSpace),
    #[error(transparent)]
    Selector(#[from] SelectorError),
    #[error("the node did not archive the log in time")]
    Timeout,
}

/// The logs of a node's removed containers.
pub struct LogArchive {
    directory: PathBuf,
    disk: Arc<Reservations>,
    index: Mutex<Index>,
    copies: Arc<Semaphore>,
    queries: Arc<Semaphore>,
}

impl LogArchive {
    /// Loads the archive in an agent's data directory. Blocks.
    #[must_use]
    pub fn open(data_dir: &Path, disk: Arc<Reservations>) -> Arc<Self> {
        let directory = data_dir.join(DIRECTORY);
        let mut index = Index::default();
        for file in fs::read_dir(&directory).into_iter().flatten().flatten() {
            let path = file.path();
            match Entry::load(&path) {
                Ok(entry) => index.insert(&entry),
                Err(error) => {
                    warn!(path = %path.display(), %error, "failed to load archived log; deleting it");
                    delete(&path);
                }
            }
        }
        let copies = Arc::new(Semaphore::new(MAX_CONCURRENT_COPIES));
        let queries = Arc::new(Semaphore::new(MAX_CONCURRENT_QUERIES));
        Arc::new(Self { directory, disk, index: Mutex::new(index), copies, queries })
    }

    /// Archives the log of a container that is about to be removed. Idempotent.
    pub async fn keep(self: &Arc<Self>, runtime: &dyn Runtime, pod: &Pod, record: &ContainerInfo) {
        if record.role != Role::Sandbox && record.started_at.is_some() {
            let query = tail::query();
            let pieces: Pieces<'_> =
                Box::pin(runtime.logs(&record.id, &query).try_flatten_stream());
            self.add(Entry::new(pod, record, now()), pieces).await;
        }
    }

    async fn add(self: &Arc<Self>, mut entry: Entry, pieces: Pieces<'_>) {
        if self.index.lock().has_content(&entry.log.id) {
            return;
        }
        if let Err(error) = self.copy(entry.clone(), pieces).await {
            warn!(namespace = entry.namespace, pod = entry.log.pod, %error, "failed to archive log");
            entry.log.error = error.to_string();
            self.index.lock().insert_unsaved(&entry);
        }
    }

    async fn copy(
        self: &Arc<Self>,
        mut entry: Entry,
        pieces: Pieces<'_>,
    ) -> Result<(), ArchiveError> {
        let deadline = Instant::now() + READ_TIMEOUT;
        let Ok(Ok(permit)) = timeout_at(deadline, Arc::clone(&self.copies).acquire_owned()).await
        else {
            return Err(ArchiveError::Timeout);
        };
        let content = tail::read(pieces, deadline, &mut entry.log).await;
        let this = Arc::clone(self);
        // A write that outlasts the timeout continues, and replaces the entry of the failure.
        let write = quorate_host::spawn_blocking(move || {
            let _permit = permit;
            this.write(entry, &content)
        });
        let joined = timeout(WRITE_TIMEOUT, write).await.map_err(|_| ArchiveError::Timeout)?;
        joined.map_err(io::Error::from)?
    }

    fn write(&self, entry: Entry, content: &[u8]) -> Result<(), ArchiveError> {
        quorate_node_fs::make_private(&self.directory)?;
        let size = Footprint::of_file(entry.file_size());
        let _reservation = self.disk.reserve_blocking(&self.directory, size)?;
        let path = self.directory.join(&entry.log.id);
        entry.save(&path, content).inspect_err(|_| delete(&path))?;
        self.index.lock().insert(&entry);
        self.prune(MAX_BYTES);
        Ok(())
    }

    fn prune(&self, limit: u64) {
        let excess = retention::take_excess(&mut self.index.lock(), limit, now());
        for id in excess {
            delete(&self.directory.join(id));
        }
    }

    /// Frees most of the archive's space, so that no pod is evicted for it. Blocks.
    pub fn shrink(&self) {
        self.prune(MAX_BYTES_UNDER_PRESSURE);
    }

    /// Deletes logs as they expire. Never returns.
    pub async fn expire(self: Arc<Self>) {
        loop {
            let this = Arc::clone(&self);
            let _ = quorate_host::spawn_blocking(move || this.prune(MAX_BYTES)).await;
            sleep(EXPIRY_INTERVAL).await;
        }
    }

    /// Answers a master with an encoded [`v1::ArchivedLogsResponse`].
    ///
    /// # Errors
    /// If the label selector is invalid, or the archive cannot be read.
    pub async fn answer(
        self: &Arc<Self>,
        request: &v1::LogArchiveQuery,
    ) -> Result<Bytes, ArchiveError> {
        let wanted = request.request.clone().unwrap_or_default();
        let (this, namespace_created) = (Arc::clone(self), request.namespace_created);
        let permit = Arc::clone(&self.queries).acquire_owned().await;
        let read = quorate_host::spawn_blocking(move || {
            let _permit = permit;
            this.find(&wanted, namespace_created)
        });
        let logs = read.await.map_err(io::Error::from)??;
        Ok(v1::ArchivedLogsResponse { logs, ..Default::default() }.encode_to_vec().into())
    }

    /// Blocks.
    fn find(
        &self,
        wanted: &v1::ArchivedLogsRequest,
        namespace_created: i64,
    ) -> Result<Vec<v1::ArchivedLog>, ArchiveError> {
        let labels = Selector::parse(&wanted.label_selector)?;
        let candidates = self.index.lock().candidates(wanted);
        let mut logs = Vec::new();
        for one in candidates {
            match one.load(&self.directory) {
                Ok(entry) if entry.matches(wanted, &labels, namespace_created) => {
                    logs.push(entry.log)
                }
                Ok(_) => {}
                // Retention has just deleted it.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                // A corrupt file does not fail a listing.
                Err(error) if wanted.id.is_empty() && error.raw_os_error().is_none() => {
                    warn!(id = one.id.text(), %error, "failed to load archived log");
                }
                Err(error) => return Err(error.into()),
            }
        }
        if let Some(log) = logs.first_mut().filter(|log| log.id == wanted.id && log.size > 0) {
            log.content = entry::content(&self.directory.join(&log.id))?;
        }
        Ok(logs)
    }
}

/// Deletes the archive of a stopped agent.
///
/// # Errors
/// If a file cannot be deleted.
pub fn remove_all(data_dir: &Path) -> io::Result<()> {
    match fs::remove_dir_all(data_dir.join(DIRECTORY)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

fn delete(path: &Path) {
    if let Err(error) = fs::remove_file(path)
        && error.kind() != io::ErrorKind::NotFound
    {
        warn!(path = %path.display(), %error, "failed to delete archived log");
    }
}

fn now() -> i64 {
    time::timestamp().as_second()
}

#[cfg(test)]
#[path = "lib_test.rs"]
mod tests;
