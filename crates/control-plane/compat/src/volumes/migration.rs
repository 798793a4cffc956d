//! Migration of backup records. Release 0.3 kept a PVC's record, and the job in progress, only in an
//! annotation. They become a VolumeBackup and an Operation.

use k8s_openapi::api::core::v1::PersistentVolumeClaim as Claim;
use quorate_controllers::framework::{Context, ControllerError};
use quorate_controllers::operations::volumes::{StoredRecord, operations_on, source_of};
use quorate_objects::own::operation::{Operation, Phase, Status};
use quorate_objects::volume_backup::{BackupRequest, Job, Record, Restore, Stage};

use super::requests::{backup_of, defect, restore_of};

pub(crate) async fn migrate(context: &Context) -> Result<(), ControllerError> {
    for claim in context.list::<Claim>(None) {
        match Box::pin(convert(context, &claim)).await {
            // The adapter tries again.
            Err(ControllerError::Other(error) | ControllerError::NotFound(error)) => {
                let (namespace, name) = (&claim.metadata.namespace, &claim.metadata.name);
                tracing::warn!(
                    namespace,
                    name,
                    error,
                    "failed to migrate the backup record of a PVC"
                );
            }
            settled => settled?,
        }
    }
    Ok(())
}

/// Creates a missing VolumeBackup from the annotation, and an Operation for a job that has none.
pub(super) async fn convert(context: &Context, claim: &Claim) -> Result<(), ControllerError> {
    let mut stored = StoredRecord::of(context, claim)?;
    if !stored.exists() {
        stored.record = Record::copy_in(claim);
    }
    // The operation comes first, because a job without one is dropped from a VolumeBackup.
    if let Some(operation) = stored.record.job.clone().and_then(|job| resume(context, claim, job))
        && operations_on(context, claim).is_empty()
    {
        Box::pin(context.create(&operation)).await?;
    }
    stored.save(context).await
}

/// The operation that continues the job, unless its request was withdrawn in time.
fn resume(context: &Context, claim: &Claim, job: Job) -> Option<Operation> {
    let asked = Restore::of(claim).ok().flatten().filter(|it| job.request.as_ref() == Some(&it.id));
    let (mut operation, step) = match job.stage {
        Stage::BackingUp => {
            let verify = BackupRequest::of(claim).is_some_and(|request| request.verify);
            (backup_of(claim, job.request.map(|id| BackupRequest { id, verify })), "Save")
        }
        Stage::Restoring => (restore_of(claim, asked?), "Fill"),
        Stage::Swapping => {
            (restore_of(claim, Restore { id: job.request?, ..asked.unwrap_or_default() }), "Switch")
        }
    };
    operation.status = Status {
        phase: Phase::Running,
        step: Some(step.to_owned()),
        committed: job.stage == Stage::Swapping,
        start_time: Some(job.started),
        id: job.id,
        node: job.node,
        pod: job.pod,
        sources: vec![source_of(context, claim)],
        ..Status::default()
    };
    defect(&operation).is_none().then_some(operation)
}

/// For a rebuilt cluster, whose records may not have been migrated yet: removes the progress from the
/// PVC's annotation. Returns whether that speaks of backups.
pub fn reset_record_copy(claim: &mut Claim) -> bool {
    let mut record = Record::copy_in(claim);
    record.forget_progress();
    record.store(claim);
    record.may_have_backups()
}
