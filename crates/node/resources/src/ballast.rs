//! The ballast: a file that only takes up space. Docker cannot create a container on a disk that is
//! completely full, so the agent deletes the file when it has to rescue a volume from one.

use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::sync::Arc;

use nix::fcntl::posix_fallocate;
use quorate_runtime::footprint::Footprint;
use tracing::{debug, info};

use crate::reservation::Reservations;
use crate::storage::filesystem;

const FILE: &str = "ballast";
const BYTES: u32 = 16 << 20;

/// Creates the ballast if it is missing and the disk can spare it. Blocks.
pub fn keep(data_dir: &Path, disk: &Arc<Reservations>) {
    let path = data_dir.join(FILE);
    if fs::metadata(&path).is_ok_and(|found| found.len() == u64::from(BYTES)) {
        return;
    }
    let amount = Footprint::of_file(BYTES.into());
    let Ok(_reserved) = disk.reserve_blocking(data_dir, amount) else { return };
    let allocate = |file: File| posix_fallocate(&file, 0, BYTES.into()).map_err(io::Error::from);
    if let Err(error) = File::create(&path).and_then(allocate) {
        debug!(%error, "failed to create the ballast");
    }
}

/// Deletes the ballast if less than its size is free.
pub async fn release_if_full(data_dir: &Path) {
    let path = data_dir.join(FILE);
    let release = move || {
        let is_full = filesystem(&path).is_ok_and(|disk| disk.available < u64::from(BYTES));
        is_full && fs::remove_file(&path).is_ok()
    };
    if quorate_host::spawn_blocking(release).await.unwrap_or_default() {
        info!("deleted the ballast to rescue a volume from a full disk");
    }
}
