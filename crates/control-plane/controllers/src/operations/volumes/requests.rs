//! Volume backup controller: creates operations from a PVC's schedule, and is the adapter for the
//! annotations of release 0.3, which are requests and the job in the record. It runs no step itself.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use k8s_openapi::api::core::v1::Namespace;
use quorate_objects::own::operation::{self, Operation, Phase, Spec, Status, Type};
use quorate_objects::own::volume_backup::VolumeBackup;
use quorate_objects::volume_access::{self, HOLD};
use quorate_objects::volume_backup::{
    BACKUP_REQUEST, BackupRequest, Job, Policy, RESTORE_OPERATION, Record, Restore, SECRET, Stage,
    clear_restore,
};
use quorate_objects::{Errors, Typed as _, kinds, own, time, volume_identity};
use quorate_registry::{ObjectEvent, Propagation};

use super::{
    Claim, backup, holder, name_of, namespace_of, record, repository, restore, source_of, volume_of,
};
use crate::framework::context::key_of;
use crate::framework::controller::{Controller, Requeue};
use crate::framework::error::ControllerError;
use crate::framework::queue::Key;
use crate::operations::runner::Journal;

/// For a PVC that waits for something that causes no event.
const POLL: Requeue = Requeue::After(Duration::from_secs(2));
const MAX_ERROR_CHARS: usize = 1000;

/// Keys are PVCs.
pub(crate) struct Requests(pub Arc<Journal>);

fn backup_of(claim: &Claim, request: Option<BackupRequest>) -> Operation {
    let spec = Spec {
        claims: Some(vec![name_of(claim).to_owned()]),
        scheduled: request.is_none().then_some(true),
        verify: request.as_ref().map(|request| request.verify),
        request: request.map(|request| request.id),
        ..Spec::of(Type::BackUpVolume)
    };
    Operation::new(namespace_of(claim), spec)
}

fn restore_of(
    claim: &Claim,
    Restore { id, backup, from, node, lost_node, .. }: Restore,
) -> Operation {
    let (claims, request) = (Some(vec![name_of(claim).to_owned()]), Some(id));
    let spec =
        Spec { claims, request, backup, from, node, lost_node, ..Spec::of(Type::RestoreVolume) };
    Operation::new(namespace_of(claim), spec)
}

/// Why an operation that was made from a user's annotation is invalid.
fn defect(operation: &Operation) -> Option<String> {
    let mut errors = Errors::default();
    operation.validate(&mut errors);
    errors
        .0
        .first()
        .map(|error| format!("invalid request: {error}").chars().take(MAX_ERROR_CHARS).collect())
}

/// A PVC without unfinished operations, and what is to change about it.
struct Idle<'a> {
    requests: &'a Requests,
    claim: Claim,
    record: Record,
}

enum Next {
    Create(Box<Operation>),
    Wait(Requeue),
}

