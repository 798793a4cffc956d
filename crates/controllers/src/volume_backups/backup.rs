//! Backup jobs: when one starts, through which pod it reads the volume, and what it leaves in the
//! record.

use std::sync::Arc;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use quorate_objects::volume_backup::task::{Action, MAX_LISTED, Outcome, VERIFY_PARTS, Verify};
use quorate_objects::volume_backup::{
    BACKUP_REQUEST, Backup, BackupRequest, Job, Keep, POST_HOOK, PRE_HOOK, Policy, Problem, Record,
    Repository, Restore, Stage,
};
use quorate_objects::{fnv, pod, storage, time, volume_access};

use super::{
    POLL, Progress, QUEUED, VolumeBackups, failure, holder, name_of, namespace_of, shortened,
};
use crate::framework::controller::Requeue;
use crate::framework::error::ControllerError;

const WEEK_SECONDS: i64 = 7 * 24 * 3600;

impl VolumeBackups {
    /// Starts a backup if one is requested or due.
    pub(super) async fn start_backup(
        &self,
        claim: &PersistentVolumeClaim,
        mut record: Record,
    ) -> Result<Requeue, ControllerError> {
        let destination = self.destination_hash(claim).unwrap_or(record.destination.clone());
        if !record.destination.is_empty() && record.destination != destination {
            // What the record knows is true only of the previous destination.
            let Record { uid, restored, restore_error, .. } = record;
            let fresh = Record { uid, destination, restored, restore_error, ..Record::default() };
            return self.save(claim.clone(), &fresh).await;
        }
        let request = BackupRequest::of(claim).map(|request| request.id);
        if request.is_none() {
            let policy = Policy::of(claim, self.namespace(claim).as_deref());
            let Ok(Some(policy)) = policy else { return Ok(Requeue::Done) };
            if storage::volume_of(claim).is_none() || volume_access::hold_of(claim).is_some() {
                return Ok(Requeue::Done);
            }
            let now = time::timestamp();
            let wait =
                record.until_due(&policy, now).max(record.until_retry(&self.version(""), now));
            if !wait.is_zero() {
                return Ok(Requeue::After(wait));
            }
        }
        let (started, stage) = (time::now(), Stage::BackingUp);
        let mut job = Job { id: rand::random(), started, stage, request, pod: None, node: None };
        let checked = self.settings(claim).and_then(|_| self.place(claim, &mut job));
        if let Err(why) = checked {
            return self.finish_backup(claim, record, &job, failure(why)).await;
        }
        if !self.slots.acquire(namespace_of(claim), name_of(claim)) {
            return Ok(QUEUED);
        }
        (record.job, record.destination) = (Some(job), destination);
        self.save(claim.clone(), &record).await
    }

    /// See [`Record::destination`]; `None` without a valid destination.
    fn destination_hash(&self, claim: &PersistentVolumeClaim) -> Option<String> {
        let repository = self.destination().ok()?.repository(namespace_of(claim), name_of(claim));
        Some(format!("{:x}", fnv(repository.ok()?.root.as_bytes())))
    }

    fn settings(&self, claim: &PersistentVolumeClaim) -> Result<(Repository, Keep), String> {
        let destination = self.destination()?;
        if destination.read_only {
            return Err("the destination is read-only; see `quorate volume configure`".to_owned());
        }
        let repository = destination.repository(namespace_of(claim), name_of(claim))?;
        Ok((repository, Keep::of(claim, self.namespace(claim).as_deref())?))
    }

    /// Chooses a running pod of the PVC, preferably one with hooks, or else the node for a holder pod.
    fn place(&self, claim: &PersistentVolumeClaim, job: &mut Job) -> Result<(), String> {
        let mode = claim.spec.as_ref().and_then(|spec| spec.volume_mode.as_deref());
        if mode == Some("Block") {
            return Err("a PVC with the volumeMode Block cannot be backed up".to_owned());
        }
        if storage::volume_of(claim).is_none() {
            return Err("the PVC has no volume yet".to_owned());
        }
        if volume_access::hold_of(claim).is_some() {
            return Err("the PVC is being moved or restored".to_owned());
        }
        let mut users = self.context.list::<Pod>(Some(namespace_of(claim)));
        users.retain(|object| {
            let is_placed = pod::is_active(object) && pod::node_name(object).is_some();
            is_placed && volume_access::is_user(object, name_of(claim))
        });
        let is_running = |object: &Pod| pod::phase(object) == "Running";
        let best = users
            .iter()
            .max_by_key(|object| (is_running(object), has_hooks(object), pod::is_ready(object)));
        if let Some(starting) = best.filter(|best| !is_running(best) && has_hooks(best)) {
            // It would start to write while a holder pod's backup reads, without its hooks.
            let name = starting.metadata.name.as_deref().unwrap_or_default();
            return Err(format!("pod {name} has backup hooks, but is not running"));
        }
        job.pod = best.filter(|best| is_running(best)).and_then(|best| best.metadata.name.clone());
        // Elsewhere, a holder pod could take a ReadWriteOnce volume from a pod that is starting.
        let beside = best.and_then(|best| pod::node_name(best)).map(str::to_owned);
        job.node = beside.or_else(|| self.node_of(claim));
        job.node.as_deref().map_or(Ok(()), |node| self.check_node(node))
    }

