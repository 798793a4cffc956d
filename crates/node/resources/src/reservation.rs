//! Disk reservations: the node's one account of what the agent writes on behalf of users. Each of the
//! node's disks keeps a *reserve* free, above the eviction thresholds, so that no such write evicts
//! a pod. Any other file system, such as a CSI volume's, may be filled.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use parking_lot::Mutex;
use quorate_runtime::footprint::Footprint;
use tokio::time::{sleep, timeout};

use crate::storage::{Filesystem, filesystem};

/// What a pod's projected files, or a container's populated volumes, may take without a reservation.
/// So an ordinary pod starts wherever it is admitted.
pub const UNRESERVED_BYTES: u64 = 1 << 20;
/// The reserve is a fifth of the bytes and a tenth of the inodes, up to this.
const MAX_RESERVE: Footprint = Footprint { bytes: 3 << 30, inodes: 75_000 };
/// How much of the reserve may go while [`Reservations::guard`] watches, if a part was gone before.
/// Others write to the disk too, and the work may write nothing.
const GUARD_SLACK: Footprint = Footprint { bytes: 8 << 20, inodes: 1000 };
const GUARD_INTERVAL: Duration = Duration::from_millis(100);
const MEASURE_TIMEOUT: Duration = Duration::from_secs(30);
const REMEDY: &str = "free space there (see `docker system df`), enlarge it, or use another node";

/// Why something may not be written.
#[derive(Debug, thiserror::Error)]
pub enum NoSpace {
    #[error(
        "not enough disk space: {needed} {unit} are needed, and the disk of {path} can spare {spare}; {REMEDY}"
    )]
    Short { path: PathBuf, unit: &'static str, needed: u64, spare: u64 },
    #[error("not enough disk space: the disk of {path} is down to its reserve; {REMEDY}")]
    Exhausted { path: PathBuf },
    #[error("failed to measure the disk space of {path}: {source}; check that it is mounted")]
    Unknown { path: PathBuf, source: io::Error },
}

/// One measurement of a file system.
#[derive(Clone, Copy)]
struct Reading {
    device: u64,
    free: Footprint,
    reserve: Footprint,
}

/// The reservations on one file system.
#[derive(Debug, Default)]
struct Account {
    promised: Footprint,
    /// What will be free once they are written.
    expected: Footprint,
}

impl Account {
    /// An unknown part of what is promised has been written, and must not count twice. So the
    /// expectation stands for as long as the reading allows it.
    fn spare(&mut self, reading: Reading) -> Footprint {
        let least = reading.free.less(self.promised);
        self.expected = self.expected.zip(least, u64::max).zip(reading.free, u64::min);
        self.expected.less(reading.reserve)
    }
}

/// The reservations of a node. The default value keeps no reserve.
#[derive(Debug, Default)]
pub struct Reservations {
    /// A directory on each of the node's disks, with its eviction threshold.
    disks: Vec<(PathBuf, Footprint)>,
    /// By device.
    accounts: Mutex<BTreeMap<u64, Account>>,
}

/// Space that is promised to nobody else until this is dropped.
#[derive(Debug)]
#[must_use]
pub struct Reservation {
    owner: Arc<Reservations>,
    device: u64,
    amount: Footprint,
}

impl Drop for Reservation {
    fn drop(&mut self) {
        let mut accounts = self.owner.accounts.lock();
        let account = accounts.entry(self.device).or_default();
        account.promised = account.promised.less(self.amount);
        if account.promised == Footprint::default() {
            accounts.remove(&self.device);
        }
    }
}

impl Reservations {
    /// `disks` has a directory on each of the node's disks, with its eviction threshold.
    #[must_use]
    pub fn new(disks: Vec<(PathBuf, Footprint)>) -> Self {
        Self { disks, accounts: Mutex::default() }
    }

    /// Reserves `bytes` on the file system of `path`.
    ///
    /// # Errors
    /// If it cannot spare them, or cannot be measured.
    pub async fn reserve(
        self: &Arc<Self>,
        path: &Path,
        bytes: u64,
    ) -> Result<Reservation, NoSpace> {
        self.reserve_files(path, Footprint::of_bytes(bytes)).await
    }

    /// Like [`Self::reserve`], with inodes.
    ///
    /// # Errors
    /// As for [`Self::reserve`].
    pub async fn reserve_files(
        self: &Arc<Self>,
        path: &Path,
        amount: Footprint,
    ) -> Result<Reservation, NoSpace> {
        self.grant(path, self.read(path).await?, amount)
    }

