//! Restore jobs: fill a staging PVC, then give its volume to the PVC. No pod can therefore see a
//! partial restore, and the previous volume is retained unchanged.

use k8s_openapi::api::core::v1::{Node, PersistentVolumeClaim, Pod};
use quorate_objects::volume_access::{self, HOLD};
use quorate_objects::volume_backup::task::Action;
use quorate_objects::volume_backup::{
    Job, RESTORE_OPERATION, Record, Repository, Restore, Stage, clear_restore,
};
use quorate_objects::{affinity, fnv, kinds, node, pod, storage, time};
use quorate_registry::{EventType, Propagation};

use super::{POLL, Progress, QUEUED, VolumeBackups, holder, name_of, namespace_of, shortened};
use crate::framework::controller::Requeue;
use crate::framework::error::ControllerError;
use crate::storage::swap_volume;

impl VolumeBackups {
    pub(super) async fn start_restore(
        &self,
        claim: &PersistentVolumeClaim,
        mut record: Record,
        request: Result<Restore, String>,
    ) -> Result<Requeue, ControllerError> {
        let request = match request {
            Ok(request) => request,
            Err(why) => return self.postpone(claim, record, why).await,
        };
        if record.restored.as_ref() == Some(&request.id) {
            let mut changed = claim.clone();
            clear_restore(&mut changed.metadata);
            return self.save(changed, &record).await;
        }
        let wait = record.until_retry(&self.version(&request.id), time::timestamp());
        if request.recovery && record.restore_error.is_some() && !wait.is_zero() {
            return Ok(Requeue::After(wait));
        }
        let node = match self.source(claim, &request).and_then(|_| self.target(claim, &request)) {
            Ok(node) => node,
            Err(why) if request.recovery => return self.postpone(claim, record, why).await,
            Err(why) => return self.end_restore(claim, record, &request.id, Some(why)).await,
        };
        if !self.slots.acquire(namespace_of(claim), name_of(claim)) {
            return Ok(QUEUED);
        }
        let (started, stage, request) = (time::now(), Stage::Restoring, Some(request.id));
        record.job = Some(Job { id: rand::random(), started, stage, request, pod: None, node });
        record.restore_error = None;
        self.save(claim.clone(), &record).await
    }

    /// Records why a restore cannot start yet.
    async fn postpone(
        &self,
        claim: &PersistentVolumeClaim,
        mut record: Record,
        why: String,
    ) -> Result<Requeue, ControllerError> {
        let why = Some(shortened(&why));
        if record.restore_error != why {
            record.restore_error = why;
            self.save(claim.clone(), &record).await?;
        }
        Ok(QUEUED)
    }

    fn source(
        &self,
        claim: &PersistentVolumeClaim,
        request: &Restore,
    ) -> Result<Repository, String> {
        let is_id =
            |id: &String| (1..=64).contains(&id.len()) && id.chars().all(|c| c.is_ascii_hexdigit());
        if !request.backup.as_ref().is_none_or(is_id) {
            return Err("the ID of a backup is hexadecimal; see `quorate volume list`".to_owned());
        }
        if claim.spec.as_ref().and_then(|spec| spec.volume_mode.as_deref()) == Some("Block") {
            return Err("a PVC with the volumeMode Block cannot be restored".to_owned());
        }
        if volume_access::hold_of(claim).is_some_and(|hold| hold != RESTORE_OPERATION) {
            return Err("the PVC is being moved".to_owned());
        }
        let name = request.from.as_deref().unwrap_or(name_of(claim));
        self.destination()?.repository(namespace_of(claim), name)
    }

    /// The node for the new volume; `None` leaves it to the scheduler. Volumes that shared a node
    /// stay together, because a pod may need several of them.
    fn target(
        &self,
        claim: &PersistentVolumeClaim,
        request: &Restore,
    ) -> Result<Option<String>, String> {
        if let Some(node) = &request.node {
            return self.check_node(node).map(|()| Some(node.clone()));
        }
        let Some(old) = self.node_of(claim) else { return Ok(None) };
        if self.context.get::<Node>("", &old).is_some() {
            let remedy = "bring it back, delete its Node, or restore with --node";
            self.check_node(&old).map_err(|why| format!("{why}; {remedy}"))?;
            return Ok(Some(old));
        }
        let mut users = self.context.list::<Pod>(Some(namespace_of(claim)));
        users.retain(|object| volume_access::is_user(object, name_of(claim)));
        let candidates = self.context.list::<Node>(None).into_iter().filter_map(|one| {
            let name = one.metadata.name.clone()?;
            let mut specs = users.iter().filter_map(|object| object.spec.as_ref());
            let suits = specs.all(|spec| affinity::allows(spec, &one));
            let rank = (suits, fnv(format!("{name} {old}").as_bytes()));
            (is_open(&one) && self.check_node(&name).is_ok()).then_some((rank, name))
        });
        let chosen = candidates.max().map(|(_, name)| Some(name));
        chosen.ok_or_else(|| "no ready, schedulable and untainted node exists".to_owned())
    }