impl Idle<'_> {
    /// The operation that continues the record's job, unless its request was withdrawn in time.
    fn resume(&self, job: Job) -> Option<Operation> {
        let claim = &self.claim;
        let asked =
            Restore::of(claim).ok().flatten().filter(|it| job.request.as_ref() == Some(&it.id));
        let (mut operation, step) = match job.stage {
            Stage::BackingUp => {
                let verify = BackupRequest::of(claim).is_some_and(|request| request.verify);
                (backup_of(claim, job.request.map(|id| BackupRequest { id, verify })), backup::SAVE)
            }
            Stage::Restoring => (restore_of(claim, asked?), restore::FILL),
            Stage::Swapping => {
                let request = Restore { id: job.request?, ..asked.unwrap_or_default() };
                (restore_of(claim, request), restore::SWITCH)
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
            sources: vec![source_of(&self.requests.0.context, claim)],
            ..Status::default()
        };
        defect(&operation).is_none().then_some(operation)
    }

    fn restore(&mut self, request: Restore) -> Next {
        let Self { requests, claim, record } = self;
        let (context, operation) = (&*requests.0.context, restore_of(claim, request.clone()));
        let mut obstacle = defect(&operation);
        if obstacle.is_some() && !request.recovery {
            (record.restored, record.restore_error) = (Some(request.id.clone()), obstacle.clone());
        }
        if record.restored.as_ref() == Some(&request.id) {
            clear_restore(&mut claim.metadata);
            return Next::Wait(Requeue::Done);
        }
        if request.recovery {
            // It may wait for its node for days, so it does that outside the queue.
            let source = restore::source(context, claim, &operation.spec);
            let checked = source.and_then(|_| restore::target(context, claim, &operation.spec));
            obstacle = obstacle.or(checked.err().map(|why| why.to_string()));
            if obstacle.is_some() {
                (record.restore_error, record.failures) = (obstacle, 0);
                return Next::Wait(POLL);
            }
            let wait =
                record.until_retry(&record::version(context, &request.id), time::timestamp());
            if record.restore_error.is_some() && !wait.is_zero() {
                return Next::Wait(POLL);
            }
        }
        Next::Create(Box::new(operation))
    }

    fn back_up(&mut self) -> Next {
        let Self { requests, claim, record } = self;
        let context = &*requests.0.context;
        // Such a hold can come back with a snapshot.
        if matches!(volume_access::hold_of(claim), Some(holder::MOVE_OPERATION | RESTORE_OPERATION))
        {
            claim.metadata.annotations.get_or_insert_default().remove(HOLD);
        }
        if !record.destination.is_empty() {
            backup::follow_destination(context, namespace_of(claim), name_of(claim), record);
        }
        let operation = backup_of(claim, BackupRequest::of(claim));
        if let Some(why) = defect(&operation) {
            record.error = Some(why);
            claim.metadata.annotations.get_or_insert_default().remove(BACKUP_REQUEST);
            return Next::Wait(Requeue::Done);
        }
        let backup = if operation.spec.request.is_some() {
            Some(Duration::ZERO)
        } else {
            self.until_scheduled()
        };
        let check = self
            .record
            .until_check(time::timestamp())
            .filter(|_| repository::can_check(&self.requests.0.context, &self.record));
        match (backup, check) {
            (Some(Duration::ZERO), _) => Next::Create(Box::new(operation)),
            (_, Some(Duration::ZERO)) => {
                let spec = Spec { claims: operation.spec.claims, ..Spec::of(Type::CheckBackups) };
                Next::Create(Box::new(Operation::new(namespace_of(&self.claim), spec)))
            }
            _ => Next::Wait(
                backup.into_iter().chain(check).min().map_or(Requeue::Done, Requeue::After),
            ),
        }
    }

    /// The time until the schedule's next backup. That is due at once if the newest is not of this volume.
    fn until_scheduled(&self) -> Option<Duration> {
        let (context, claim, record) = (&*self.requests.0.context, &self.claim, &self.record);
        let policy =
            Policy::of(claim, context.get::<Namespace>("", namespace_of(claim)).as_deref())
                .ok()??;
        let volume = volume_of(context, claim).filter(|it| {
            volume_access::hold_of(claim).is_none() && volume_identity::loss(it).is_none()
        })?;
        let (now, is_newest) =
            (time::timestamp(), record.backup_of(&volume) == record.backups.first());
        let due = if is_newest { record.until_due(&policy, now) } else { Duration::ZERO };
        Some(due.max(record.until_retry(&record::version(context, ""), now)))
    }
}

impl Requests {
    /// Deletes the record of a deleted PVC, once it lists nothing.
    async fn forget_if_empty(&self, key: &Key) -> Result<Requeue, ControllerError> {
        let context = &self.0.context;
        if let Some(object) = context.get::<VolumeBackup>(&key.namespace, &key.name)
            && object.status.backups.is_empty()
            && object.status.leftovers.is_empty()
        {
            context
                .delete(&own::volume_backup::KIND, &object.metadata, None, Propagation::Background)
                .await?;
        }
        Ok(Requeue::Done)
    }

    /// A restore does not wait for a backup, whose node may be gone.
    async fn cancel_superseded(
        &self,
        claim: &Claim,
        all: &[Arc<Operation>],
    ) -> Result<(), ControllerError> {
        let is_restoring =
            Restore::of(claim) != Ok(None) || all.iter().any(|it| it.is(Type::RestoreVolume));
        for operation in all {
            let is_superseded = match operation.spec.type_ {
                Some(Type::BackUpVolume | Type::CheckBackups) => is_restoring,
                _ => restore::is_withdrawn(claim, &operation.spec),
            };
            if is_superseded && !operation.is_cancelled() && operation.status.error.is_none() {
                self.0.cancel(operation).await?;
            }
        }
        Ok(())
    }