    /// Like [`Self::reserve_files`], for a thread that may block.
    ///
    /// # Errors
    /// As for [`Self::reserve`].
    pub fn reserve_blocking(
        self: &Arc<Self>,
        path: &Path,
        amount: Footprint,
    ) -> Result<Reservation, NoSpace> {
        let reading = self.read_blocking(path).map_err(|source| unknown(path, source))?;
        self.grant(path, reading, amount)
    }

    /// How much could be reserved now. Blocks.
    ///
    /// # Errors
    /// If the path is not accessible.
    pub fn spare_bytes(&self, path: &Path) -> io::Result<u64> {
        let reading = self.read_blocking(path)?;
        Ok(self.accounts.lock().entry(reading.device).or_default().spare(reading).bytes)
    }

    /// Runs `work`, which writes an unknown amount to the file system of `path`.
    ///
    /// # Errors
    /// If the reserve shrinks meanwhile, which drops `work`, or the path cannot be measured at first.
    pub async fn guard<T>(
        self: &Arc<Self>,
        path: &Path,
        work: impl Future<Output = T>,
    ) -> Result<T, NoSpace> {
        let first = self.read(path).await?;
        let least = first.reserve.zip(first.free.less(GUARD_SLACK), u64::min);
        let exhausted = async {
            while !self.read(path).await.is_ok_and(|now| least.exceeds(now.free)) {
                sleep(GUARD_INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            done = work => Ok(done),
            () = exhausted => Err(NoSpace::Exhausted { path: shown(path) }),
        }
    }

    fn grant(
        self: &Arc<Self>,
        path: &Path,
        reading: Reading,
        amount: Footprint,
    ) -> Result<Reservation, NoSpace> {
        let mut accounts = self.accounts.lock();
        let account = accounts.entry(reading.device).or_default();
        let spare = account.spare(reading);
        if amount.exceeds(spare) {
            drop(accounts);
            let (unit, needed, spare) = if amount.bytes > spare.bytes {
                ("MiB", amount.bytes.div_ceil(1 << 20), spare.bytes >> 20)
            } else {
                ("inodes", amount.inodes, spare.inodes)
            };
            return Err(NoSpace::Short { path: shown(path), unit, needed, spare });
        }
        account.promised = account.promised + amount;
        account.expected = account.expected.less(amount);
        Ok(Reservation { owner: Arc::clone(self), device: reading.device, amount })
    }

    async fn read(self: &Arc<Self>, path: &Path) -> Result<Reading, NoSpace> {
        let (this, own) = (Arc::clone(self), path.to_owned());
        let task = quorate_host::spawn_blocking(move || this.read_blocking(&own));
        let read = match timeout(MEASURE_TIMEOUT, task).await {
            Ok(joined) => joined.unwrap_or_else(|error| Err(error.into())),
            Err(elapsed) => Err(elapsed.into()),
        };
        read.map_err(|source| unknown(path, source))
    }

    fn read_blocking(&self, path: &Path) -> io::Result<Reading> {
        let (device, found) = (fs::metadata(path)?.dev(), filesystem(path)?);
        let mut reserve = Footprint::default();
        for (directory, threshold) in &self.disks {
            if fs::metadata(directory).is_ok_and(|it| it.dev() == device) {
                reserve = reserve.zip(reserve_of(found, *threshold), u64::max);
            }
        }
        // A file system without a fixed total reports 0.
        let free = Footprint {
            bytes: if found.capacity == 0 { u64::MAX } else { found.available },
            inodes: if found.inodes == 0 { u64::MAX } else { found.inodes_free },
        };
        Ok(Reading { device, free, reserve })
    }
}

/// Stays a quarter of the usual reserve above a threshold that has been raised.
fn reserve_of(disk: Filesystem, threshold: Footprint) -> Footprint {
    let share = Footprint { bytes: disk.capacity / 5, inodes: disk.inodes / 10 };
    let usual = share.zip(MAX_RESERVE, u64::min);
    usual.zip(threshold, |usual, threshold| usual.max(threshold.saturating_add(usual / 4)))
}

/// The path for a message, in which `/proc/self/fd/N` would say nothing.
fn shown(path: &Path) -> PathBuf {
    let target = path.starts_with("/proc/self/fd").then(|| fs::read_link(path).ok());
    target.flatten().unwrap_or_else(|| {
        if path.starts_with("/proc/self/fd") { "the volume".into() } else { path.to_owned() }
    })
}

fn unknown(path: &Path, source: io::Error) -> NoSpace {
    NoSpace::Unknown { path: path.to_owned(), source }
}

#[cfg(test)]
#[path = "reservation_test.rs"]
mod tests;
