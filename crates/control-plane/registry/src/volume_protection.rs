//! The data protection of all PVCs, from the watch cache, for the metrics and the dashboard.

use std::sync::Arc;

use k8s_openapi::api::core::v1::{Namespace, PersistentVolume, PersistentVolumeClaim};
use quorate_objects::own::volume_backup::{VolumeBackup, records};
use quorate_objects::volume_protection::{Protection, assess};
use quorate_objects::{Typed, time};

use crate::Cache;

impl Cache {
    /// Reads every PVC and its backup record, so call it on a blocking thread.
    #[must_use]
    pub fn volume_protection(&self) -> Vec<Protection> {
        let claims = decoded::<PersistentVolumeClaim>(self);
        let (volumes, namespaces) = (decoded::<PersistentVolume>(self), decoded::<Namespace>(self));
        let backups = decoded::<VolumeBackup>(self);
        assess(
            claims.iter().map(|claim| &**claim),
            volumes.iter().map(|volume| &**volume),
            namespaces.iter().map(|namespace| &**namespace),
            records(backups.iter().map(|one| &**one)),
            time::timestamp(),
        )
    }
}

fn decoded<T: Typed>(cache: &Cache) -> Vec<Arc<T>> {
    cache.list(T::kind(), None).iter().filter_map(|object| object.typed().ok()).collect()
}
