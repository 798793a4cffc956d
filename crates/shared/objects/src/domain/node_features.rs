//! The features of a node's agent, which it lists in the Node's `status.declaredFeatures`.
//!
//! Masters of every release replace that list with each registration and status report, so it
//! cannot outlive a rollback of the agent, as a label would.

use k8s_openapi::api::core::v1::{Node, NodeStatus};

/// Stored pods, and those that `compose up` creates, name this label in their `nodeSelector`.
const NAMED_USERS_LABEL: &str = "quorate.dev/named-users";

/// Something that not every agent can do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Feature {
    /// Honours the Service annotation `quorate.dev/all-ports`.
    AllPorts,
    /// Checks and prunes repositories, pauses pods for backups, runs restore hooks, and backs up pins.
    BackupChecks,
    /// Understands `Assignments.continued`, and placeholders of withheld objects.
    ChunkedAssignments,
    /// Answers the requests of [`compose_probe`](super::compose_probe).
    ComposeProbes,
    /// Mounts the volumes of CSI drivers, and lists them in `status.volumesInUse`.
    Csi,
    /// Honours the pod annotations `devices.quorate.dev/*`.
    Devices,
    /// Honours the pod annotation `quorate.dev/rescue`.
    DiskReservations,
    /// Understands `StreamRequest.fault`.
    Faults,
    /// Honours the pod annotation `quorate.dev/fencing`.
    Fencing,
    /// Can announce floating addresses.
    FloatingAddresses,
    /// Honours the pod annotation `quorate.dev/hold-output`.
    HeldOutput,
    /// Tells a new leader which objects it holds.
    Holding,
    /// Honours the pod annotation `quorate.dev/hostname`.
    HostnameTemplates,
    /// Runs the variant of a pushed image that is for its architecture, and no other.
    ImageVariants,
    /// Keeps the volumes of an image's `VOLUME`s when a container restarts, and reports them.
    ImageVolumes,
    /// Understands `StreamRequest.log_archive`.
    LogArchive,
    /// Honours the pod annotations `user.quorate.dev/*`.
    NamedUsers,
    /// Stores and runs images from `quorate image push`.
    PushedImages,
    /// Understands `StreamRequest.restart`.
    Restarts,
    /// Understands `StreamRequest.resume_key`.
    ResumableStreams,
    /// Finds a pod's runtime handler in its node affinity.
    RuntimeAffinity,
    /// Runs holder pods, honours the holds of PVCs, and manages PVCs' subdirectories.
    VolumeAccess,
    /// Understands `StreamRequest.volume_backup`.
    VolumeBackups,
    /// Honours the pod annotation `quorate.dev/volume-owners`.
    VolumeOwners,
}

impl Feature {
    /// Every feature, sorted by name as Kubernetes requires of the list.
    pub const ALL: [Self; 24] = [
        Self::AllPorts,
        Self::BackupChecks,
        Self::ChunkedAssignments,
        Self::ComposeProbes,
        Self::Csi,
        Self::Devices,
        Self::DiskReservations,
        Self::Faults,
        Self::Fencing,
        Self::FloatingAddresses,
        Self::HeldOutput,
        Self::Holding,
        Self::HostnameTemplates,
        Self::ImageVariants,
        Self::ImageVolumes,
        Self::LogArchive,
        Self::NamedUsers,
        Self::PushedImages,
        Self::Restarts,
        Self::ResumableStreams,
        Self::RuntimeAffinity,
        Self::VolumeAccess,
        Self::VolumeBackups,
        Self::VolumeOwners,
    ];

    /// The entry in `status.declaredFeatures`. Other releases read it, so it must never change.
    fn name(self) -> &'static str {
        match self {
            Self::AllPorts => "QuorateAllPorts",
            Self::BackupChecks => "QuorateBackupChecks",
            Self::ChunkedAssignments => "QuorateChunkedAssignments",
            Self::ComposeProbes => "QuorateComposeProbes",
            Self::Csi => "QuorateCsi",
            Self::Devices => "QuorateDevices",
            Self::DiskReservations => "QuorateDiskReservations",
            Self::Faults => "QuorateFaults",
            Self::Fencing => "QuorateFencing",
            Self::FloatingAddresses => "QuorateFloatingAddresses",
            Self::HeldOutput => "QuorateHeldOutput",
            Self::Holding => "QuorateHolding",
            Self::HostnameTemplates => "QuorateHostnameTemplates",
            Self::ImageVariants => "QuorateImageVariants",
            Self::ImageVolumes => "QuorateImageVolumes",
            Self::LogArchive => "QuorateLogArchive",
            Self::NamedUsers => "QuorateNamedUsers",
            Self::PushedImages => "QuoratePushedImages",
            Self::Restarts => "QuorateRestarts",
            Self::ResumableStreams => "QuorateResumableStreams",
            Self::RuntimeAffinity => "QuorateRuntimeAffinity",
            Self::VolumeAccess => "QuorateVolumeAccess",
            Self::VolumeBackups => "QuorateVolumeBackups",
            Self::VolumeOwners => "QuorateVolumeOwners",
        }
    }
}

/// Whether the node's agent has a feature.
#[must_use]
pub fn supports(node: &Node, feature: Feature) -> bool {
    let declared = node.status.as_ref().and_then(|status| status.declared_features.as_ref());
    declared.is_some_and(|all| all.iter().any(|name| name == feature.name()))
}

/// All features of the node's agent.
#[must_use]
pub fn of(node: &Node) -> Vec<Feature> {
    Feature::ALL.into_iter().filter(|feature| supports(node, *feature)).collect()
}

/// Declares `features` in the Node that an agent registers.
pub fn declare(node: &mut Node, features: &[Feature]) {
    let labels = node.metadata.labels.get_or_insert_default();
    labels.entry(NAMED_USERS_LABEL.to_owned()).or_insert_with(|| "true".to_owned());
    declare_in_status(node.status.get_or_insert_default(), features);
}

/// Declares `features` in a status report. A report without them would withdraw them.
pub fn declare_in_status(status: &mut NodeStatus, features: &[Feature]) {
    let sorted = Feature::ALL.into_iter().filter(|feature| features.contains(feature));
    status.declared_features = Some(sorted.map(|feature| feature.name().to_owned()).collect());
}

#[cfg(test)]
#[path = "node_features_test.rs"]
mod tests;
