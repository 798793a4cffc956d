//! Job controller: runs pods until the required number have succeeded.

#[cfg(test)]
mod indexed_test;
mod indexes;
mod outcome;
mod plan;
mod policy;

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::future::join_all;
use k8s_openapi::api::batch::v1::{Job, JobSpec};
use k8s_openapi::api::core::v1::{EnvVar, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use quorate_objects::{Selector, job, kinds, pod};
use quorate_registry::{EventKind, Object, ObjectEvent};

use crate::framework::{
    Context, Controller, ControllerError, Key, Requeue, controller_key, key_of,
};
use crate::workloads::pod_control::{self, BURST, Workload};
use plan::{NewPod, Plan, State};

/// The environment variable that holds a pod's completion index.
const INDEX_VARIABLE: &str = "JOB_COMPLETION_INDEX";

pub struct Jobs {
    context: Arc<Context>,
    back_off: Duration,
}

impl Jobs {
    /// `back_off` is the delay after the first pod failure.
    #[must_use]
    pub fn new(context: Arc<Context>, back_off: Duration) -> Self {
        Self { context, back_off }
    }

    /// Whether a pod has the tracking finalizer but no Job to remove it, because its Job was
    /// deleted or it was orphaned.
    fn is_left_behind(&self, meta: &ObjectMeta) -> bool {
        if !plan::is_tracked(meta) {
            return false;
        }
        let cache = self.context.registry().cache();
        let key = controller_key(&kinds::JOB, meta);
        let job = key.and_then(|key| cache.get(key.kind, &key.namespace, &key.name));
        let owner = pod::controller_of(meta).map(|owner| owner.uid.as_str());
        job.is_none_or(|job| owner != Some(job.uid()))
    }

    /// The keys of the pods among `objects` that have the tracking finalizer but no Job.
    fn left_behind(&self, objects: &[Arc<Object>]) -> Vec<Key> {
        let pods = objects.iter().filter(|object| *object.kind == kinds::POD);
        pods.filter(|object| self.is_left_behind(&object.meta)).map(|o| key_of(o)).collect()
    }

    /// Removes the tracking finalizer from a pod that has no Job.
    async fn release_pod(&self, key: &Key) -> Result<Requeue, ControllerError> {
        let found = self.context.find::<Pod>(key);
        if let Some(object) = found.filter(|object| self.is_left_behind(&object.metadata)) {
            self.untrack(&[object]).await?;
        }
        Ok(Requeue::Done)
    }

    async fn untrack(&self, pods: &[Arc<Pod>]) -> Result<(), ControllerError> {
        let tracked = pods.iter().filter(|pod| plan::is_tracked(&pod.metadata));
        let results = join_all(tracked.map(|object| async {
            let mut free = Pod::clone(object);
            let finalizers = free.metadata.finalizers.get_or_insert_default();
            finalizers.retain(|finalizer| finalizer != plan::TRACKING);
            match self.context.update(&free).await {
                Ok(_) | Err(ControllerError::NotFound(_)) => Ok(()),
                Err(error) => Err(error),
            }
        }))
        .await;
        results.into_iter().collect()
    }

    async fn apply(
        &self,
        workload: &Workload<'_, Job>,
        spec: &JobSpec,
        plan: &Plan,
    ) -> Result<Requeue, ControllerError> {
        let job = workload.owner;
        if job.status.as_ref() != Some(&plan.status) {
            let mut updated = job.clone();
            updated.status = Some(plan.status.clone());
            self.context.update_status(&updated).await?;
            for (event_type, reason, message) in &plan.events {
                workload.event(*event_type, reason, message);
            }
        }
        let untrack = &plan.untrack[..plan.untrack.len().min(BURST)];
        self.untrack(untrack).await?;
        // Pods that the controller deletes are not counted as failed, so remove their finalizer
        // first.
        let delete = &plan.delete[..plan.delete.len().min(BURST)];
        self.untrack(delete).await?;
        workload.delete(delete).await?;
        if !plan.create.is_empty() {
            workload.check_size(job::concurrent_pods(spec))?;
        }
        let new: Vec<Pod> =
            plan.create.iter().take(BURST).map(|new| new_pod(job, spec, *new)).collect();
        workload.create(&new).await?;
        // The next reconcile moves the untracked pods' UIDs into the counters.
        let more = !untrack.is_empty() || plan.delete.len() > BURST || plan.create.len() > BURST;
        Ok(Requeue::of(more, plan.wait))
    }
}

fn new_pod(owner: &Job, spec: &JobSpec, new: NewPod) -> Pod {
    let mut object = pod_control::new_pod(owner, &spec.template);
    object.metadata.finalizers.get_or_insert_default().push(plan::TRACKING.to_owned());
    let Some(index) = new.index else { return object };
    let name = owner.metadata.name.as_deref().unwrap_or_default();
    object.metadata.generate_name = Some(format!("{name}-{index}-"));
    let text = index.to_string();
    let labels = object.metadata.labels.get_or_insert_default();
    labels.insert(job::COMPLETION_INDEX.to_owned(), text.clone());
    let annotations = object.metadata.annotations.get_or_insert_default();
    annotations.insert(job::COMPLETION_INDEX.to_owned(), text.clone());
    if spec.backoff_limit_per_index.is_some() {
        annotations.insert(plan::FAILURES.to_owned(), new.failures.to_string());
    }
    let pod = object.spec.get_or_insert_default();
    pod.hostname.get_or_insert_with(|| format!("{name}-{index}"));
    for container in pod.containers.iter_mut().chain(pod.init_containers.iter_mut().flatten()) {
        let variables = container.env.get_or_insert_default();
        if variables.iter().all(|variable| variable.name != INDEX_VARIABLE) {
            let (name, value) = (INDEX_VARIABLE.to_owned(), Some(text.clone()));
            variables.push(EnvVar { name, value, value_from: None });
        }
    }
    object
}

fn selector_of(owner: &Job) -> Option<Selector> {
    let selector = owner.spec.as_ref()?.selector.as_ref()?;
    Selector::from_label_selector(selector).ok()
}

#[async_trait]
impl Controller for Jobs {
    fn name(&self) -> &'static str {
        "job"
    }

    fn keys_for_event(&self, event: &ObjectEvent) -> Vec<Key> {
        let Some(object) = &event.object else { return Vec::new() };
        let gone = event.kind == EventKind::Deleted;
        let mut keys = pod_control::keys_for_event::<Job>(&self.context, event, selector_of);
        if *object.kind == kinds::POD && !gone && self.is_left_behind(&object.meta) {
            keys.push(key_of(object));
        }
        if *object.kind == kinds::JOB && gone {
            let theirs = self.context.registry().cache().by_owner(object.namespace(), object.uid());
            keys.extend(self.left_behind(&theirs));
        }
        keys
    }

    fn all_keys(&self) -> Vec<Key> {
        let mut keys = self.context.keys(&kinds::JOB);
        keys.extend(self.left_behind(&self.context.registry().cache().list(&kinds::POD, None)));
        keys
    }

    async fn reconcile(&self, key: &Key) -> Result<Requeue, ControllerError> {
        if *key.kind == kinds::POD {
            return self.release_pod(key).await;
        }
        let Some(job) = self.context.find::<Job>(key) else {
            return Ok(Requeue::Done);
        };
        let manager = job.spec.as_ref().and_then(|spec| spec.managed_by.as_deref());
        // Another controller may have run in the namespace that is being deleted.
        let is_terminating = self.context.is_terminating(&key.namespace);
        if manager.is_some_and(|manager| manager != job::CONTROLLER) && !is_terminating {
            return Ok(Requeue::Done);
        }
        let (Some(spec), Some(selector)) = (&job.spec, selector_of(&job)) else {
            return Err(ControllerError::Other("invalid spec.selector".into()));
        };
        if job.metadata.deletion_timestamp.is_some() || is_terminating {
            // The counts no longer matter, and a pod that awaits a replacement would never get one.
            self.untrack(&self.context.controlled::<Pod>(&job.metadata)).await?;
            return Ok(Requeue::Done);
        }
        let workload = Workload { context: &self.context, owner: &*job, selector };
        let finished = job::is_finished(&job);
        // Only active orphans are adopted, so none has been counted yet.
        let pods = workload.claim_stored(|_| !finished, Some(plan::TRACKING)).await?;
        let now = quorate_objects::time::timestamp();
        let state = State { job: &job, spec, pods: &pods, now, back_off: self.back_off };
        if !finished {
            return self.apply(&workload, spec, &plan::plan(&state)).await;
        }
        let requeue = self.apply(&workload, spec, &plan::after_end(&state)).await?;
        match plan::until_removal(&job, now) {
            Some(wait) if wait.is_zero() => {
                self.context.remove(&kinds::JOB, &job.metadata).await?;
                Ok(Requeue::Done)
            }
            Some(wait) if requeue == Requeue::Done => Ok(Requeue::After(wait)),
            _ => Ok(requeue),
        }
    }
}
