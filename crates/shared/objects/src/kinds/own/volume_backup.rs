//! VolumeBackup kind: the record of each PVC, and table columns.

use std::collections::HashMap;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;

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

/// Looks up the record of a PVC among `all`. Of two objects with one name, the later one counts.
pub fn records<'a>(
    all: impl IntoIterator<Item = &'a VolumeBackup>,
) -> impl Fn(&PersistentVolumeClaim) -> Record {
    let entry =
        |one: &'a VolumeBackup| ((&one.metadata.namespace, &one.metadata.name), &one.status);
    let all: HashMap<_, _> = all.into_iter().map(entry).collect();
    move |claim| {
        let found = all.get(&(&claim.metadata.namespace, &claim.metadata.name));
        found.copied().cloned().unwrap_or_default().for_claim(Some(claim))
    }
}

impl VolumeBackup {
    /// The copy in the PVC's annotation, for a client that may not read the object.
    #[must_use]
    pub fn copy_in(claim: &PersistentVolumeClaim) -> Self {
        let mut copy = Self { status: Record::copy_in(claim), ..Self::default() };
        copy.metadata.namespace.clone_from(&claim.metadata.namespace);
        copy.metadata.name.clone_from(&claim.metadata.name);
        copy
    }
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