    /// Fills the staging PVC, and then holds back the PVC's pods for the swap.
    pub(super) async fn restore(
        &self,
        claim: &PersistentVolumeClaim,
        mut record: Record,
        job: &Job,
    ) -> Result<Requeue, ControllerError> {
        let Some(request) = request_of(claim, job).filter(|_| !self.is_stranded(claim, job)) else {
            // A request that is still there starts again, and chooses its node again.
            record.job = None;
            return self.save(claim.clone(), &record).await;
        };
        let (Ok(progress) | Err(progress)) = self.advance_restore(claim, job, &request).await;
        let Some(outcome) = self.settle(claim, progress) else { return Ok(POLL) };
        if outcome.succeeded {
            let text = format!("Read backup {}", shortened(&outcome.backup.unwrap_or_default()));
            self.context.event(claim, EventType::Normal, "Restoring", &text);
            record.job = Some(Job { stage: Stage::Swapping, ..job.clone() });
            return self.save(held(claim), &record).await;
        }
        let why = shortened(outcome.error.as_deref().unwrap_or("the agent gave no reason"));
        // A rebuilt cluster also tries the PVCs whose first backup may have followed its snapshot.
        let is_guess = request.id.is_empty() && record.backups.is_empty();
        if !request.recovery || (is_guess && outcome.backups.is_some_and(|all| all.is_empty())) {
            return self.end_restore(claim, record, &request.id, Some(why)).await;
        }
        self.warn(claim, "RestoreFailed", Some(&why));
        (record.job, record.restore_error) = (None, Some(why));
        self.count_failure(&mut record, &request.id);
        self.save(claim.clone(), &record).await
    }

    /// Whether the job's node was deleted, or failed before the work began. In a rebuilt cluster,
    /// the lost nodes look ready at first.
    fn is_stranded(&self, claim: &PersistentVolumeClaim, job: &Job) -> bool {
        let Some(name) = &job.node else { return false };
        let holder = self.context.get::<Pod>(namespace_of(claim), &holder::object_name(job));
        let has_begun = holder.is_some_and(|holder| pod::phase(&holder) == "Running");
        self.context.get::<Node>("", name).is_none_or(|found| !has_begun && !node::is_ready(&found))
    }

    async fn advance_restore(
        &self,
        claim: &PersistentVolumeClaim,
        job: &Job,
        request: &Restore,
    ) -> Result<Progress, Progress> {
        let repository = self.source(claim, request).map_err(Progress::failed)?;
        let staging = holder::staging(&self.context, claim, job).await?;
        let object = holder::holder(&self.context, claim, &staging, job).await?;
        let action = Action::Restore { backup: request.backup.clone() };
        Ok(self.poll(job.id, (&*object, &*staging), repository, action).await)
    }

    /// Binds the PVC to the restored volume, and replaces its pods.
    pub(super) async fn swap(
        &self,
        claim: &PersistentVolumeClaim,
        record: Record,
        job: &Job,
    ) -> Result<Requeue, ControllerError> {
        let id = job.request.as_deref().unwrap_or_default();
        let name = holder::object_name(job);
        let Some(staging) = self.context.get::<PersistentVolumeClaim>(namespace_of(claim), &name)
        else {
            let mut record = record;
            (record.job, record.restore_error) = (None, Some(format!("PVC {name} was deleted")));
            // The request stays, so the restore starts again.
            return self.save(claim.clone(), &record).await;
        };
        if volume_access::hold_of(claim) != Some(RESTORE_OPERATION) {
            return self.save(held(claim), &record).await;
        }
        swap_volume(&self.context, claim, &staging, true).await?;
        if storage::volume_of(claim) != storage::volume_of(&staging) {
            return Ok(POLL);
        }
        if let Some(lost) = request_of(claim, job).and_then(|request| request.lost_node) {
            self.abandon_pods(claim, &lost).await?;
        }
        self.context.event(
            claim,
            EventType::Normal,
            "Restored",
            "Restored the volume from a backup",
        );
        self.end_restore(claim, record, id, None).await
    }

    /// Force-deletes the PVC's pods on a node that is still down, so that a StatefulSet can replace
    /// them.
    async fn abandon_pods(
        &self,
        claim: &PersistentVolumeClaim,
        lost: &str,
    ) -> Result<(), ControllerError> {
        if self.context.get::<Node>("", lost).is_some_and(|found| node::is_ready(&found)) {
            return Ok(());
        }
        for object in self.context.list::<Pod>(Some(namespace_of(claim))) {
            if pod::node_name(&object) == Some(lost)
                && volume_access::is_user(&object, name_of(claim))
            {
                let meta = &object.metadata;
                self.context.delete(&kinds::POD, meta, Some(0), Propagation::Background).await?;
            }
        }
        Ok(())
    }

    /// Ends the request `id` for good. A later request stays, and so does the hold.
    async fn end_restore(
        &self,
        claim: &PersistentVolumeClaim,
        mut record: Record,
        id: &str,
        error: Option<String>,
    ) -> Result<Requeue, ControllerError> {
        record.restore_error = error.as_deref().map(shortened);
        self.warn(claim, "RestoreFailed", record.restore_error.as_deref());
        (record.job, record.restored, record.failures) = (None, Some(id.to_owned()), 0);
        let mut changed = claim.clone();
        if !matches!(Restore::of(claim), Ok(Some(later)) if later.id != id) {
            clear_restore(&mut changed.metadata);
        }
        self.save(changed, &record).await
    }
}

/// The request that the job serves, if it is still there.
fn request_of(claim: &PersistentVolumeClaim, job: &Job) -> Option<Restore> {
    Restore::of(claim).ok()?.filter(|request| job.request.as_ref() == Some(&request.id))
}

fn held(claim: &PersistentVolumeClaim) -> PersistentVolumeClaim {
    let mut claim = claim.clone();
    let annotations = claim.metadata.annotations.get_or_insert_default();
    annotations.insert(HOLD.to_owned(), RESTORE_OPERATION.to_owned());
    claim
}

/// Whether any pod can be scheduled to the node.
fn is_open(node: &Node) -> bool {
    let Some(spec) = &node.spec else { return true };
    let repels = spec.taints.iter().flatten().any(|taint| taint.effect != "PreferNoSchedule");
    spec.unschedulable != Some(true) && !repels
}
