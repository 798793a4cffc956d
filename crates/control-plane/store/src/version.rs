//! Cluster version: the feature gate for the commands, fields and `apply` semantics that members
//! may use.
//!
//! The version is replicated state. It only increases, through [`crate::CommandKind::Upgrade`]: up to
//! [`SERVING_VERSION`] by the migration, and beyond it only once every member supports the new one.
//! Until then a newer binary writes and sends nothing that an older one would misread, so the operator
//! can roll back. `docs/reference/upgrades.md` lists the versions.

/// The version of a cluster, and with it of its peer protocol, data directories and snapshots.
pub type ClusterVersion = u32;

/// The version of an empty state, and the oldest one that this binary reads.
pub const OLDEST_VERSION: ClusterVersion = 1;
/// The oldest version at which masters serve. A cluster below it is migrated first.
pub const SERVING_VERSION: ClusterVersion = 4;
/// The newest version that this binary supports.
pub const NEWEST_VERSION: ClusterVersion = 5;

/// Behaviour that needs a cluster version. Up to [`SERVING_VERSION`], these only decide how the
/// entries of an old log are applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Feature {
    /// [`crate::Command::essential`] bypasses the NOSPACE alarm.
    EssentialWrites,
    /// Request ids expire by age, not only by count.
    RequestIdAge,
    /// The state can be replaced by that of a snapshot while the cluster runs.
    LiveRestore,
    /// Operations of the type `Reboot`.
    Reboots,
    /// The cluster settings that release 0.5 adds.
    Settings,
}

impl Feature {
    /// The first version that has it.
    #[must_use]
    pub fn since(self) -> ClusterVersion {
        match self {
            Self::EssentialWrites | Self::RequestIdAge => 2,
            Self::LiveRestore => 3,
            Self::Reboots | Self::Settings => 5,
        }
    }

    /// Whether a cluster at `version` may use this feature.
    #[must_use]
    pub fn is_enabled(self, version: ClusterVersion) -> bool {
        version >= self.since()
    }
}

/// Replicated metadata about the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClusterInfo {
    pub version: ClusterVersion,
    /// See [`crate::Store::incarnation`]. `None` until a leader has chosen one.
    pub incarnation: Option<u64>,
}

impl Default for ClusterInfo {
    fn default() -> Self {
        Self { version: OLDEST_VERSION, incarnation: None }
    }
}

/// The error message for data from a newer cluster version.
#[must_use]
pub fn too_new(version: ClusterVersion) -> String {
    format!(
        "it has cluster version {version}, and this binary supports versions {OLDEST_VERSION} to \
         {NEWEST_VERSION}; use a newer release of quorate"
    )
}
