//! A PVC's backup record. From cluster version 4 it is the status of a VolumeBackup, and the PVC's
//! annotation is a copy. A PVC without a VolumeBackup is read from that annotation, which migrates
//! what release 0.3 stored, also in a snapshot.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use quorate_objects::own::volume_backup::VolumeBackup;
use quorate_objects::volume_backup::{Job, Record, Restore, SECRET, Stage};
use quorate_objects::{kinds, time};

use super::{Claim, claim_name, find_claim, name_of, namespace_of};
use crate::framework::context::Context;
use crate::framework::error::ControllerError;
use crate::operations::runner::{Run, StepError, StepResult};

pub(super) fn read(context: &Context, claim: &Claim) -> StepResult<Record> {
    let copy = Record::of(claim).map_err(StepError::failed);
    let object = context.get::<VolumeBackup>(namespace_of(claim), name_of(claim));
    let Some(object) = object else { return copy };
    let (mut record, uid) = (object.status.clone(), claim.metadata.uid.clone().unwrap_or_default());
    if record.uid != uid {
        return Ok(record.inherited_by(uid));
    }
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
    store(context, namespace_of(claim), name_of(claim), record).await?;
    if changed != *claim {
        Box::pin(context.update(&changed)).await?;
    }
    Ok(())
}

/// It has no owner, because the backups outlive their PVC.
async fn store(
    context: &Context,
    namespace: &str,
    name: &str,
    status: Record,
) -> Result<(), ControllerError> {
    match context.get::<VolumeBackup>(namespace, name) {
        Some(old) if old.status != status => {
            let new = VolumeBackup { metadata: old.metadata.clone(), status };
            Box::pin(context.update_status(&new)).await?;
        }
        None if context.registry().has_own_kinds() && !context.is_terminating(namespace) => {
            let metadata = ObjectMeta {
                namespace: Some(namespace.to_owned()),
                name: Some(name.to_owned()),
                ..ObjectMeta::default()
            };
            Box::pin(context.create(&VolumeBackup { metadata, status })).await?;
        }
        _ => {}
    }
    Ok(())
}

/// The record of the operation's repository, whose PVC need not exist.
pub(super) fn of_repository(run: &Run) -> StepResult<Record> {
    if let Some(claim) = find_claim(run, claim_name(run)) {
        return read(run.context(), &claim);
    }
    let object = run.context().get::<VolumeBackup>(run.namespace(), claim_name(run));
    Ok(object.map(|it| it.status.clone().inherited_by(String::new())).unwrap_or_default())
}

/// Replaces the record that [`of_repository`] has returned.
pub(super) async fn replace(run: &Run, record: Record) -> StepResult {
    let (context, name) = (run.context(), claim_name(run));
    match find_claim(run, name) {
        Some(claim) => Ok(write(context, &claim, claim.metadata.clone(), record).await?),
        None => Ok(store(context, run.namespace(), name, record).await?),
    }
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
