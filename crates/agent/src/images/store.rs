//! Blob store: the configurations and layers of pushed images, in `images/SCOPE/BLOB` below the
//! data directory. All methods block on disk I/O.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorate_objects::pushed_image::{Blob, Config, Digest};
use quorate_proto::v1;
use quorate_resources::reservation::Reservations;
use quorate_runtime::HostInfo;
use quorate_runtime::footprint::Footprint;
use tempfile::NamedTempFile;
use tracing::{info, warn};

use super::blob::{BlobReader, BlobWriter, StoreError};

const DIRECTORY: &str = "images";
/// Holds the blobs that are being received. No scope has this name.
const INCOMING: &str = ".incoming";
/// Limit on one namespace's blobs on a node.
const MAX_SCOPE_BYTES: u64 = 100 << 30;
/// Each blob counts as at least this much, which limits their number.
const MIN_BLOB_BYTES: u64 = 1 << 20;
/// A blob is deleted once no leader has wanted it and no transfer has asked for it for this long.
/// So a push may take its time, and a leader that is briefly wrong destroys nothing.
const GRACE: Duration = Duration::from_secs(3600);
/// Replaces [`GRACE`] while the disk has less than [`LOW_SPACE_BYTES`] beyond its reserve.
const LOW_SPACE_GRACE: Duration = Duration::from_secs(300);
const LOW_SPACE_BYTES: u64 = 1 << 30;

pub struct BlobStore {
    root: PathBuf,
    pub(super) disk: Arc<Reservations>,
    /// Since when each unwanted blob has been so. Locked during deletions, so that a blob that
    /// [`Self::stat`] reports is not about to be deleted.
    unwanted: Mutex<HashMap<PathBuf, Instant>>,
    /// The blobs of the images that were last retained, to avoid reading their configurations.
    contents: Mutex<HashMap<Digest, BTreeSet<Blob>>>,
}

impl BlobStore {
    /// Opens the store, and discards the transfers of an earlier agent.
    pub(super) fn open(data_dir: &Path, disk: Arc<Reservations>) -> Self {
        let root = data_dir.join(DIRECTORY);
        if let Err(error) = fs::remove_dir_all(root.join(INCOMING))
            && error.kind() != io::ErrorKind::NotFound
        {
            warn!(%error, "failed to remove partial image blobs");
        }
        Self { root, disk, unwanted: Mutex::default(), contents: Mutex::default() }
    }

