//! Adapter for the annotations of a PVC: creates an Operation for each request, removes the request
//! once it is served, and copies the VolumeBackup's status into the PVC.
//!
//! Invariant: a request goes in the same write that shows its outcome, because its client reads both at once.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use k8s_openapi::api::core::v1::PersistentVolumeClaim as Claim;
use parking_lot::Mutex;
use quorate_controllers::framework::{Context, Controller, ControllerError, Key, Requeue};
use quorate_controllers::operations::cancel;
use quorate_controllers::operations::volumes::{
    StoredRecord, claim_keys, obstacle, operations_on, restore_key, version,
};
use quorate_objects::own::operation::{self, BackUp, Operation, Phase, Type, Work};
use quorate_objects::volume_backup::{
    BACKUP_REQUEST, BackupRequest, Record, Restore, Stage, clear_restore,
};
use quorate_objects::{Errors, Typed as _, kinds, time};
use quorate_registry::ObjectEvent;

use super::migration::convert;

/// For a recovery, which waits for things that cause no event of its PVC.
const POLL: Requeue = Requeue::After(Duration::from_secs(2));
const MAX_ERROR_CHARS: usize = 1000;

fn operation_on(claim: &Claim, work: impl FnOnce(String) -> Work) -> Operation {
    let work = work(claim.metadata.name.clone().unwrap_or_default());
    Operation::new(claim.metadata.namespace.as_deref().unwrap_or_default(), work)
}

/// Without a request, it is a scheduled backup.
pub(super) fn backup_of(claim: &Claim, request: Option<BackupRequest>) -> Operation {
    let scheduled = request.is_none().then_some(true);
    let (request, verify) = request.map(|it| (it.id, it.verify)).unzip();
    operation_on(claim, |claim| Work::BackUpVolume(BackUp { claim, verify, scheduled, request }))
}

pub(super) fn restore_of(claim: &Claim, request: Restore) -> Operation {
    let Restore { id, backup, from, node, lost_node, .. } = request;
    operation_on(claim, |claim| {
        Work::RestoreVolume(operation::Restore {
            claim,
            backup,
            from,
            node,
            lost_node,
            request: Some(id),
        })
    })
}

/// Why an operation that was made from a user's annotation is invalid.
pub(super) fn defect(operation: &Operation) -> Option<String> {
    let mut errors = Errors::default();
    operation.validate(&mut errors);
    Some(format!("invalid request: {}", errors.0.first()?).chars().take(MAX_ERROR_CHARS).collect())
}

/// Whether a request went before the PVC showed its restore as `Swapping`. Its client then reports that
/// it has cancelled the restore, even if the operation is committed.
fn is_withdrawn(claim: &Claim, record: &Record) -> bool {
    let swapping = |record: &Record| record.job.clone().filter(|job| job.stage == Stage::Swapping);
    let asked = Restore::of(claim).ok().flatten().map(|request| request.id);
    swapping(record).is_some_and(|job| job.request.is_some() && job.request != asked)
        && swapping(&Record::copy_in(claim)).is_none()
}

/// Shows the stage `Swapping` in the PVC, in a write that conflicts with a withdrawal.
pub(crate) async fn confirm_switch(
    context: &Context,
    claim: &Claim,
) -> Result<bool, ControllerError> {
    let (record, mut shown) = (StoredRecord::of(context, claim)?.record, claim.clone());
    if is_withdrawn(claim, &record) {
        return Ok(false);
    }
    record.store(&mut shown);
    Box::pin(context.update(&shown)).await.map(|_| true)
}

/// One reconciliation: a PVC and its record as they are to be written, and its unfinished operations.
struct Draft<'a> {
    context: &'a Context,
    claim: Claim,
    record: &'a mut Record,
    operations: &'a [Arc<Operation>],
}

impl Draft<'_> {
    /// Returns the operation that the request needs now.
    fn restore(&mut self, request: Restore) -> Option<Operation> {
        let (context, record, key) = (self.context, &mut *self.record, restore_key(&request.id));
        let operation = restore_of(&self.claim, request.clone());
        let (defect, is_served) =
            (defect(&operation), record.restored.as_ref() == Some(&request.id));
        // The client would take the error of another restore for its own.
        if !is_served && record.failed_version.split_once('/').is_none_or(|(_, last)| last != key) {
            record.restore_error = None;
        }
        if !is_served && !request.recovery && (defect.is_some() || record.restore_error.is_some()) {
            record.restore_error = defect.or(record.restore_error.take());
            (record.restored, record.failures) = (Some(request.id), 0);
            clear_restore(&mut self.claim.metadata);
            return None;
        }
        if is_served && !record.is_restoring() {
            clear_restore(&mut self.claim.metadata);
        }
        if is_served || self.operations.iter().any(|one| one.is(Type::RestoreVolume)) {
            return None;
        }
        if request.recovery
            && let Work::RestoreVolume(spec) = &operation.spec.work
        {
            // It may wait for its node for days, so it does that outside the queue.
            if let Some(why) = defect.or_else(|| obstacle(context, &self.claim, spec)) {
                (record.restore_error, record.failures) = (Some(why), 0);
                return None;
            }
            let wait = record.until_retry(&version(context, &key), time::timestamp());
            if record.restore_error.is_some() && !wait.is_zero() {
                return None;
            }
        }
        Some(operation)
    }

    /// Returns the operation that the request needs now. `serving` is the last one that had a request.
    fn back_up(
        &mut self,
        request: BackupRequest,
        serving: Option<&Operation>,
    ) -> Option<Operation> {
        let last = serving.filter(|one| backup_request(one) == Some(&request.id));
        let is_served = last.is_some_and(|last| {
            let now = self.context.get::<Operation>(last.namespace(), last.name());
            // One that has made way for a restore has recorded nothing, and is repeated.
            let has_yielded = now.is_some_and(|now| {
                now.status.phase == Phase::Cancelled && now.status.error != self.record.error
            });
            !has_yielded && self.operations.iter().all(|one| one.name() != last.name())
        });
        let operation = backup_of(&self.claim, Some(request));
        let defect = defect(&operation);
        if is_served || defect.is_some() {
            self.record.error = defect.or(self.record.error.take());
            self.claim.metadata.annotations.get_or_insert_default().remove(BACKUP_REQUEST);
            return None;
        }
        (self.operations.is_empty() && Restore::of(&self.claim) == Ok(None)).then_some(operation)
    }
}

