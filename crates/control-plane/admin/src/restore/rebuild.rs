//! The first start of a cluster that `init --from-snapshot` has rebuilt: requests the restore of its
//! volumes. In a rehearsal, it makes volume backups read-only, and removes the receivers and the
//! destination of cluster backups.
//!
//! `init` asks for each with a file in the data directory. The master serves nobody and runs no
//! controller until both are done, so no pod starts on an empty volume and nothing is written to
//! another cluster's repositories, whichever process dies in between.

use std::fs::{self, File};
use std::path::Path;
use std::time::Duration;

use k8s_openapi::api::core::v1::{Namespace, PersistentVolumeClaim, Secret};
use quorate_health::receivers;
use quorate_objects::own::operation::{Operation, Phase};
use quorate_objects::own::volume_backup::VolumeBackup;
use quorate_objects::volume_backup::{Policy, Restore};
use quorate_objects::{kinds, own, storage, volume_backup};
use quorate_registry::{Consistency, DeleteOptions, Registry, WriteOptions};
use quorate_store::SharedStore;

use crate::backup::forget_destination;
use crate::{AdminError, Result};

/// The file of `init --restore-volumes`.
const RESTORE_VOLUMES_MARKER: &str = "restore-volumes";
/// The file of `init --rehearsal`.
const REHEARSAL_MARKER: &str = "rehearsal";
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Resets the backup record that a snapshot has in the PVC itself, and returns whether it speaks of backups.
type ResetCopy = fn(&mut PersistentVolumeClaim) -> bool;

/// Does what `init` has asked for, and retries until it succeeds. On any other start it returns at
/// once.
pub async fn finish_rebuild(
    data_dir: &Path,
    store: &SharedStore,
    registry: &Registry,
    reset_copy: ResetCopy,
) {
    while let Err(error) = Box::pin(attempt(data_dir, store, registry, reset_copy)).await {
        tracing::warn!(%error, "failed to prepare the volumes of a rebuilt cluster; retrying");
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

async fn attempt(
    data_dir: &Path,
    store: &SharedStore,
    registry: &Registry,
    reset_copy: ResetCopy,
) -> Result<()> {
    // The pods of a restored webhook cannot be running yet.
    let options = WriteOptions { skip_plugins: true, ..WriteOptions::default() };
    if data_dir.join(REHEARSAL_MARKER).exists() {
        registry.sync_cache(Consistency::Linearizable).await?;
        Box::pin(forbid_writes(registry, &options)).await?;
        Box::pin(forget_destination(store, registry)).await?;
        Box::pin(remove_receivers(registry)).await?;
        clear(data_dir, REHEARSAL_MARKER)?;
    }
    if data_dir.join(RESTORE_VOLUMES_MARKER).exists() {
        registry.sync_cache(Consistency::Linearizable).await?;
        Box::pin(request_restores(registry, &options, reset_copy)).await?;
        clear(data_dir, RESTORE_VOLUMES_MARKER)?;
    }
    Ok(())
}

async fn forbid_writes(registry: &Registry, options: &WriteOptions) -> Result<()> {
    let (namespace, name) = volume_backup::SECRET;
    let mark = |secret: &mut Secret| {
        let annotations = secret.metadata.annotations.get_or_insert_default();
        annotations.insert(volume_backup::READ_ONLY.to_owned(), "true".to_owned());
        true
    };
    match registry.modify(&kinds::SECRET, namespace, name, options, mark).await {
        Err(error) if !error.is_not_found() => Err(error.into()),
        _ => Ok(()),
    }
}

/// A copy's findings would be false alarms, and its heartbeats would hide the original's failure.
async fn remove_receivers(registry: &Registry) -> Result<()> {
    let (namespace, name) = receivers::SECRET;
    let options = DeleteOptions { skip_plugins: true, ..DeleteOptions::default() };
    if registry.cache().get(&kinds::SECRET, namespace, name).is_some() {
        registry.delete(&kinds::SECRET, namespace, name, &options).await?;
    }
    Ok(registry.sync_cache(Consistency::Linearizable).await?)
}

/// Holds back the pods of each PVC that may have backups, until the newest is restored.
async fn request_restores(
    registry: &Registry,
    options: &WriteOptions,
    reset_copy: ResetCopy,
) -> Result<()> {
    Box::pin(forget_progress(registry, options)).await?;
    let kind = &kinds::PERSISTENT_VOLUME_CLAIM;
    for object in registry.cache().list(kind, None) {
        let (namespace, name) = (object.namespace(), object.name());
        let parent = registry.cache().get(&kinds::NAMESPACE, "", namespace);
        let parent = parent.and_then(|parent| parent.typed::<Namespace>().ok());
        let stored = registry.cache().get(&own::volume_backup::KIND, namespace, name);
        let is_known = stored.is_some_and(|it| {
            it.typed::<VolumeBackup>().ok().is_none_or(|it| it.status.may_have_backups())
        });
        let request = |claim: &mut PersistentVolumeClaim| {
            // The first backup may be younger than the snapshot.
            let is_scheduled = storage::volume_of(claim).is_some()
                && matches!(Policy::of(claim, parent.as_deref()), Ok(Some(_)));
            let has_backups = reset_copy(claim) || is_known || is_scheduled;
            volume_backup::request_restore(
                &mut claim.metadata,
                &Restore { recovery: true, ..Restore::default() },
            );
            has_backups && claim.metadata.deletion_timestamp.is_none()
        };
        match registry.modify(kind, namespace, name, options, request).await {
            Ok(_) => {}
            Err(error) if error.retryable() || error.is_conflict() => return Err(error.into()),
            // One invalid PVC must not keep the whole cluster down.
            Err(error) => {
                tracing::error!(namespace, name, %error, "failed to request the restore of a PVC");
            }
        }
    }
    Ok(())
}

/// Ends the snapshot's operations, whose volumes are lost.
async fn forget_progress(registry: &Registry, options: &WriteOptions) -> Result<()> {
    let end = |operation: &mut Operation| {
        let is_open = !operation.status.phase.is_finished();
        operation.status.phase = Phase::Failed;
        operation.status.error = Some("the cluster was rebuilt from a snapshot".to_owned());
        is_open
    };
    for one in registry.cache().list(&own::operation::KIND, None) {
        registry.modify_status(one.kind, one.namespace(), one.name(), options, end).await?;
    }
    let reset = |object: &mut VolumeBackup| {
        object.status.forget_progress();
        true
    };
    for one in registry.cache().list(&own::volume_backup::KIND, None) {
        registry.modify_status(one.kind, one.namespace(), one.name(), options, reset).await?;
    }
    Ok(())
}

/// Durably, because a request that returned after a power cut would restore over newer data.
fn clear(data_dir: &Path, marker: &str) -> Result<()> {
    let path = data_dir.join(marker);
    let removed = fs::remove_file(&path).and_then(|()| File::open(data_dir)?.sync_all());
    removed.map_err(|e| AdminError::Failed(format!("cannot remove {}: {e}", path.display())))
}

#[cfg(test)]
#[path = "rebuild_test.rs"]
mod tests;
