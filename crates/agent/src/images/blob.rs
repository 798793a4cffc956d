//! Reading and writing one blob. Both verify its digest, and both block on disk I/O.

use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::BoxStream;
use quorate_objects::pushed_image::{Blob, Digest};
use quorate_resources::reservation::{NoSpace, Reservations};
use quorate_runtime::footprint::Footprint;
use tempfile::NamedTempFile;
use tracing::warn;

use super::verify::Verifier;

/// The payload of one message to a master.
const CHUNK_BYTES: u64 = 64 * 1024;

#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    #[error("{0}")]
    Invalid(String),
    #[error("{0} is not stored")]
    Missing(Digest),
    #[error("the data does not match {digest}: {problem}")]
    Mismatch { digest: Digest, problem: io::Error },
    #[error(
        "the namespace's images have used up their disk space on the node; remove some with `quorate image rm`"
    )]
    ScopeFull,
    #[error(transparent)]
    NoSpace(#[from] NoSpace),
    #[error("failed to access the image store: {0}")]
    Io(#[from] io::Error),
}

/// Runs a store operation on the blocking thread pool.
pub async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, StoreError> + Send + 'static,
) -> Result<T, StoreError> {
    let joined = quorate_host::spawn_blocking(work).await;
    joined.map_err(|error| io::Error::other(error.to_string()))?
}

/// A blob that is being received. Dropping it discards the data.
pub struct BlobWriter {
    file: NamedTempFile,
    directory: PathBuf,
    blob: Blob,
    verifier: Verifier,
    /// What is left of the scope's limit.
    free_bytes: u64,
    disk: Arc<Reservations>,
}

impl BlobWriter {
    pub(super) fn new(
        file: NamedTempFile,
        directory: PathBuf,
        blob: Blob,
        free_bytes: u64,
        disk: Arc<Reservations>,
    ) -> Self {
        Self { file, directory, verifier: Verifier::new(&blob), blob, free_bytes, disk }
    }

    pub fn write(&mut self, data: &[u8]) -> Result<(), StoreError> {
        let length = data.len() as u64;
        self.free_bytes = self.free_bytes.checked_sub(length).ok_or(StoreError::ScopeFull)?;
        let amount = Footprint { bytes: length, inodes: 1 };
        let _reserved = self.disk.reserve_blocking(self.file.path(), amount)?;
        self.verifier.update(data).map_err(|problem| mismatch(&self.blob, problem))?;
        Ok(self.file.write_all(data)?)
    }

    /// Makes the blob visible and durable, if it matches its digest.
    pub fn commit(self) -> Result<(), StoreError> {
        self.verifier.finish().map_err(|problem| mismatch(&self.blob, problem))?;
        self.file.as_file().sync_all()?;
        fs::create_dir_all(&self.directory)?;
        self.file.persist(self.directory.join(self.blob.to_string())).map_err(io::Error::from)?;
        // The scope's directory and the store's may be new as well.
        for directory in self.directory.ancestors().take(3).filter(|it| it.is_dir()) {
            File::open(directory)?.sync_all()?;
        }
        Ok(())
    }
}

fn mismatch(blob: &Blob, problem: io::Error) -> StoreError {
    StoreError::Mismatch { digest: blob.digest().clone(), problem }
}

/// An open blob. If it turns out to be corrupt it is deleted, so that the leader replaces it.
pub struct BlobReader {
    file: File,
    path: PathBuf,
    pub(super) blob: Blob,
    pub(super) bytes: u64,
    /// `None` after the end.
    verifier: Option<Verifier>,
    /// Known after the end.
    unpacked: Option<Footprint>,
}

impl BlobReader {
    pub(super) fn open(path: PathBuf, blob: Blob) -> Result<Self, StoreError> {
        let file = File::open(&path).map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => StoreError::Missing(blob.digest().clone()),
            _ => error.into(),
        })?;
        let bytes = file.metadata()?.len();
        Ok(Self { file, path, verifier: Some(Verifier::new(&blob)), blob, bytes, unpacked: None })
    }

    /// The next chunk; `None` at the end of a blob that matches its digest.
    pub(super) fn read(&mut self) -> Result<Option<Bytes>, StoreError> {
        let mut chunk = Vec::new();
        (&self.file).take(CHUNK_BYTES).read_to_end(&mut chunk)?;
        let checked = if chunk.is_empty() {
            self.verifier.take().map(|it| it.finish().map(|found| self.unpacked = found))
        } else {
            self.verifier.as_mut().map(|verifier| verifier.update(&chunk))
        };
        if let Some(Err(problem)) = checked {
            warn!(file = %self.path.display(), %problem, "deleting a corrupt image blob");
            fs::remove_file(&self.path)?;
            return Err(mismatch(&self.blob, problem));
        }
        Ok((!chunk.is_empty()).then(|| chunk.into()))
    }

    /// Reads a layer, and returns what it takes when it is unpacked.
    pub(super) fn measure(mut self) -> Result<Footprint, StoreError> {
        while self.read()?.is_some() {}
        let digest = self.blob.digest();
        self.unpacked.ok_or_else(|| {
            StoreError::Invalid(format!("layer {digest} is no tar archive; build the image again"))
        })
    }

    /// Streams the blob. A corrupt one ends with an error.
    pub fn into_chunks(self) -> BoxStream<'static, Result<Bytes, StoreError>> {
        let next =
            |mut reader: Self| blocking(move || Ok(reader.read()?.map(|chunk| (chunk, reader))));
        futures::stream::try_unfold(self, next).boxed()
    }
}