    async fn reconcile_idle(
        &self,
        claim: &Claim,
        record: Record,
    ) -> Result<Requeue, ControllerError> {
        let context = &self.0.context;
        let is_known = record != Record { uid: record.uid.clone(), ..Record::default() };
        let mut idle = Idle { requests: self, claim: claim.clone(), record: record.clone() };
        if let Some(operation) = idle.record.job.take().and_then(|job| idle.resume(job)) {
            return Box::pin(self.0.create(operation)).await.map(|()| POLL);
        }
        let next = match Restore::of(claim) {
            Ok(Some(request)) => idle.restore(request),
            Ok(None) => idle.back_up(),
            Err(why) => {
                idle.record.restore_error = Some(why.to_string());
                Next::Wait(Requeue::Done)
            }
        };
        if is_known || idle.record != record || idle.claim != *claim {
            record::write(context, claim, idle.claim.metadata, idle.record).await?;
        }
        match next {
            Next::Create(operation) => Box::pin(self.0.create(*operation)).await.map(|()| POLL),
            Next::Wait(requeue) => Ok(requeue),
        }
    }

    fn claims(&self, namespace: Option<&str>) -> Vec<Key> {
        let all =
            self.0.context.registry().cache().list(&kinds::PERSISTENT_VOLUME_CLAIM, namespace);
        all.iter().map(|object| key_of(object)).collect()
    }
}

#[async_trait]
impl Controller for Requests {
    fn name(&self) -> &'static str {
        "volume-backup"
    }

    fn keys_for_event(&self, event: &ObjectEvent) -> Vec<Key> {
        let Some(object) = &event.object else { return Vec::new() };
        let kind = &kinds::PERSISTENT_VOLUME_CLAIM;
        let key =
            |name: &str| Key { kind, namespace: object.namespace().into(), name: name.into() };
        if [kind, &own::volume_backup::KIND].contains(&object.kind) {
            vec![key(object.name())]
        } else if *object.kind == operation::KIND {
            let found = object.typed::<Operation>();
            found.iter().flat_map(|it| it.spec.claims()).map(|name| key(name)).collect()
        } else if *object.kind == kinds::NAMESPACE {
            self.claims(Some(object.name()))
        } else if *object.kind == kinds::SECRET && (object.namespace(), object.name()) == SECRET {
            self.claims(None)
        } else {
            Vec::new()
        }
    }

    fn all_keys(&self) -> Vec<Key> {
        self.claims(None)
    }

    async fn reconcile(&self, key: &Key) -> Result<Requeue, ControllerError> {
        let context = &self.0.context;
        let read = || context.get::<Claim>(&key.namespace, &key.name);
        let Some(claim) = read() else { return self.forget_if_empty(key).await };
        // Both are read before the operations, so neither can be the work of one that has just begun.
        let (record, leftovers) =
            (record::read(context, &claim), holder::temporary(context, &claim));
        let mut operations = self.0.unfinished(Some(&key.namespace));
        operations.retain(|one| one.spec.claims().contains(&key.name));
        if read().as_ref() != Some(&claim) {
            // One may have just ended. The PVC's event brings the next reconciliation.
            return Ok(Requeue::Done);
        }
        if !operations.is_empty() {
            self.cancel_superseded(&claim, &operations).await?;
            return Ok(if self.0.is_in_memory() { POLL } else { Requeue::Done });
        }
        // A terminating PVC can still be backed up, but a terminating namespace takes no operation.
        let is_deleting = context.is_terminating(&key.namespace);
        if is_deleting || record.as_ref().is_ok_and(|record| record.job.is_none()) {
            holder::delete(context, leftovers, false).await?;
        }
        match record {
            Ok(record) if !is_deleting => Box::pin(self.reconcile_idle(&claim, record)).await,
            // `status` reports a record that cannot be read.
            _ => Ok(Requeue::Done),
        }
    }
}
