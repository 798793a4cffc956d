//! The ledger: every volume that this node may have mounted. An entry reaches the disk before the
//! call that mounts it, and is removed after the call that unmounts it, so that no crash leaves a
//! mount unaccounted for. It holds no secrets.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::request::{PodVolume, VolumeKind};

/// Name of the file in the data directory.
pub const FILE: &str = "csi.json";

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Ledger {
    boot_id: String,
    /// By [`PodVolume::key`].
    pub volumes: BTreeMap<String, Volume>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Volume {
    pub driver: String,
    pub handle: String,
    pub kind: VolumeKind,
    /// Set while the volume may be staged.
    pub staging: Option<PathBuf>,
    /// The uid of the VolumeAttachment under which it was mounted in this boot.
    pub attachment: String,
    /// Its disk has gone from under a publication, so it must be unstaged before further use.
    #[serde(default)]
    pub is_stale: bool,
    /// A size that the driver has refused for as long as the volume stays staged.
    pub refused_bytes: Option<i64>,
    /// The size to which this node last saw it expanded.
    pub bytes: i64,
    /// Never empty. The last one stays until the volume is unstaged.
    pub publications: Vec<Publication>,
    /// Held during each operation, because a driver need not handle concurrent calls for a volume.
    #[serde(skip)]
    pub lock: Arc<tokio::sync::Mutex<()>>,
    /// The latest expansion, and when it ended.
    #[serde(skip)]
    pub expansion: Option<(Expansion, Instant)>,
}

/// One pod's mount of a volume.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Publication {
    pub pod: String,
    pub name: String,
    pub target: PathBuf,
    pub state: State,
    /// Whether the driver applied the pod's `fsGroup`.
    pub has_group: bool,
    /// Identifies the disk of a block volume in this boot.
    pub disk_sequence: Option<u64>,
    #[serde(skip)]
    pub published_at: Option<Instant>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum State {
    /// Not published, so it can be dropped without calling the driver.
    #[default]
    Reserved,
    /// The driver may or may not have published it.
    Uncertain,
    Published,
}

/// The outcome of a NodeExpandVolume call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Expansion {
    /// The PV's name.
    pub volume: String,
    pub bytes: i64,
    pub error: Option<String>,
}

impl Ledger {
    /// Reads the ledger. What was published before the boot `boot_id` must be published again.
    pub fn load(file: &Path, boot_id: &str) -> io::Result<Self> {
        let mut ledger: Self = match fs::read(file) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Self::default(),
            text => serde_json::from_slice(&text?)?,
        };
        if ledger.boot_id != boot_id {
            boot_id.clone_into(&mut ledger.boot_id);
            for volume in ledger.volumes.values_mut() {
                volume.attachment.clear();
                (volume.is_stale, volume.refused_bytes) = (false, None);
                for one in volume.publications.iter_mut().filter(|p| p.state != State::Reserved) {
                    one.disk_sequence = None;
                    one.state = State::Uncertain;
                }
            }
        }
        Ok(ledger)
    }

    pub fn publications(&self) -> impl Iterator<Item = (&Volume, &Publication)> {
        let volumes = self.volumes.values();
        volumes.flat_map(|volume| volume.publications.iter().map(move |one| (volume, one)))
    }
}

#[derive(Debug, Clone)]
pub(super) struct PublicationId {
    /// The key of its volume.
    pub volume: String,
    pub pod: String,
    pub name: String,
}

impl PublicationId {
    pub fn of(volume: &PodVolume) -> Self {
        Self { volume: volume.key(), pod: volume.pod.clone(), name: volume.name.clone() }
    }

    pub fn matches(&self, publication: &Publication) -> bool {
        publication.pod == self.pod && publication.name == self.name
    }
}
