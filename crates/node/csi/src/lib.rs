// Included for rustdoc only, so that editing it triggers no rebuild.
#![cfg_attr(doc, doc = include_str!("../OVERVIEW.md"))]
#![cfg_attr(not(doc), doc = "See OVERVIEW.md.")]

mod cleanup;
mod device;
mod directory;
mod driver;
mod error;
mod ledger;
mod mount;
mod registration;
mod request;
mod unmount;
mod upkeep;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use quorate_node_fs::mount_table::{self, MountTable};
use quorate_proto::v1;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tracing::info;

pub use self::cleanup::unmount_all;
pub use self::directory::{KubeletDir, REGISTRY_DIR, sha256, sub_path_dir};
pub use self::driver::Usage;
use self::driver::{Driver, DriverInfo};
pub use self::error::{CsiError, PluginError};
pub use self::ledger::FILE as LEDGER_FILE;
use self::ledger::{Expansion, Ledger, Publication, PublicationId, State, Volume};
pub use self::mount::Mounted;
pub use self::request::{MountInputs, PodVolume, Strings, VolumeKind};
pub use self::unmount::Scope;

const LEDGER_MODE: u32 = 0o600;

/// What the masters must know about this node's drivers and volumes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Report {
    drivers: Vec<DriverInfo>,
    /// False while drivers may still be registering again after the agent's start.
    complete: bool,
    expansions: Vec<Expansion>,
    /// Entries of `status.volumesInUse`.
    pub in_use: Vec<String>,
    /// Grows with each registration, after which waiting pods should try again.
    pub registrations: u64,
}

impl Report {
    #[must_use]
    pub fn encode(&self) -> v1::CsiReport {
        let drivers = self.drivers.iter().map(|driver| v1::CsiNodeDriver {
            name: driver.name.clone(),
            node_id: driver.node_id.clone(),
            max_volumes: driver.max_volumes,
            topology: driver.topology.clone().into_iter().collect(),
        });
        let expansions = self.expansions.iter().map(|expansion| v1::VolumeExpansion {
            volume: expansion.volume.clone(),
            bytes: expansion.bytes,
            error: expansion.error.clone().unwrap_or_default(),
        });
        v1::CsiReport {
            drivers: drivers.collect(),
            complete: self.complete,
            expansions: expansions.collect(),
        }
    }
}

pub struct Csi {
    directory: KubeletDir,
    mount_table: PathBuf,
    /// By registration socket, oldest first. During an upgrade a driver may have two.
    drivers: Mutex<Vec<(PathBuf, Arc<Driver>)>>,
    ledger: Mutex<Ledger>,
    ledger_file: PathBuf,
    /// Keeps an older copy of the ledger from replacing a newer one on disk.
    saving: tokio::sync::Mutex<()>,
    /// The mounts on which a thread of the agent is waiting.
    probing: Mutex<BTreeSet<PathBuf>>,
    /// The block devices that are held open, by target.
    devices: Mutex<BTreeMap<PathBuf, File>>,
    report: watch::Sender<Report>,
}

impl Csi {
    /// Loads the ledger, and watches for drivers until `cancel`. Creates no files.
    ///
    /// # Errors
    /// If the ledger cannot be read.
    pub fn start(
        directory: KubeletDir,
        data_dir: &Path,
        cancel: &CancellationToken,
    ) -> io::Result<Arc<Self>> {
        let csi =
            Self::open(directory, data_dir, &quorate_host::boot_id(), mount_table::OWN.into())?;
        // Task "CSI plugin watcher": ends with the agent.
        tokio::spawn(cancel.clone().run_until_cancelled_owned(registration::watch(csi.clone())));
        csi.hold_devices();
        Ok(csi)
    }

    fn open(
        directory: KubeletDir,
        data_dir: &Path,
        boot_id: &str,
        mount_table: PathBuf,
    ) -> io::Result<Arc<Self>> {
        let ledger_file = data_dir.join(LEDGER_FILE);
        let csi = Self {
            directory,
            mount_table,
            drivers: Mutex::default(),
            ledger: Mutex::new(Ledger::load(&ledger_file, boot_id)?),
            ledger_file,
            saving: tokio::sync::Mutex::default(),
            probing: Mutex::default(),
            devices: Mutex::default(),
            report: watch::Sender::default(),
        };
        csi.change(|_| ());
        Ok(Arc::new(csi))
    }

    #[must_use]
    pub fn directory(&self) -> &KubeletDir {
        &self.directory
    }

    #[must_use]
    pub fn subscribe(&self) -> watch::Receiver<Report> {
        self.report.subscribe()
    }

    /// The uids of the pods that have volumes to release.
    #[must_use]
    pub fn pods(&self) -> BTreeSet<String> {
        self.ledger.lock().publications().map(|(_, one)| one.pod.clone()).collect()
    }

    /// Whether the report has the volume as in use, for any pod.
    #[must_use]
    pub fn is_reserved(&self, volume: &PodVolume) -> bool {
        self.ledger.lock().volumes.contains_key(&volume.key())
    }

