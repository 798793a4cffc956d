//! Deployment controller: rolls pods over from the old template to the new one, staying within
//! maxSurge and maxUnavailable at all times.

mod plan;
mod rollback;
mod status;

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use k8s_openapi::api::apps::v1::{Deployment, ReplicaSet};
use k8s_openapi::api::core::v1::Pod;
use quorate_objects::{Selector, kinds, pod};
use quorate_registry::{EventType, ObjectEvent};
use tokio::time::Instant;

use crate::framework::{
    Context, Controller, ControllerError, Key, Requeue, controller_key, key_of,
};
use crate::workloads::replicated::Replicated as _;
#[cfg(test)]
pub(crate) use plan::REVISION as TEST_REVISION;
use plan::{Plan, REVISION, Rollout};
use rollback::Step;

pub struct Deployments {
    context: Arc<Context>,
    /// When this master became the leader.
    started: Instant,
}

impl Deployments {
    #[must_use]
    pub fn new(context: Arc<Context>) -> Self {
        Self { context, started: Instant::now() }
    }

    /// The Deployment's ReplicaSets, oldest first. Adopts matching orphans.
    async fn sets(
        &self,
        deployment: &Deployment,
        selector: &Selector,
    ) -> Result<Vec<Arc<ReplicaSet>>, ControllerError> {
        let mut sets = self.context.controlled::<ReplicaSet>(&deployment.metadata);
        if deployment.metadata.deletion_timestamp.is_none() {
            for set in self.context.list::<ReplicaSet>(deployment.metadata.namespace.as_deref()) {
                let orphan = pod::controller_of(&set.metadata).is_none()
                    && set.metadata.deletion_timestamp.is_none();
                if orphan && selector.matches_labels(set.metadata.labels.as_ref()) {
                    self.context.check_can_adopt(deployment)?;
                    let mut adopted = ReplicaSet::clone(&set);
                    let owners = adopted.metadata.owner_references.get_or_insert_default();
                    owners.push(pod::controller_reference(deployment));
                    let adopted = self.context.update(&adopted).await?;
                    sets.extend(adopted.typed::<ReplicaSet>().ok());
                }
            }
        }
        sets.sort_by_key(|set| {
            let created = set.metadata.creation_timestamp.as_ref().map(|t| t.0);
            (created, set.metadata.name.clone())
        });
        Ok(sets)
    }

    /// Whether any pods of these ReplicaSets still run, including terminating pods.
    fn any_pods(&self, sets: &[Arc<ReplicaSet>]) -> bool {
        sets.iter().any(|set| {
            self.context.owned::<Pod>(&set.metadata).iter().any(|object| !pod::is_terminal(object))
        })
    }

    async fn apply(&self, deployment: &Deployment, plan: Plan) -> Result<bool, ControllerError> {
        let acted = !plan.changes.is_empty() || plan.create.is_some();
        for change in plan.changes {
            self.context.update(&change.set).await?;
            if let Some(message) = change.event {
                self.context.event(deployment, EventType::Normal, "ScalingReplicaSet", &message);
            }
        }
        for set in plan.remove {
            self.context.remove(&kinds::REPLICA_SET, &set.metadata).await?;
        }
        if let Some(new) = plan.create {
            self.create(deployment, &new).await?;
        }
        Ok(acted)
    }

    async fn create(
        &self,
        deployment: &Deployment,
        new: &ReplicaSet,
    ) -> Result<(), ControllerError> {
        let name = new.metadata.name.as_deref().unwrap_or_default();
        let replicas = new.replicas();
        let created = match crate::workloads::pod_control::check_replica_limit(replicas) {
            Ok(()) => self.context.create(new).await.map(drop),
            Err(error) => Err(error),
        };
        match created {
            Ok(()) => {
                let message = format!("Scaled up replica set {name} from 0 to {replicas}");
                self.context.event(deployment, EventType::Normal, "ScalingReplicaSet", &message);
                Ok(())
            }
            Err(ControllerError::AlreadyExists(_)) => {
                // The name is taken by another template or owner. Raise `collisionCount` to get a
                // new hash.
                let mut collided = deployment.clone();
                let status = collided.status.get_or_insert_default();
                let collisions = status.collision_count.get_or_insert_default();
                *collisions = collisions.saturating_add(1);
                self.context.update_status(&collided).await?;
                Ok(())
            }
            Err(error) => {
                self.report_create_error(deployment, name, &error).await?;
                Err(error)
            }
        }
    }

