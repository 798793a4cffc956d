//! Requests for a backup or a restore: annotations of a PVC that the leader removes when it is done.

use k8s_openapi::api::core::v1::{Namespace, PersistentVolumeClaim};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::{Deserialize, Serialize};

use super::{Policy, Record, annotate, annotation};
use crate::domain::storage;
use crate::domain::volume_access::HOLD;

/// Annotation of a PVC: a [`BackupRequest`].
pub const BACKUP_REQUEST: &str = "backup.quorate.dev/request";
/// Annotation of a PVC: a [`Restore`].
pub const RESTORE: &str = "backup.quorate.dev/restore";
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

/// For a cluster that was rebuilt from a snapshot: holds back the PVC's pods until its newest backup
/// is restored. Returns false, and changes nothing, if the PVC can have no backup.
pub fn request_recovery(claim: &mut PersistentVolumeClaim, namespace: Option<&Namespace>) -> bool {
    // A record that cannot be read may have listed backups.
    let (uid, record) = (claim.metadata.uid.clone().unwrap_or_default(), Record::of(claim));
    let is_unreadable = record.is_err();
    let record = record.unwrap_or(Record { uid, ..Record::default() });
    // The first backup may be younger than the snapshot.
    let is_scheduled =
        storage::volume_of(claim).is_some() && matches!(Policy::of(claim, namespace), Ok(Some(_)));
    // The record forgets its backups when the destination changes, even if it is changed back.
    let is_known = is_unreadable || !record.backups.is_empty() || !record.destination.is_empty();
    if claim.metadata.deletion_timestamp.is_some() || !(is_known || is_scheduled) {
        return false;
    }
    Record { job: None, restored: None, restore_error: None, failures: 0, ..record }.store(claim);
    request_restore(&mut claim.metadata, &Restore { recovery: true, ..Restore::default() });
    true
}