    fn driver(&self, name: &str) -> Result<Arc<Driver>, CsiError> {
        let drivers = self.drivers.lock();
        let found = drivers.iter().rev().find(|(_, driver)| driver.info.name == name);
        let found = found.map(|(_, driver)| Arc::clone(driver));
        found.ok_or_else(|| CsiError::NotRegistered(name.to_owned()))
    }

    fn add_driver(&self, socket: &Path, driver: Driver) {
        let mut drivers = self.drivers.lock();
        drivers.retain(|(known, _)| known != socket);
        drivers.push((socket.to_owned(), Arc::new(driver)));
        self.report.send_modify(|report| {
            report.drivers = latest_of_each(&drivers);
            report.registrations += 1;
        });
    }

    fn remove_driver(&self, socket: &Path) {
        let mut drivers = self.drivers.lock();
        let Some(index) = drivers.iter().position(|(known, _)| known == socket) else { return };
        let (_, driver) = drivers.remove(index);
        info!(driver = driver.info.name, "deregistered CSI driver");
        self.report.send_modify(|report| report.drivers = latest_of_each(&drivers));
    }

    /// Changes the ledger in memory, and updates the report.
    fn change<T>(&self, change: impl FnOnce(&mut Ledger) -> T) -> T {
        let mut ledger = self.ledger.lock();
        let result = change(&mut ledger);
        let persistent = ledger.volumes.iter().filter(|(_, one)| one.kind != VolumeKind::Inline);
        let in_use: Vec<String> = persistent.map(|(key, _)| key.clone()).collect();
        let expanded = ledger.volumes.values().filter_map(|volume| volume.expansion.as_ref());
        let expansions: Vec<Expansion> = expanded.map(|(one, _)| one.clone()).collect();
        self.report.send_if_modified(|report| {
            let changed = report.in_use != in_use || report.expansions != expansions;
            (report.in_use, report.expansions) = (in_use, expansions);
            changed
        });
        result
    }

    fn change_volume(&self, id: &PublicationId, change: impl FnOnce(&mut Volume)) {
        self.change(|ledger| ledger.volumes.get_mut(&id.volume).map(change));
    }

    fn change_publication(&self, id: &PublicationId, change: impl FnOnce(&mut Publication)) {
        self.change_volume(id, |volume| {
            if let Some(publication) = volume.publications.iter_mut().find(|p| id.matches(p)) {
                change(publication);
            }
        });
    }

    fn set_state(&self, id: &PublicationId, state: State) {
        self.change_publication(id, |publication| publication.state = state);
    }

    /// A copy of a publication and its volume.
    fn entry(&self, id: &PublicationId) -> Option<(Volume, Publication)> {
        let ledger = self.ledger.lock();
        let volume = ledger.volumes.get(&id.volume)?;
        let publication = volume.publications.iter().find(|one| id.matches(one))?;
        Some((volume.clone(), publication.clone()))
    }

    async fn save(&self) -> Result<(), CsiError> {
        let _turn = self.saving.lock().await;
        let text = serde_json::to_vec(&*self.ledger.lock());
        let write = move |file: &Path| quorate_fs_util::replace_file(file, &text?, LEDGER_MODE);
        blocking(&self.ledger_file, write).await
    }

    async fn has_mounts(&self, path: &Path) -> Result<bool, CsiError> {
        let table = self.mount_table.clone();
        blocking(path, move |path| Ok(!MountTable::read(&table)?.below(path).is_empty())).await
    }

    /// Waits for the lock of a volume, and then runs `operation` to its end, even if the caller
    /// is dropped.
    async fn exclusively<T: Send + 'static>(
        &self,
        id: &PublicationId,
        operation: impl Future<Output = Result<T, CsiError>> + Send + 'static,
    ) -> Result<T, CsiError> {
        let lock = self.entry(id).ok_or(CsiError::Interrupted)?.0.lock;
        let guard = Arc::clone(&lock).lock_owned().await;
        // Meanwhile the volume may have been released and reserved again, with another lock.
        if !self.entry(id).is_some_and(|(volume, _)| Arc::ptr_eq(&volume.lock, &lock)) {
            return Err(CsiError::Interrupted);
        }
        // Task "CSI operation": every call in it has a timeout, and the caller gets its error.
        let task = tokio::spawn(async move {
            let _guard = guard;
            operation.await
        });
        task.await.unwrap_or(Err(CsiError::Interrupted))
    }
}

fn latest_of_each(drivers: &[(PathBuf, Arc<Driver>)]) -> Vec<DriverInfo> {
    let by_name: BTreeMap<&str, &DriverInfo> =
        drivers.iter().map(|(_, driver)| (driver.info.name.as_str(), &driver.info)).collect();
    by_name.into_values().cloned().collect()
}

/// Runs file system work for `path` on a thread of the blocking pool.
async fn blocking<T: Send + 'static>(
    path: &Path,
    work: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
) -> Result<T, CsiError> {
    let owned = path.to_owned();
    quorate_host::blocking_io(move || work(&owned)).await.map_err(CsiError::at(path))
}

#[cfg(test)]
#[path = "csi_test.rs"]
mod tests;
