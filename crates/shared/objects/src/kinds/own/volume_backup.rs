//! VolumeBackup kind: table columns.

use jiff::Timestamp;

use super::define::define;
use crate::domain::volume_backup::Record;
use crate::kind::{Typed, kind};
use crate::values::time;

kind!(VolumeBackup {
    singular: "volumebackup",
    has_status: true,
    // It describes a repository, which no restore changes.
    on_restore: Keep,
    columns: ["NAME", "BACKUPS", "LAST", "VERIFIED", "ERROR"],
});

define! {
    /// The backups of the PVC with the same name. The leader creates it, and it outlives a PVC that has backups.
    VolumeBackup("volumebackups", NamespaceResourceScope) { status: Record }
}

impl Typed for VolumeBackup {
    fn cells(&self, now: Timestamp) -> Vec<String> {
        let record = &self.status;
        let age =
            |at: Option<Timestamp>| at.map_or_else(|| "<none>".into(), |at| time::age(at, now));
        let error =
            record.error.as_ref().or(record.verify_error.as_ref()).or(record.check_error.as_ref());
        vec![
            record.backups.len().to_string(),
            age(record.backups.first().map(|backup| backup.time.0)),
            age(record.last_verified.as_ref().map(|time| time.0)),
            error.and_then(|text| text.lines().next()).unwrap_or_default().to_owned(),
        ]
    }
}
