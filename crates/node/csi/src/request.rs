//! Descriptions of a pod's volume, from which the calls to its driver are built.

use std::collections::HashMap;

use quorate_objects::csi::VOLUME_PREFIX;
use serde::{Deserialize, Serialize};

/// A map in a CSI request.
pub type Strings = HashMap<String, String>;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum VolumeKind {
    /// A PV with a file system.
    #[default]
    Filesystem,
    /// A PV that is a raw block device.
    Block,
    /// A volume that is declared in the pod, and exists only while it is published.
    Inline,
}

/// One pod's use of one volume.
#[derive(Debug, Clone, Default)]
pub struct PodVolume {
    /// The pod's uid.
    pub pod: String,
    /// The name of the PV, or of the inline volume.
    pub name: String,
    pub driver: String,
    pub handle: String,
    pub kind: VolumeKind,
    /// As in a PV, such as `ReadWriteOnce`.
    pub access_mode: String,
    pub fs_type: String,
    pub mount_options: Vec<String>,
    pub fs_group: Option<u32>,
    pub read_only: bool,
    /// The capacity in the PVC's status.
    pub bytes: i64,
}

impl PodVolume {
    /// The volume's name in `status.volumesInUse`, and in the ledger.
    pub(super) fn key(&self) -> String {
        format!("{VOLUME_PREFIX}{}^{}", self.driver, self.handle)
    }
}

/// What a driver needs to mount a volume. Not `Debug`, because it holds credentials.
#[derive(Default)]
pub struct MountInputs {
    /// The uid of the VolumeAttachment; empty if the driver needs none.
    pub attachment: String,
    pub publish_context: Strings,
    /// The volume's attributes.
    pub stage_attributes: Strings,
    /// The same, with what the CSIDriver requests about the pod.
    pub publish_attributes: Strings,
    pub stage_secrets: Strings,
    pub publish_secrets: Strings,
}
