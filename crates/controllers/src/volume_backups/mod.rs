//! Volume backup controller: starts a PVC's backups and restores, has an agent run them, and keeps
//! its record. A job is stored in the record before anything is done for it, and every step can be
//! repeated, so a new leader continues where the last one stopped.

mod backup;
mod holder;
mod restore;
mod slots;

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use k8s_openapi::api::core::v1::{Namespace, Node, PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::api::core::v1::{Pod, Secret};
use quorate_objects::node_features::{self, Feature};
use quorate_objects::volume_backup::task::{Action, Outcome, Task};
use quorate_objects::volume_backup::{
    self, Destination, Record, Repository, Restore, SECRET, Stage,
};
use quorate_objects::{kinds, node, pod, storage, time, volume_protection};
use quorate_registry::{EventType, ObjectEvent};

use self::slots::Slots;
use crate::framework::context::{Context, key_of};
use crate::framework::controller::{Controller, Requeue};
use crate::framework::error::ControllerError;
use crate::framework::queue::Key;

const POLL: Requeue = Requeue::After(Duration::from_secs(1));
/// For a PVC that waits for a slot or a node.
const QUEUED: Requeue = Requeue::After(Duration::from_secs(2));
/// A job fails if its agent cannot be asked for this long, because its pod does not start or its
/// node is unreachable.
const STALL_TIMEOUT: Duration = Duration::from_secs(300);
const MAX_ERROR_CHARS: usize = 1000;

/// Backs up and restores PVCs. Keys are PVCs.
pub struct VolumeBackups {
    context: Arc<Context>,
    slots: Slots,
}

/// How far a job has got.
enum Progress {
    /// The agent is working on it.
    Running,
    /// It has not reached an agent, for this reason.
    Stalled(String),
    Finished(Outcome),
}

impl Progress {
    fn failed(why: String) -> Self {
        Self::Finished(failure(why))
    }
}

fn failure(why: String) -> Outcome {
    Outcome { error: Some(why), ..Outcome::default() }
}

fn shortened(text: &str) -> String {
    text.chars().take(MAX_ERROR_CHARS).collect()
}

fn namespace_of(claim: &PersistentVolumeClaim) -> &str {
    claim.metadata.namespace.as_deref().unwrap_or_default()
}

fn name_of(claim: &PersistentVolumeClaim) -> &str {
    claim.metadata.name.as_deref().unwrap_or_default()
}

impl VolumeBackups {
    #[must_use]
    pub fn new(context: Arc<Context>) -> Self {
        // The previous leader's jobs get their slots before any new one can.
        let slots = Slots::default();
        for object in context.registry().cache().list(&kinds::PERSISTENT_VOLUME_CLAIM, None) {
            if object.mentions(volume_backup::STATUS)
                && let Ok(claim) = object.typed::<PersistentVolumeClaim>()
                && Record::of(&claim).job.is_some()
            {
                slots.acquire(object.namespace(), object.name());
            }
        }
        Self { context, slots }
    }

    fn destination(&self) -> Result<Destination, String> {
        let secret = self.context.get::<Secret>(SECRET.0, SECRET.1);
        let missing =
            "no destination is set; ask an administrator to run `quorate volume configure`";
        let secret = secret.ok_or(missing)?;
        Destination::of(&secret).map_err(|why| format!("the destination is invalid: {why}"))
    }

    /// See [`Record::failed_version`].
    fn version(&self, request: &str) -> String {
        let secret = self.context.registry().cache().get(&kinds::SECRET, SECRET.0, SECRET.1);
        format!("{}/{request}", secret.map_or(0, |secret| secret.revision))
    }

    fn namespace(&self, claim: &PersistentVolumeClaim) -> Option<Arc<Namespace>> {
        self.context.get::<Namespace>("", namespace_of(claim))
    }

    /// The node that has the PVC's data, if only one has.
    fn node_of(&self, claim: &PersistentVolumeClaim) -> Option<String> {
        let volume = self.context.get::<PersistentVolume>("", storage::volume_of(claim)?)?;
        volume_protection::home_node(&volume).map(str::to_owned)
    }

    /// Checks that a node can run a task now.
    fn check_node(&self, name: &str) -> Result<(), String> {
        match self.context.get::<Node>("", name) {
            None => Err(format!("node {name} does not exist")),
            Some(found) if !node::is_ready(&found) => Err(format!("node {name} is not ready")),
            Some(found) if !node_features::supports(&found, Feature::VolumeBackups) => {
                Err(format!("the agent of node {name} is too old for volume backups"))
            }
            Some(_) => Ok(()),
        }
    }

    /// Starts or polls the task of a job, on the node of `object`, which mounts `claim`.
    async fn poll(
        &self,
        id: u32,
        (object, claim): (&Pod, &PersistentVolumeClaim),
        repository: Repository,
        action: Action,
    ) -> Progress {
        let text = |text: &Option<String>| text.clone().unwrap_or_default();
        let task = Task {
            claim_uid: text(&claim.metadata.uid),
            id,
            namespace: text(&claim.metadata.namespace),
            pod: text(&object.metadata.name),
            pod_uid: text(&object.metadata.uid),
            claim: text(&claim.metadata.name),
            repository,
            action,
        };
        let Some(agents) = self.context.registry().backup_agents() else {
            return Progress::Stalled("the API server is not running".to_owned());
        };
        let node = pod::node_name(object).unwrap_or_default();
        match agents.poll(node, &task).await {
            Ok(None) => Progress::Running,
            Ok(Some(outcome)) => {
                let error = outcome.error.as_ref().map(|why| format!("on node {node}: {why}"));
                Progress::Finished(Outcome { error, ..outcome })
            }
            Err(why) => Progress::Stalled(why),
        }
    }

    /// The outcome of a job that has finished, or has stalled for too long.
    fn settle(&self, claim: &PersistentVolumeClaim, progress: Progress) -> Option<Outcome> {
        let (namespace, name) = (namespace_of(claim), name_of(claim));
        match progress {
            Progress::Running => {
                self.slots.touch(namespace, name);
                None
            }
            Progress::Stalled(why) => {
                (self.slots.idle(namespace, name) > STALL_TIMEOUT).then(|| failure(why))
            }
            Progress::Finished(outcome) => Some(outcome),
        }
    }

    /// Starts or extends the backoff.
    fn count_failure(&self, record: &mut Record, request: &str) {
        record.failures = record.failures.saturating_add(1);
        record.last_failure = Some(time::now());
        record.failed_version = self.version(request);
    }

    /// Writes the PVC with this record. That event brings the next reconciliation.
    async fn save(
        &self,
        mut claim: PersistentVolumeClaim,
        record: &Record,
    ) -> Result<Requeue, ControllerError> {
        record.store(&mut claim);
        self.context.update(&claim).await?;
        Ok(POLL)
    }

    fn warn(&self, claim: &PersistentVolumeClaim, reason: &str, message: Option<&str>) {
        if let Some(message) = message {
            self.context.event(claim, EventType::Warning, reason, message);
        }
    }

    fn claims(&self, namespace: Option<&str>) -> Vec<Key> {
        let all = self.context.registry().cache().list(&kinds::PERSISTENT_VOLUME_CLAIM, namespace);
        all.iter().map(|object| key_of(object)).collect()
    }
}

#[async_trait]
impl Controller for VolumeBackups {
    fn name(&self) -> &'static str {
        "volume-backup"
    }

    fn keys_for_event(&self, event: &ObjectEvent) -> Vec<Key> {
        let Some(object) = &event.object else { return Vec::new() };
        if *object.kind == kinds::PERSISTENT_VOLUME_CLAIM {
            vec![key_of(object)]
        } else if *object.kind == kinds::NAMESPACE {
            self.claims(Some(object.name()))
        } else if *object.kind == kinds::SECRET && (object.namespace(), object.name()) == SECRET {
            self.claims(None)
        } else {
            Vec::new()
        }
    }

    fn all_keys(&self) -> Vec<Key> {
        let mut keys = self.claims(None);
        // A slot must be freed even if the deletion of its PVC was missed.
        let kind = &kinds::PERSISTENT_VOLUME_CLAIM;
        keys.extend(self.slots.holders().into_iter().map(|(namespace, name)| Key {
            kind,
            namespace,
            name,
        }));
        keys
    }

    async fn reconcile(&self, key: &Key) -> Result<Requeue, ControllerError> {
        let Some(claim) = self.context.get::<PersistentVolumeClaim>(&key.namespace, &key.name)
        else {
            self.slots.release(&key.namespace, &key.name);
            return Ok(Requeue::Done);
        };
        let (record, is_deleting) =
            (Record::of(&claim), claim.metadata.deletion_timestamp.is_some());
        let job = record.job.clone().filter(|_| !is_deleting);
        if job.is_none() {
            self.slots.release(&key.namespace, &key.name);
        }
        holder::remove_leftovers(&self.context, &claim, job.as_ref()).await?;
        match job {
            None if is_deleting => Ok(Requeue::Done),
            None => match Restore::of(&claim).transpose() {
                Some(request) => self.start_restore(&claim, record, request).await,
                None => self.start_backup(&claim, record).await,
            },
            Some(job) if job.stage == Stage::Swapping => self.swap(&claim, record, &job).await,
            Some(_) if !self.slots.acquire(&key.namespace, &key.name) => Ok(QUEUED),
            Some(job) if job.stage == Stage::Restoring => self.restore(&claim, record, &job).await,
            Some(job) => self.back_up(&claim, record, &job).await,
        }
    }
}

#[cfg(test)]
#[path = "volume_backups_test.rs"]
mod tests;
