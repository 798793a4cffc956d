//! The features of a node's agent, which it lists in the Node's `status.declaredFeatures`.
//!
//! Masters of every release replace that list with each registration and status report, so it
//! cannot outlive a rollback of the agent, as a label would.

use k8s_openapi::api::core::v1::{Node, NodeStatus};

/// What every agent can do. Masters of 0.4 and the CLIs of 0.3 and 0.4 look for these names.
const ALWAYS: [&str; 17] = [
    "QuorateAllPorts",
    "QuorateChunkedAssignments",
    "QuorateComposeProbes",
    "QuorateCsi",
    "QuorateDevices",
    "QuorateDiskReservations",
    "QuorateHeldOutput",
    "QuorateHolding",
    "QuorateHostnameTemplates",
    "QuorateImageVariants",
    "QuorateImageVolumes",
    "QuorateLogArchive",
    "QuorateNamedUsers",
    "QuorateResumableStreams",
    "QuorateRuntimeAffinity",
    "QuorateVolumeAccess",
    "QuorateVolumeOwners",
];

/// Stored pods, and those that `compose up` creates, name this label in their `nodeSelector`.
const NAMED_USERS_LABEL: &str = "quorate.dev/named-users";

/// Something that not every agent can do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Feature {
    /// Runs the command that claims a floating address at a hosting provider.
    AddressCommands,
    /// Checks and prunes repositories, pauses pods for backups, runs restore hooks, and backs up pins.
    BackupChecks,
    /// Understands `StreamRequest.fault`.
    Faults,
    /// Honours the pod annotation `quorate.dev/fencing`.
    Fencing,
    /// Can announce floating addresses.
    FloatingAddresses,
    /// Stores and runs images from `quorate image push`.
    PushedImages,
    /// Runs as the installed systemd unit, and understands `RestartOptions.reboot_boot_id`.
    Reboots,
    /// Understands `StreamRequest.restart`.
    Restarts,
    /// Understands `StreamRequest.volume_backup`.
    VolumeBackups,
}

impl Feature {
    /// Every feature.
    pub const ALL: [Self; 9] = [
        Self::AddressCommands,
        Self::BackupChecks,
        Self::Faults,
        Self::Fencing,
        Self::FloatingAddresses,
        Self::PushedImages,
        Self::Reboots,
        Self::Restarts,
        Self::VolumeBackups,
    ];

    /// The entry in `status.declaredFeatures`. Other releases read it, so it must never change.
    fn name(self) -> &'static str {
        match self {
            Self::AddressCommands => "QuorateAddressCommands",
            Self::BackupChecks => "QuorateBackupChecks",
            Self::Faults => "QuorateFaults",
            Self::Fencing => "QuorateFencing",
            Self::FloatingAddresses => "QuorateFloatingAddresses",
            Self::PushedImages => "QuoratePushedImages",
            Self::Reboots => "QuorateReboots",
            Self::Restarts => "QuorateRestarts",
            Self::VolumeBackups => "QuorateVolumeBackups",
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
    let mut names: Vec<_> = features.iter().map(|feature| feature.name()).chain(ALWAYS).collect();
    // Kubernetes requires a sorted list.
    names.sort_unstable();
    status.declared_features = Some(names.into_iter().map(str::to_owned).collect());
}

#[cfg(test)]
#[path = "node_features_test.rs"]
mod tests;