    /// The sizes of those of the blobs that are present. Restarts their grace periods.
    pub fn stat(
        &self,
        scope: &str,
        blobs: &BTreeSet<Blob>,
    ) -> Result<HashMap<String, u64>, StoreError> {
        let directory = self.directory(scope)?;
        let mut unwanted = self.unwanted.lock();
        let mut sizes = HashMap::new();
        for name in blobs.iter().map(Blob::to_string) {
            let path = directory.join(&name);
            unwanted.remove(&path);
            match fs::metadata(&path) {
                Ok(found) => drop(sizes.insert(name, found.len())),
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(sizes)
    }

    /// How much more a scope may store.
    pub fn free_bytes(&self, scope: &str) -> Result<u64, StoreError> {
        Ok(self.disk.spare_bytes(&self.incoming()?)?.min(self.below_limit(scope)?))
    }

    fn below_limit(&self, scope: &str) -> Result<u64, StoreError> {
        let size = |path: &PathBuf| fs::metadata(path).map_or(0, |found| found.len());
        let files = entries(&self.directory(scope)?)?;
        let used: u64 = files.iter().map(|path| size(path).max(MIN_BLOB_BYTES)).sum();
        Ok(MAX_SCOPE_BYTES.saturating_sub(used))
    }

    pub fn writer(&self, scope: &str, blob: Blob) -> Result<BlobWriter, StoreError> {
        let file = NamedTempFile::new_in(self.incoming()?)?;
        Ok(BlobWriter::new(
            file,
            self.directory(scope)?,
            blob,
            self.below_limit(scope)?,
            Arc::clone(&self.disk),
        ))
    }

    pub fn reader(&self, scope: &str, blob: Blob) -> Result<BlobReader, StoreError> {
        BlobReader::open(self.directory(scope)?.join(blob.to_string()), blob)
    }

    pub(super) fn config(&self, scope: &str, image: &Digest) -> Result<Config, StoreError> {
        let mut reader = self.reader(scope, Blob::Config(image.clone()))?;
        let mut json = Vec::new();
        while let Some(chunk) = reader.read()? {
            json.extend_from_slice(&chunk);
        }
        Config::parse(&json).map_err(|error| StoreError::Invalid(error.to_string()))
    }

    /// The most that loading an image takes on the engine's disk, which also gets a copy of the blobs.
    pub(super) fn footprint(
        &self,
        scope: &str,
        image: &Digest,
        host: &HostInfo,
    ) -> Result<Footprint, StoreError> {
        let (mut blobs, mut layers) = (Footprint::default(), Vec::new());
        for layer in self.config(scope, image)?.layers() {
            let reader = self.reader(scope, Blob::Layer(layer.clone()))?;
            blobs = blobs + Footprint::of_file(reader.bytes);
            layers.push(reader.measure()?);
        }
        Ok(blobs + host.image_footprint(&layers))
    }

    /// Keeps the blobs of the `wanted` images, and deletes the others after their grace period.
    /// Returns the wanted images that are complete.
    pub fn retain(
        &self,
        wanted: &[v1::ScopeImages],
        now: Instant,
    ) -> Result<Vec<v1::ScopeImages>, StoreError> {
        let mut known = std::mem::take(&mut *self.contents.lock());
        let (mut contents, mut kept, mut complete) = (HashMap::new(), HashSet::new(), Vec::new());
        for v1::ScopeImages { scope, digests, everything } in wanted {
            let Ok(directory) = self.directory(scope) else { continue };
            let present: HashSet<PathBuf> = entries(&directory)?.into_iter().collect();
            let mut whole = Vec::new();
            for digest in digests.iter().filter_map(|text| text.parse::<Digest>().ok()) {
                let read = || self.config(scope, &digest).ok().map(|config| config.blobs(&digest));
                let Some(blobs) = known.remove(&digest).or_else(read) else { continue };
                let paths: Vec<_> = blobs.iter().map(|it| directory.join(it.to_string())).collect();
                if paths.iter().all(|path| present.contains(path)) {
                    whole.push(digest.to_string());
                }
                kept.extend(paths);
                contents.insert(digest, blobs);
            }
            if *everything {
                kept.extend(present);
            }
            complete.push(v1::ScopeImages {
                scope: scope.clone(),
                digests: whole,
                everything: false,
            });
        }
        *self.contents.lock() = contents;
        if let Err(error) = self.sweep(&kept, now) {
            warn!(%error, "failed to delete unused image blobs");
        }
        Ok(complete)
    }

    fn sweep(&self, kept: &HashSet<PathBuf>, now: Instant) -> io::Result<()> {
        let mut unwanted = self.unwanted.lock();
        let before = std::mem::take(&mut *unwanted);
        for directory in entries(&self.root)?.into_iter().filter(|it| !it.ends_with(INCOMING)) {
            let is_low = self.disk.spare_bytes(&directory)? < LOW_SPACE_BYTES;
            let grace = if is_low { LOW_SPACE_GRACE } else { GRACE };
            let mut deleted = 0_usize;
            for path in entries(&directory)?.into_iter().filter(|path| !kept.contains(path)) {
                let since = before.get(&path).copied().unwrap_or(now);
                if now.saturating_duration_since(since) < grace {
                    unwanted.insert(path, since);
                } else {
                    fs::remove_file(&path)?;
                    deleted += 1;
                }
            }
            if deleted > 0 {
                info!(directory = %directory.display(), deleted, "deleted unused image blobs");
                // Succeeds only if it is empty.
                let _ = fs::remove_dir(&directory);
            }
        }
        Ok(())
    }

    pub(super) fn directory(&self, scope: &str) -> Result<PathBuf, StoreError> {
        if scope.is_empty() || !scope.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-') {
            return Err(StoreError::Invalid(format!("{scope:?} is not a valid namespace uid")));
        }
        Ok(self.root.join(scope))
    }

    /// Creates the directory each time, so that the store recovers if somebody deletes it.
    pub(super) fn incoming(&self) -> io::Result<PathBuf> {
        let path = self.root.join(INCOMING);
        DirBuilder::new().recursive(true).mode(0o700).create(&path)?;
        Ok(path)
    }
}

/// The paths in a directory; none if it does not exist.
fn entries(directory: &Path) -> io::Result<Vec<PathBuf>> {
    match fs::read_dir(directory) {
        Ok(entries) => entries.map(|entry| entry.map(|entry| entry.path())).collect(),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
#[path = "store_test.rs"]
mod tests;
