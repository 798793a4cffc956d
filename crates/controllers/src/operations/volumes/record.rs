//! A PVC's backup record. From cluster version 4 it is the status of a VolumeBackup, and the PVC's
//! annotation is a copy. A PVC without a VolumeBackup is read from that annotation, which migrates
//! what release 0.3 stored, also in a snapshot.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use quorate_objects::own::volume_backup::{KIND, VolumeBackup};
use quorate_objects::volume_backup::{Job, Record, Restore, SECRET, Stage};
use quorate_objects::{kinds, pod, time};
use quorate_registry::Propagation;

use super::{Claim, claim_name, find_claim, name_of, namespace_of};
use crate::framework::context::Context;
use crate::framework::error::ControllerError;
use crate::operations::runner::{Run, StepError, StepResult};

pub(super) fn read(context: &Context, claim: &Claim) -> StepResult<Record> {
    let copy = Record::of(claim).map_err(StepError::failed);
    let object = context.get::<VolumeBackup>(namespace_of(claim), name_of(claim));
    let Some(object) = object.filter(|one| claim.metadata.uid.as_ref() == Some(&one.status.uid))
    else {
        return copy;
    };
    let mut record = object.status.clone();
    // A new request clears the last error in the copy, where its command waits for the next one.
    if Restore::of(claim) != Ok(None) && copy.is_ok_and(|copy| copy.restore_error.is_none()) {
        record.restore_error = None;
    }
    Ok(record)
}

/// Stores the record, and then the PVC with its copy and with `meta`.
pub(super) async fn write(
    context: &Context,
    claim: &Claim,
    meta: ObjectMeta,
    record: Record,
) -> Result<(), ControllerError> {
    let mut changed = Claim { metadata: meta, ..claim.clone() };
    record.store(&mut changed);
    let namespace = namespace_of(claim);
    match context.get::<VolumeBackup>(namespace, name_of(claim)) {
        Some(old) if old.status == record => {}
        Some(old) if old.status.uid == record.uid => {
            let new = VolumeBackup { metadata: old.metadata.clone(), status: record };
            Box::pin(context.update_status(&new)).await?;
        }
        // It belongs to an earlier PVC of this name.
        Some(old) => {
            Box::pin(context.delete(&KIND, &old.metadata, None, Propagation::Background)).await?
        }
        None if context.registry().has_own_kinds() && !context.is_terminating(namespace) => {
            let metadata = ObjectMeta {
                namespace: Some(namespace.to_owned()),
                name: claim.metadata.name.clone(),
                owner_references: Some(vec![pod::controller_reference(claim)]),
                ..ObjectMeta::default()
            };
            Box::pin(context.create(&VolumeBackup { metadata, status: record })).await?;
        }
        None => {}
    }
    if changed != *claim {
        Box::pin(context.update(&changed)).await?;
    }
    Ok(())
}

/// Changes the record and the annotations of the operation's PVC, if that still exists.
pub(super) async fn change(run: &Run, change: impl FnOnce(&mut Record, &mut Claim)) -> StepResult {
    let Some(claim) = find_claim(run, claim_name(run)) else { return Ok(()) };
    // No step, and no undo, can do anything about an unreadable record.
    let record = read(run.context(), &claim).map_err(|error| StepError::Aborted(error.to_string()));
    let (mut record, mut changed) = (record?, Claim::clone(&claim));
    change(&mut record, &mut changed);
    Ok(write(run.context(), &claim, changed.metadata, record).await?)
}

/// The operation as a record shows it.
pub(super) fn job(run: &Run, stage: Stage) -> Job {
    let (status, request) = (run.status(), run.spec().request.clone());
    let started = status.start_time.unwrap_or_else(time::now);
    Job { id: status.id, started, stage, request, pod: status.pod, node: status.node }
}

/// Removes the operation's job. Returns false if the record has another operation's.
pub(super) fn end_job(run: &Run, record: &mut Record) -> bool {
    record.job.take_if(|job| job.id == run.status().id);
    record.job.is_none()
}

/// See [`Record::failed_version`].
pub(super) fn version(context: &Context, request: &str) -> String {
    let secret = context.registry().cache().get(&kinds::SECRET, SECRET.0, SECRET.1);
    format!("{}/{request}", secret.map_or(0, |secret| secret.revision))
}

/// Starts or extends the backoff.
pub(super) fn count_failure(context: &Context, record: &mut Record, request: &str) {
    record.failures = record.failures.saturating_add(1);
    record.last_failure = Some(time::now());
    record.failed_version = version(context, request);
}
