//! Image garbage collection: tracks the images that this agent pulled and removes them in LRU
//! order. The engine may be shared with the host's users and other agents, so no other image is
//! ever removed.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use quorate_fs_util::replace_file;
use quorate_node_fs::PRIVATE_FILE_MODE;
use quorate_resources::storage::Filesystem;
use quorate_runtime::{Runtime, RuntimeError, StoredImage};
use serde::{Deserialize, Serialize};
use tracing::{info, warn};

const FILE: &str = "pulled-images.json";

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
struct Record {
    /// The references by which the image was pulled, as written in pod specs.
    names: BTreeSet<String>,
    /// Unix time in seconds.
    last_used: i64,
}

/// Keyed by image id, because a tag can later move to an image that this agent did not pull.
type Records = BTreeMap<String, Record>;

/// The images that this agent pulled. The default value records nothing.
#[derive(Default)]
pub struct PulledImages {
    store: Option<(PathBuf, Arc<dyn Runtime>)>,
    records: Mutex<Records>,
    unsaved: AtomicBool,
    shortage: AtomicBool,
}

fn now() -> i64 {
    quorate_objects::time::timestamp().as_second()
}

impl PulledImages {
    /// Loads the record from the data directory. If the file is corrupt, the images listed in it
    /// are never garbage collected.
    #[must_use]
    pub fn load(data_dir: &Path, runtime: Arc<dyn Runtime>) -> Self {
        let file = data_dir.join(FILE);
        let read = std::fs::read(&file)
            .and_then(|text| serde_json::from_slice::<Records>(&text).map_err(io::Error::from));
        let records = read.unwrap_or_else(|error| {
            if error.kind() != io::ErrorKind::NotFound {
                warn!(file = %file.display(), %error, "failed to read the list of pulled images");
            }
            Records::new()
        });
        Self { store: Some((file, runtime)), records: Mutex::new(records), ..Self::default() }
    }

    /// Records that a pull has just added this image to the engine.
    pub async fn record_pull(&self, image: &str) {
        let Some((_, runtime)) = &self.store else { return };
        let Ok(Some(found)) = runtime.image(image).await else {
            warn!(image, "failed to inspect a pulled image; it will not be garbage collected");
            return;
        };
        {
            let mut records = self.records.lock();
            let record = records.entry(found.id).or_default();
            record.names.insert(image.to_owned());
            record.last_used = now();
        }
        self.unsaved.store(true, Ordering::Relaxed);
        self.save().await;
    }

    /// Records that a container is being created from this image.
    pub fn record_use(&self, image: &str) {
        for record in self.records.lock().values_mut().filter(|r| r.names.contains(image)) {
            record.last_used = now();
            self.unsaved.store(true, Ordering::Relaxed);
        }
    }

    /// Asks the next collection to remove all unused images, because a pod was refused disk space.
    /// That can happen below the usage at which collection starts.
    pub fn report_shortage(&self) {
        self.shortage.store(true, Ordering::Relaxed);
    }

    /// Whether a shortage has been reported since the last call.
    pub fn take_shortage(&self) -> bool {
        self.shortage.swap(false, Ordering::Relaxed)
    }

    /// Writes the record if it has changed. After a failure, the next call tries again.
    pub async fn save(&self) {
        let Some(file) = self.store.as_ref().map(|(file, _)| file.clone()) else { return };
        if !self.unsaved.swap(false, Ordering::Relaxed) {
            return;
        }
        let text = serde_json::to_vec(&*self.records.lock()).unwrap_or_default();
        let write = move || replace_file(&file, &text, PRIVATE_FILE_MODE);
        if let Err(error) = quorate_host::blocking_io(write).await {
            warn!(%error, "failed to save the list of pulled images");
            self.unsaved.store(true, Ordering::Relaxed);
        }
    }

    /// The images that may be removed, least recently used first. `needed` holds the image names of
    /// the node's pods.
    pub async fn unused(&self, needed: &BTreeSet<String>) -> Vec<StoredImage> {
        let Some((_, runtime)) = &self.store else { return Vec::new() };
        // Snapshot before listing, so that an image pulled in between is not treated as deleted.
        let mut known = self.records.lock().clone();
        if known.is_empty() {
            return Vec::new();
        }
        let Ok(stored) = runtime.images().await else { return Vec::new() };
        let order = removal_order(&known, &stored, needed);
        known.retain(|id, _| stored.iter().all(|image| image.id != *id));
        for id in known.keys() {
            self.forget(id);
        }
        order
    }

    /// Removes an image. If it has been given other tags, removes only the tags that this agent
    /// pulled.
    pub async fn remove(&self, image: &StoredImage) {
        if let Err(error) = self.try_remove(image).await {
            warn!(image = image.id, %error, "failed to remove an unused image");
        }
    }

    async fn try_remove(&self, image: &StoredImage) -> Result<(), RuntimeError> {
        let Some((_, runtime)) = &self.store else { return Ok(()) };
        let names = self.records.lock().get(&image.id).map(|record| record.names.clone());
        let mut removed = false;
        for name in names.unwrap_or_default() {
            if runtime.image(&name).await?.is_some_and(|found| found.id == image.id) {
                runtime.remove_image(&name).await?;
                removed = true;
            }
        }
        // The image's tag has moved to a newer image, so remove it by id.
        if !removed && image.names.iter().all(|name| name.contains('@')) {
            runtime.remove_image(&image.id).await?;
            removed = true;
        }
        if removed {
            info!(image = image.id, names = ?image.names, bytes = image.bytes, "removed image");
        }
        self.forget(&image.id);
        Ok(())
    }

    fn forget(&self, id: &str) {
        self.records.lock().remove(id);
        self.unsaved.store(true, Ordering::Relaxed);
    }
}

fn removal_order(
    records: &Records,
    stored: &[StoredImage],
    needed: &BTreeSet<String>,
) -> Vec<StoredImage> {
    let mut unused: Vec<(i64, &StoredImage)> = stored
        .iter()
        .filter_map(|image| {
            let record = records.get(&image.id)?;
            (!image.in_use && record.names.is_disjoint(needed)).then_some((record.last_used, image))
        })
        .collect();
    unused.sort_by_key(|(last_used, _)| *last_used);
    unused.into_iter().map(|(_, image)| image.clone()).collect()
}

/// Whether disk usage (capacity minus available space) exceeds `percent`. Never true for 100.
pub fn is_fuller_than(disk: Filesystem, percent: u8) -> bool {
    let taken = disk.capacity.saturating_sub(disk.available);
    u128::from(taken) * 100 > u128::from(disk.capacity) * u128::from(percent)
}

#[cfg(test)]
#[path = "images_test.rs"]
mod tests;
