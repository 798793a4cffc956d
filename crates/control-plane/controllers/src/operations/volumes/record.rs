//! A PVC's backup record, which is the status of the VolumeBackup of the same name.

use std::sync::Arc;

use quorate_objects::own::volume_backup::VolumeBackup;
use quorate_objects::volume_backup::{Job, Record, SECRET, Stage};
use quorate_objects::{fnv, kinds, time};

use super::{Claim, claim_name, destination, find_claim, name_of, namespace_of};
use crate::framework::context::Context;
use crate::framework::error::ControllerError;
use crate::operations::runner::{Run, StepResult};

/// A record that was read from the cache, and can be written back.
#[derive(PartialEq)]
pub struct StoredRecord {
    /// Without a resourceVersion if it does not exist.
    object: Arc<VolumeBackup>,
    pub record: Record,
}

impl StoredRecord {
    /// The PVC's record, which is empty if it has no VolumeBackup.
    ///
    /// # Errors
    /// If that cannot be decoded.
    pub fn of(context: &Context, claim: &Claim) -> Result<Self, ControllerError> {
        Self::read(context, namespace_of(claim), name_of(claim), Some(claim))
    }

    /// The record of the operation's repository, whose PVC need not exist.
    pub(super) fn of_repository(run: &Run) -> Result<Self, ControllerError> {
        let (name, claim) = (claim_name(run), find_claim(run, claim_name(run)));
        Self::read(run.context(), run.namespace(), name, claim.as_deref())
    }

    fn read(
        context: &Context,
        namespace: &str,
        name: &str,
        claim: Option<&Claim>,
    ) -> Result<Self, ControllerError> {
        // It has no owner, because the backups outlive their PVC.
        let object = context.try_get::<VolumeBackup>(namespace, name)?.unwrap_or_else(|| {
            let mut new =
                VolumeBackup { status: Record::default().for_claim(claim), ..Default::default() };
            (new.metadata.namespace, new.metadata.name) =
                (Some(namespace.into()), Some(name.into()));
            Arc::new(new)
        });
        Ok(Self { record: object.status.clone().for_claim(claim), object })
    }

    /// Whether there is a VolumeBackup.
    #[must_use]
    pub fn exists(&self) -> bool {
        self.object.metadata.resource_version.is_some()
    }

    /// Writes the record if it has changed.
    ///
    /// # Errors
    /// If another write came first, or this one fails.
    pub async fn save(&self, context: &Context) -> Result<(), ControllerError> {
        if self.record == self.object.status {
            return Ok(());
        }
        let new =
            VolumeBackup { metadata: self.object.metadata.clone(), status: self.record.clone() };
        if self.exists() {
            Box::pin(context.update_status(&new)).await?;
        } else if !context.is_terminating(new.metadata.namespace.as_deref().unwrap_or_default()) {
            Box::pin(context.create(&new)).await?;
        }
        Ok(())
    }
}

/// Changes the record of the operation's PVC, if that still exists.
pub(super) async fn change(run: &Run, change: impl FnOnce(&mut Record, &Claim)) -> StepResult {
    run.context().caught_up().await?;
    let Some(claim) = find_claim(run, claim_name(run)) else { return Ok(()) };
    let mut stored = StoredRecord::of(run.context(), &claim)?;
    change(&mut stored.record, &claim);
    Ok(stored.save(run.context()).await?)
}

/// Makes the record one of the present destination. What it knows of another one is dropped.
pub(super) fn follow_destination(
    context: &Context,
    namespace: &str,
    name: &str,
    record: &mut Record,
) {
    let repository = destination(context).map(|it| it.repository(namespace, name));
    let Ok(Ok(repository)) = repository else { return };
    let hash = format!("{:x}", fnv(repository.root.as_bytes()));
    if !record.destination.is_empty() && record.destination != hash {
        let Record { uid, restored, restore_error, .. } = std::mem::take(record);
        *record = Record { uid, restored, restore_error, ..Record::default() };
    }
    record.destination = hash;
}

/// The operation as a record shows it.
pub(super) fn job(run: &Run, stage: Stage, request: Option<String>) -> Option<Job> {
    let status = run.status();
    let started = status.start_time.unwrap_or_else(time::now);
    Some(Job { id: status.id, started, stage, request, pod: status.pod, node: status.node })
}

/// Removes the operation's job. Returns false if the record has another operation's.
pub(super) fn end_job(run: &Run, record: &mut Record) -> bool {
    record.job.take_if(|job| job.id == run.status().id);
    record.job.is_none()
}

/// See [`Record::failed_version`]. `key` is empty for a backup, or else a [`restore_key`].
#[must_use]
pub fn version(context: &Context, key: &str) -> String {
    let secret = context.registry().cache().get(&kinds::SECRET, SECRET.0, SECRET.1);
    format!("{}/{key}", secret.map_or(0, |secret| secret.revision))
}

/// Identifies the failures of the restores that serve this request.
#[must_use]
pub fn restore_key(request: &str) -> String {
    format!("restore {request}")
}

/// Starts or extends the backoff.
pub(super) fn count_failure(context: &Context, record: &mut Record, key: &str) {
    record.failures = record.failures.saturating_add(1);
    record.last_failure = Some(time::now());
    record.failed_version = version(context, key);
}
