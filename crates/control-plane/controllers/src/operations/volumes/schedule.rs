//! Volume backup controller: creates the operations that a PVC's schedule and the checks of its
//! repository call for, and removes what ended operations have left. It runs no step itself.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use k8s_openapi::api::core::v1::Namespace;
use quorate_objects::own::operation::{BackUp, Operation, Type, Work};
use quorate_objects::own::volume_backup::{self, VolumeBackup};
use quorate_objects::volume_access::{HOLD, hold_of, operation_of};
use quorate_objects::volume_backup::{Policy, RESTORE_OPERATION, Record, SECRET};
use quorate_objects::{kinds, time, volume_identity};
use quorate_registry::ObjectEvent;

use super::{
    Claim, StoredRecord, claim_keys, holder, name_of, namespace_of, operations_on, record,
    repository, volume_of,
};
use crate::framework::{Context, Controller, ControllerError, Key, Requeue, key_of};
use crate::operations::runner::cancel;

/// Keys are PVCs.
pub(crate) struct Schedules(pub Arc<Context>);

impl Schedules {
    /// The time until the schedule's next backup. That is due at once if the newest is not of this volume.
    fn until_backup(&self, claim: &Claim, record: &Record) -> Option<Duration> {
        let (context, now) = (&*self.0, time::timestamp());
        let parent = context.get::<Namespace>("", namespace_of(claim));
        let policy = Policy::of(claim, parent.as_deref()).ok()??;
        let volume = volume_of(context, claim).filter(|it| volume_identity::loss(it).is_none())?;
        let is_newest = record.backup_of(&volume) == record.backups.first();
        let due = if is_newest { record.until_due(&policy, now) } else { Duration::ZERO };
        Some(due.max(record.until_retry(&record::version(context, ""), now)))
    }

    /// Creates the operation that is due, or waits for the next.
    async fn start_due(&self, claim: &Claim, record: &Record) -> Result<Requeue, ControllerError> {
        let backup = self.until_backup(claim, record);
        let check = record
            .until_check(time::timestamp())
            .filter(|wait| !wait.is_zero() || repository::can_check(&self.0.list(None), record));
        let name = name_of(claim).to_owned();
        let work = match (backup, check) {
            (Some(Duration::ZERO), _) => Work::BackUpVolume(BackUp {
                claim: name,
                scheduled: Some(true),
                ..BackUp::default()
            }),
            (_, Some(Duration::ZERO)) => Work::CheckBackups { claim: name },
            _ => {
                return Ok(backup
                    .into_iter()
                    .chain(check)
                    .min()
                    .map_or(Requeue::Done, Requeue::After));
            }
        };
        Box::pin(self.0.create(&Operation::new(namespace_of(claim), work))).await?;
        Ok(Requeue::Done)
    }

    /// Deletes the record of a deleted PVC, once it lists nothing.
    async fn forget_if_empty(&self, key: &Key) -> Result<Requeue, ControllerError> {
        if let Some(object) = self.0.find::<VolumeBackup>(key)
            && object.status.backups.is_empty()
            && object.status.leftovers.is_empty()
        {
            self.0.remove(&volume_backup::KIND, &object.metadata).await?;
        }
        Ok(Requeue::Done)
    }

    /// A restore does not wait for a backup or a check, whose node may be gone.
    async fn cancel_superseded(&self, all: &[Arc<Operation>]) -> Result<Requeue, ControllerError> {
        let is_restoring = all.iter().any(|one| one.is(Type::RestoreVolume));
        for one in all {
            let yields = one.is(Type::BackUpVolume) || one.is(Type::CheckBackups);
            if is_restoring && yields && !one.is_cancelled() && one.status.error.is_none() {
                cancel(&self.0, one).await?;
            }
        }
        Ok(Requeue::Done)
    }
}

#[async_trait]
impl Controller for Schedules {
    fn name(&self) -> &'static str {
        "volume-backup"
    }

    fn keys_for_event(&self, event: &ObjectEvent) -> Vec<Key> {
        let Some(object) = &event.object else { return Vec::new() };
        if *object.kind == kinds::NAMESPACE {
            let all = self
                .0
                .registry()
                .cache()
                .list(&kinds::PERSISTENT_VOLUME_CLAIM, Some(object.name()));
            all.iter().map(|claim| key_of(claim)).collect()
        } else if *object.kind == kinds::SECRET && (object.namespace(), object.name()) == SECRET {
            self.all_keys()
        } else {
            claim_keys(event)
        }
    }

    fn all_keys(&self) -> Vec<Key> {
        self.0.keys(&kinds::PERSISTENT_VOLUME_CLAIM)
    }

    async fn reconcile(&self, key: &Key) -> Result<Requeue, ControllerError> {
        let context = &*self.0;
        let Some(claim) = context.try_get::<Claim>(&key.namespace, &key.name)? else {
            return self.forget_if_empty(key).await;
        };
        // Both are read before the operations, so neither can be the work of one that has just begun.
        let (mut stored, mut leftovers) =
            (StoredRecord::of(context, &claim)?, holder::temporary(context, &claim));
        let operations = operations_on(context, &claim);
        if !operations.is_empty() {
            return self.cancel_superseded(&operations).await;
        }
        if stored != StoredRecord::of(context, &claim)? {
            // One has just ended. The record's event brings the next reconciliation.
            return Ok(Requeue::Done);
        }
        // Without a VolumeBackup, a restore's objects may belong to a job that is yet to be migrated.
        leftovers.retain(|one| {
            stored.exists() || operation_of(one.meta.labels.as_ref()) != Some(RESTORE_OPERATION)
        });
        holder::delete(context, leftovers, false).await?;
        // A terminating PVC can still be backed up, but a terminating namespace takes no operation.
        if context.is_terminating(&key.namespace) {
            return Ok(Requeue::Done);
        }
        stored.record.job = None;
        if !stored.record.destination.is_empty() {
            record::follow_destination(context, &key.namespace, &key.name, &mut stored.record);
        }
        stored.save(context).await?;
        match hold_of(&claim) {
            None => return self.start_due(&claim, &stored.record).await,
            // Such a hold can come back with a snapshot.
            Some(holder::MOVE_OPERATION) => {
                let mut released = Claim::clone(&claim);
                released.metadata.annotations.get_or_insert_default().remove(HOLD);
                Box::pin(context.update(&released)).await?;
            }
            Some(_) => {}
        }
        Ok(Requeue::Done)
    }
}