    async fn report_create_error(
        &self,
        deployment: &Deployment,
        name: &str,
        error: &ControllerError,
    ) -> Result<(), ControllerError> {
        if error.is_benign() || matches!(error, ControllerError::OutcomeUnknown(_)) {
            return Ok(());
        }
        let text = error.to_string();
        let message = format!("Failed to create new replica set \"{name}\": {text}");
        self.context.event(deployment, EventType::Warning, status::CREATE_ERROR, &message);
        let status = status::refused(deployment, name, &text, quorate_objects::time::timestamp());
        if deployment.status.as_ref() != Some(&status) {
            let mut updated = deployment.clone();
            updated.status = Some(status);
            self.context.update_status(&updated).await?;
        }
        Ok(())
    }

    async fn annotate(
        &self,
        deployment: &Deployment,
        revision: i64,
    ) -> Result<(), ControllerError> {
        let revision = revision.to_string();
        let annotations = deployment.metadata.annotations.as_ref();
        if annotations.and_then(|a| a.get(REVISION)) == Some(&revision) {
            return Ok(());
        }
        let mut annotated = deployment.clone();
        annotated.metadata.annotations.get_or_insert_default().insert(REVISION.into(), revision);
        self.context.update(&annotated).await?;
        Ok(())
    }
}

#[async_trait]
impl Controller for Deployments {
    fn name(&self) -> &'static str {
        "deployment"
    }

    fn keys_for_event(&self, event: &ObjectEvent) -> Vec<Key> {
        let Some(object) = &event.object else { return Vec::new() };
        if *object.kind == kinds::DEPLOYMENT {
            return vec![key_of(object)];
        }
        if *object.kind == kinds::REPLICA_SET {
            return controller_key(&kinds::DEPLOYMENT, &object.meta).into_iter().collect();
        }
        // The Recreate strategy waits until the last old pod is deleted.
        let gone = event.kind == quorate_registry::EventKind::Deleted && *object.kind == kinds::POD;
        let set = controller_key(&kinds::REPLICA_SET, &object.meta).filter(|_| gone);
        let set = set.and_then(|key| self.context.find::<ReplicaSet>(&key));
        set.and_then(|set| controller_key(&kinds::DEPLOYMENT, &set.metadata)).into_iter().collect()
    }

    fn all_keys(&self) -> Vec<Key> {
        self.context.keys(&kinds::DEPLOYMENT)
    }

    async fn reconcile(&self, key: &Key) -> Result<Requeue, ControllerError> {
        let Some(deployment) = self.context.find::<Deployment>(key) else {
            return Ok(Requeue::Done);
        };
        let spec = &deployment.spec;
        let selector = Selector::from_label_selector(&spec.selector)
            .map_err(|error| ControllerError::Other(error.to_string()))?;
        let sets = self.sets(&deployment, &selector).await?;
        let rollout = Rollout::new(&deployment, &sets);
        let now = quorate_objects::time::timestamp();
        let mut report = None;
        if deployment.metadata.deletion_timestamp.is_none() {
            match self.watch_rollout(&rollout, now).await? {
                Step::Updated => return Ok(Requeue::After(Duration::ZERO)),
                Step::Continue(found) => report = found,
            }
            let old_pods = rollout.is_recreate() && self.any_pods(&rollout.old);
            let plan = plan::plan(&rollout, old_pods);
            if let Some(revision) = plan.revision {
                self.annotate(&deployment, revision).await?;
            }
            if self.apply(&deployment, plan).await? {
                // Compute the status in the next reconcile, when the cache reflects these writes.
                return Ok(Requeue::After(Duration::ZERO));
            }
        }
        let (mut status, wait) = status::status(&rollout, now);
        let wait = wait.into_iter().chain(report.as_ref().and_then(rollback::next_look)).min();
        status::set_rollback(&mut status, report, now);
        if deployment.status.as_ref() != Some(&status) {
            let mut updated = Deployment::clone(&deployment);
            updated.status = Some(status);
            self.context.update_status(&updated).await?;
        }
        Ok(wait.map_or(Requeue::Done, Requeue::After))
    }
}
