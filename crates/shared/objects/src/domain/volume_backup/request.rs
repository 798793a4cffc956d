//! Annotations of a PVC that request a backup or a restore, and the one that answers them. Clients use
//! them where they cannot use Operations and VolumeBackups. On the masters, the crate `compat` translates.

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::{Deserialize, Serialize};

use super::{Record, annotate, annotation};
use crate::domain::volume_access::HOLD;

/// Annotation of a PVC: a [`BackupRequest`].
pub const BACKUP_REQUEST: &str = "backup.quorate.dev/request";
/// Annotation of a PVC: a [`Restore`].
pub const RESTORE: &str = "backup.quorate.dev/restore";
/// Annotation of a PVC, which only masters can write: a copy of its [`Record`].
pub const STATUS: &str = "backup.quorate.dev/status";
/// The name under which a restore holds back the PVC's pods.
pub const RESTORE_OPERATION: &str = "restore";

/// A request to back up now.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BackupRequest {
    pub id: String,
    /// Also read and verify the whole repository.
    pub verify: bool,
}

impl BackupRequest {
    /// The PVC's pending request. Any other value of the annotation asks for a plain backup.
    #[must_use]
    pub fn of(claim: &PersistentVolumeClaim) -> Option<Self> {
        let text = annotation(&claim.metadata, BACKUP_REQUEST)?;
        Some(serde_json::from_str(text).unwrap_or_default())
    }
}

/// A request to restore a PVC.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct Restore {
    /// Keeps a manifest that is applied again from repeating the restore.
    pub id: String,
    /// The backup's ID; `None`: the newest.
    pub backup: Option<String>,
    /// The PVC in the same namespace whose backups to use; `None`: this one.
    pub from: Option<String>,
    /// Where to create the volume; `None`: on the node of the present one.
    pub node: Option<String>,
    /// A node that the user has confirmed to be down, so that its pods may be force-deleted.
    pub lost_node: Option<String>,
    /// The present volume is lost: pods are held back from the start, and the restore is retried
    /// until it succeeds. Otherwise they run until the data is there, and a failure is final.
    pub recovery: bool,
}

impl Restore {
    /// The PVC's pending request.
    ///
    /// # Errors
    /// If the annotation is malformed.
    pub fn of(claim: &PersistentVolumeClaim) -> Result<Option<Self>, String> {
        let Some(text) = annotation(&claim.metadata, RESTORE) else { return Ok(None) };
        let invalid = |_| format!("invalid {RESTORE}; use `quorate volume restore`");
        serde_json::from_str(text).map(Some).map_err(invalid)
    }
}

/// Asks the leader to restore the PVC with this metadata.
pub fn request_restore(meta: &mut ObjectMeta, restore: &Restore) {
    annotate(meta, RESTORE, restore);
    if restore.recovery {
        let annotations = meta.annotations.get_or_insert_default();
        annotations.insert(HOLD.to_owned(), RESTORE_OPERATION.to_owned());
    }
}

/// Removes the request for a restore, and its hold.
pub fn clear_restore(meta: &mut ObjectMeta) {
    let Some(annotations) = &mut meta.annotations else { return };
    annotations.remove(RESTORE);
    if annotations.get(HOLD).is_some_and(|operation| operation == RESTORE_OPERATION) {
        annotations.remove(HOLD);
    }
}

/// A [`STATUS`] annotation that is not a record.
#[derive(Debug, thiserror::Error)]
#[error("the annotation {STATUS} cannot be read ({0})")]
pub struct UnreadableRecord(serde_json::Error);

impl Record {
    /// The copy in the PVC's annotation. It is empty if there is none, or only another PVC's.
    ///
    /// # Errors
    /// If the annotation is malformed.
    pub fn of(claim: &PersistentVolumeClaim) -> Result<Self, UnreadableRecord> {
        let stored = annotation(&claim.metadata, STATUS).map(serde_json::from_str::<Self>);
        let stored = stored.transpose().map_err(UnreadableRecord)?;
        let empty = Self::default().for_claim(Some(claim));
        Ok(stored.filter(|record| record.uid == empty.uid).unwrap_or(empty))
    }

    /// [`Self::of`], for which a malformed annotation is a doubt about the backups.
    #[must_use]
    pub fn copy_in(claim: &PersistentVolumeClaim) -> Self {
        Self::of(claim).unwrap_or_else(|error| {
            Self { check_error: Some(error.to_string()), ..Self::default() }.for_claim(Some(claim))
        })
    }

    /// Stores the copy in the PVC.
    pub fn store(&self, claim: &mut PersistentVolumeClaim) {
        annotate(&mut claim.metadata, STATUS, self);
    }
}
