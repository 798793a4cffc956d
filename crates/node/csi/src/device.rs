//! Raw block devices. A target names only a device number, which the kernel gives to another disk
//! once this one is gone and closed. Each device is therefore held open while it is published, and
//! its sequence number reveals a replacement while the agent was down.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::Path;
use std::sync::Arc;

use nix::errno::Errno;
use nix::sys::stat::{major, minor};
use tracing::warn;

use super::Csi;
use super::error::CsiError;
use super::ledger::{PublicationId, State};
use super::request::VolumeKind;

pub(super) struct Device {
    pub file: File,
    /// The kernel's `diskseq`, which no other disk gets in this boot. Needs Linux 5.15.
    pub sequence: Option<u64>,
}

impl Device {
    /// `None` if the target is not a block device, or its disk is gone.
    pub fn open(target: &Path) -> io::Result<Option<Self>> {
        let found = fs::metadata(target).ok().filter(|found| found.file_type().is_block_device());
        let Some(number) = found.map(|found| found.rdev()) else { return Ok(None) };
        let is_gone = |code: i32| matches!(Errno::from_raw(code), Errno::ENXIO | Errno::ENODEV);
        let file = match File::open(target) {
            Err(error) if error.raw_os_error().is_some_and(is_gone) => return Ok(None),
            opened => opened?,
        };
        // A partition has that of its disk.
        let sequence = ["diskseq", "../diskseq"].iter().find_map(|name| {
            let path = format!("/sys/dev/block/{}:{}/{name}", major(number), minor(number));
            fs::read_to_string(path).ok()?.trim().parse::<u64>().ok()
        });
        Ok(Some(Self { file, sequence }))
    }
}

impl Csi {
    /// Keeps the device open. Returns false if it is not the disk that was published at `target`.
    pub(super) fn hold(&self, target: &Path, device: Device) -> bool {
        let mut ledger = self.ledger.lock();
        let mut all = ledger.volumes.values_mut().flat_map(|volume| &mut volume.publications);
        let Some(publication) = all.find(|one| one.target == target) else { return false };
        if publication.disk_sequence.is_some_and(|known| Some(known) != device.sequence) {
            return false;
        }
        publication.disk_sequence = device.sequence;
        self.devices.lock().entry(target.to_owned()).or_insert(device.file);
        true
    }

    /// Holds the devices of a block volume, and marks it as stale if one is gone or replaced.
    pub(super) async fn check_devices(
        self: &Arc<Self>,
        id: &PublicationId,
    ) -> Result<(), CsiError> {
        let (volume, _) = self.entry(id).ok_or(CsiError::Interrupted)?;
        for one in volume.publications {
            if one.state == State::Published
                && self.probe(&one.target, volume.kind).await?.is_none()
            {
                self.change_volume(id, |volume| volume.is_stale = true);
            }
        }
        self.save().await
    }

    /// Opens the devices that an earlier run of the agent has published.
    pub(super) fn hold_devices(self: &Arc<Self>) {
        let volumes = self.ledger.lock().volumes.clone();
        for (key, volume) in volumes.into_iter().filter(|(_, one)| one.kind == VolumeKind::Block) {
            let Some(first) = volume.publications.into_iter().next() else { continue };
            let id = PublicationId { volume: key, pod: first.pod, name: first.name };
            let csi = Arc::clone(self);
            // Task "CSI device holder": after a failure, the next start of a container tries again.
            tokio::spawn(async move {
                let (inner, owned) = (Arc::clone(&csi), id.clone());
                let check = Box::pin(async move { inner.check_devices(&owned).await });
                if let Err(error) = csi.exclusively(&id, check).await {
                    warn!(volume = id.name, %error, "failed to open CSI block device");
                }
            });
        }
    }
}
