//! Messages between the leader and an agent, in JSON. The leader repeats a [`Task`] until it gets
//! the [`Outcome`]; the agent starts it only if it does not know its ID.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde::{Deserialize, Serialize};

use super::{Backup, Keep, Known, Leftover, Lineage, Repository};

/// Maximum number of backups in an outcome or a record.
pub const MAX_LISTED: usize = 100;
/// Periodic verifications read one of this many parts of the data each.
pub const VERIFY_PARTS: u8 = 4;

/// A backup or restore of a volume that a pod on the agent's node mounts. Other actions have no pod.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Task {
    /// The UID of `claim`. With `id`, it identifies the task.
    pub claim_uid: String,
    pub id: u32,
    pub namespace: String,
    pub pod: String,
    pub pod_uid: String,
    /// The PVC that the pod mounts; for a restore, the staging PVC.
    pub claim: String,
    pub repository: Repository,
    pub action: Action,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Action {
    Backup {
        /// The leader's time, because a node's clock is not checked.
        time: Time,
        keep: Keep,
        verify: Option<Verify>,
        #[serde(default)]
        lineage: Option<Lineage>,
    },
    /// Restores a backup, by default that of [`super::default_backup`], into an empty volume.
    Restore {
        backup: Option<String>,
        #[serde(default)]
        last_known: Option<Box<Known>>,
    },
    /// Lists the backups, and checks that all their data is there. It writes nothing to the repository.
    Check {
        /// Also fill [`Outcome::sizes`], with one entry for each series.
        sizes: bool,
    },
    /// Removes the backups of these series, and their data.
    Prune { series: Vec<String> },
    /// Reports the size of this Docker volume as the only entry of [`Outcome::sizes`].
    Measure { volume: String },
}

/// How much data a verification reads. It always checks the repository's structure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Verify {
    All,
    /// From 1 to [`VERIFY_PARTS`].
    Part(u8),
}

/// What a task did.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Outcome {
    /// The action was done. A later step may still have failed.
    pub succeeded: bool,
    pub error: Option<String>,
    /// The ID of the backup that was made or restored.
    pub backup: Option<String>,
    /// The repository's newest backups; `None` if it could not be read.
    pub backups: Option<Vec<Backup>>,
    /// The result of the verification, if there was one.
    pub verified: Option<Result<(), String>>,
    /// Whether the destination is S3, NFS or SMB.
    pub off_cluster: bool,
    /// The backup that was restored, which need not be among the newest.
    pub restored: Option<Backup>,
    /// restic's ID of the repository, if it exists and could be read.
    pub repository: Option<String>,
    /// At most [`MAX_LISTED`].
    pub sizes: Vec<Leftover>,
}