fn backup_request(operation: &Operation) -> Option<&String> {
    let Work::BackUpVolume(spec) = &operation.spec.work else { return None };
    spec.request.as_ref()
}

/// Keys are PVCs.
pub(super) struct Requests {
    context: Arc<Context>,
    /// The operation for each PVC's backup request. Finished ones do not tell, because requests may
    /// have equal IDs. A leader that never saw it unfinished makes another backup.
    serving: Mutex<HashMap<Key, Arc<Operation>>>,
}

impl Requests {
    pub fn new(context: Arc<Context>) -> Self {
        Self { context, serving: Mutex::default() }
    }

    /// Cancels the restores whose request is gone.
    async fn cancel_withdrawn(
        &self,
        request: Option<&Restore>,
        all: &[Arc<Operation>],
    ) -> Result<(), ControllerError> {
        for one in all.iter().filter(|one| !one.is_cancelled() && one.status.error.is_none()) {
            if let Work::RestoreVolume(operation::Restore { request: Some(id), .. }) =
                &one.spec.work
                && request.is_none_or(|request| request.id != *id)
            {
                cancel(&self.context, one).await?;
            }
        }
        Ok(())
    }
}

#[async_trait]
impl Controller for Requests {
    fn name(&self) -> &'static str {
        "volume-request"
    }

    fn keys_for_event(&self, event: &ObjectEvent) -> Vec<Key> {
        claim_keys(event)
    }

    fn all_keys(&self) -> Vec<Key> {
        self.context.keys(&kinds::PERSISTENT_VOLUME_CLAIM)
    }

    async fn reconcile(&self, key: &Key) -> Result<Requeue, ControllerError> {
        let context = &*self.context;
        let found = context.get::<Claim>(&key.namespace, &key.name);
        let Some(claim) = found.filter(|_| !context.is_terminating(&key.namespace)) else {
            self.serving.lock().remove(key);
            return Ok(Requeue::Done);
        };
        // In this order, so that the record shows the outcome of each operation that has finished.
        let (operations, mut stored) =
            (operations_on(context, &claim), StoredRecord::of(context, &claim)?);
        let copy = Record::copy_in(&claim);
        if !stored.exists() && copy != stored.record {
            return Box::pin(convert(context, &claim)).await.map(|()| Requeue::Done);
        }
        if let Some(one) = operations.iter().find(|one| backup_request(one).is_some()) {
            self.serving.lock().insert(key.clone(), Arc::clone(one));
        }
        let (restore, serving) = (Restore::of(&claim), self.serving.lock().get(key).cloned());
        let mut draft = Draft {
            context,
            claim: Claim::clone(&claim),
            record: &mut stored.record,
            operations: &operations,
        };
        let mut next =
            BackupRequest::of(&claim).and_then(|it| draft.back_up(it, serving.as_deref()));
        match &restore {
            Ok(Some(request)) => next = draft.restore(request.clone()),
            // A restore leaves the hold of a request, and a snapshot can bring one back.
            Ok(None) if operations.is_empty() => clear_restore(&mut draft.claim.metadata),
            Ok(None) => {}
            Err(why) => draft.record.restore_error = Some(why.clone()),
        }
        let (mut changed, restore) = (draft.claim, restore.ok().flatten());
        if copy != stored.record && !is_withdrawn(&claim, &stored.record) {
            stored.record.store(&mut changed);
        }
        self.cancel_withdrawn(restore.as_ref(), &operations).await?;
        stored.save(context).await?;
        if changed != *claim {
            Box::pin(context.update(&changed)).await?;
        }
        if BackupRequest::of(&changed).is_none() {
            self.serving.lock().remove(key);
        }
        if let Some(operation) = next {
            let created = Box::pin(context.create(&operation)).await?.typed::<Operation>()?;
            if backup_request(&created).is_some() {
                self.serving.lock().insert(key.clone(), created);
            }
        }
        Ok(if restore.is_some_and(|request| request.recovery) { POLL } else { Requeue::Done })
    }
}

#[cfg(test)]
#[path = "requests_test.rs"]
mod tests;