    pub(super) async fn back_up(
        &self,
        claim: &PersistentVolumeClaim,
        record: Record,
        job: &Job,
    ) -> Result<Requeue, ControllerError> {
        if Restore::of(claim) != Ok(None) {
            // A restore does not wait for a backup, whose node may be gone.
            return self.save(claim.clone(), &Record { job: None, ..record }).await;
        }
        let (Ok(progress) | Err(progress)) = self.advance_backup(claim, &record, job).await;
        match self.settle(claim, progress) {
            Some(outcome) => self.finish_backup(claim, record, job, outcome).await,
            None => Ok(POLL),
        }
    }

    async fn advance_backup(
        &self,
        claim: &PersistentVolumeClaim,
        record: &Record,
        job: &Job,
    ) -> Result<Progress, Progress> {
        let (repository, keep) = self.settings(claim).map_err(Progress::failed)?;
        let object: Arc<Pod> = match &job.pod {
            Some(name) => {
                let found = self.context.get::<Pod>(namespace_of(claim), name);
                let stopped = || Progress::failed(format!("pod {name} was stopped"));
                found.filter(|found| pod::is_active(found)).ok_or_else(stopped)?
            }
            None => holder::holder(&self.context, claim, claim, job).await?,
        };
        let is_requested = BackupRequest::of(claim).is_some_and(|request| request.verify);
        let verify = verification(record, is_requested, job.started.0);
        let action = Action::Backup { time: time::now(), keep, verify };
        Ok(self.poll(job.id, (&*object, claim), repository, action).await)
    }

    async fn finish_backup(
        &self,
        claim: &PersistentVolumeClaim,
        mut record: Record,
        job: &Job,
        outcome: Outcome,
    ) -> Result<Requeue, ControllerError> {
        record.job = None;
        record.error = outcome.error.as_deref().map(shortened);
        if let Some(listed) = outcome.backups {
            if let Some(made) = listed.first().filter(|_| outcome.backup.is_some()) {
                let volume = storage::volume_of(claim).unwrap_or_default();
                record.note_series(volume, &made.series, job.request.is_some());
                let text =
                    record.recreated_after.clone().map(|id| Problem::Recreated(id).to_string());
                self.warn(claim, "VolumeRecreated", text.as_deref());
            }
            record.backups = with_sizes(listed, &record.backups);
        }
        if outcome.succeeded {
            // An empty volume satisfies its schedule. Without one, it still has no backup.
            if outcome.backup.is_some() || job.request.is_none() {
                record.last_success = Some(job.started.clone());
            }
            record.off_cluster = outcome.off_cluster;
            record.failures = 0;
        } else {
            self.count_failure(&mut record, "");
        }
        if let Some(verified) = outcome.verified {
            record.verify_error = verified.err().as_deref().map(shortened);
            match record.verify_error.as_deref() {
                None => record.last_verified = Some(job.started.clone()),
                error => self.warn(claim, "BackupVerificationFailed", error),
            }
        }
        self.warn(claim, "BackupFailed", record.error.as_deref());
        let mut changed = claim.clone();
        if BackupRequest::of(claim).map(|request| request.id) == job.request {
            changed.metadata.annotations.get_or_insert_default().remove(BACKUP_REQUEST);
        }
        self.save(changed, &record).await
    }
}

fn has_hooks(object: &Pod) -> bool {
    let Some(spec) = &object.spec else { return false };
    let containers = spec.containers.iter().chain(spec.init_containers.iter().flatten());
    let mut variables = containers.flat_map(|container| container.env.iter().flatten());
    variables.any(|variable| variable.name == PRE_HOOK || variable.name == POST_HOOK)
}

/// The first backup of each week verifies the next part of the data. After a failure, every backup
/// verifies all of it.
pub(super) fn verification(record: &Record, is_requested: bool, now: Timestamp) -> Option<Verify> {
    if is_requested || record.verify_error.is_some() {
        return Some(Verify::All);
    }
    let week = |time: Timestamp| time.as_second().div_euclid(WEEK_SECONDS);
    let part = u8::try_from(week(now).rem_euclid(VERIFY_PARTS.into())).unwrap_or_default();
    let last = record.last_verified.as_ref().map(|time| week(time.0));
    (last != Some(week(now))).then_some(Verify::Part(part + 1))
}

/// An agent measures only the backup that it makes.
fn with_sizes(mut listed: Vec<Backup>, known: &[Backup]) -> Vec<Backup> {
    listed.truncate(MAX_LISTED);
    for backup in &mut listed {
        let size = known.iter().find(|old| old.id == backup.id).and_then(|old| old.bytes);
        backup.bytes = backup.bytes.or(size);
    }
    listed
}
