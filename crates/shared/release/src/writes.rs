//! The writes of a round. Each can be repeated.

use jiff::Timestamp;
use quorate_objects::own::release::{Action, Goal, Service};
use serde_json::Value;

use crate::cluster::{Cluster, Error, Live};
use crate::diff::{Change, applicable, is_superseded, preview};
use crate::engine::Round;
use crate::object::{form, is_job, is_terminating, is_workload, reference, service_name, uid};
use crate::progress::{LineKind, Phase};
use crate::sharing::{exclude_each_other, writes_data};
use crate::stopped;

impl<C: Cluster> Round<'_, C> {
    /// While going back, one refused write does not keep the others from being tried.
    pub fn tolerate<T: Default>(&mut self, result: Result<T, Error>) -> Result<T, Error> {
        match result {
            Err(Error::Refused(why)) if self.progress.is_undoing() => {
                self.progress.error(&why);
                Ok(T::default())
            }
            other => other,
        }
    }

    fn log(&mut self, object: &Value, verb: &str) {
        if self.spec.goal == Goal::Applied && !self.progress.is_undoing() {
            self.progress.say(LineKind::Object, &format!("{} {verb}", reference(object)));
        }
    }

    async fn apply(&mut self, manifest: &Value, live: &Live) -> Result<(Value, Change), Error> {
        let manifest = &applicable(manifest);
        let stored = live.find(manifest);
        let object = match stored {
            Some(stored) if preview(stored, manifest).is_none() => stored.clone(),
            _ => self.cluster.apply(manifest).await.map_err(|e| e.during("apply", manifest))?,
        };
        let change = match stored {
            None => Change::Created,
            Some(stored) if *stored == object => Change::Unchanged,
            Some(_) => Change::Configured,
        };
        self.log(manifest, &change.to_string());
        Ok((object, change))
    }

    pub async fn apply_all(&mut self, manifests: &[&Value], live: &Live) -> Result<(), Error> {
        for manifest in manifests {
            let applied = self.apply(manifest, live).await.map(drop);
            self.tolerate(applied)?;
        }
        Ok(())
    }

    /// Applies a patch, if there is one. Returns whether it is about the spec.
    pub async fn amend(&self, stored: &Value, patch: Option<Value>) -> Result<bool, Error> {
        let Some(patch) = patch else { return Ok(false) };
        self.cluster.patch(stored, &patch).await.map_err(|e| e.during("patch", stored))?;
        Ok(!patch["spec"].is_null())
    }

    async fn delete(&self, stored: &Value, foreground: bool) -> Result<(), Error> {
        self.cluster.delete(stored, foreground).await.map_err(|e| e.during("delete", stored))
    }

    /// Deletes the objects of these manifests. Returns one of them, unless there was nothing to do.
    pub async fn prune<'l>(
        &mut self,
        manifests: &[&Value],
        live: &'l Live,
        have_successors: bool,
    ) -> Result<Option<&'l Value>, Error> {
        let mut deleted = None;
        for manifest in manifests {
            let Some(stored) = live.find(manifest) else { continue };
            if form(stored) != form(manifest) || is_terminating(stored) {
                continue;
            }
            // It stays visible while it has pods, so that no successor starts beside them.
            let foreground = is_workload(stored) && (have_successors || writes_data(stored));
            self.delete(stored, foreground).await?;
            if is_workload(stored) {
                self.progress.say(LineKind::Step, &format!("{} removed", service_name(stored)));
            }
            self.log(stored, "pruned");
            deleted = Some(stored);
        }
        Ok(deleted)
    }

    /// Carries out a service's action, or returns the workload that has to be gone first.
    pub async fn write<'l>(
        &mut self,
        service: &Service,
        live: &'l Live,
    ) -> Result<Option<&'l Value>, Error> {
        let is_changed = match (service.action, live.find(&service.workload)) {
            (Action::Update | Action::Recreate, _) => {
                if let Some(old) = self.displace(service, live).await? {
                    return Ok(Some(old));
                }
                self.update(service, live).await?
            }
            (Action::Start, Some(stored)) => self.amend(stored, stopped::resume(stored)).await?,
            (Action::Restart, Some(stored)) => {
                let patch = stopped::resume(stored).or(self.restart(stored));
                self.amend(stored, patch).await?
            }
            _ => false,
        };
        let state = self.progress.state(&service.name);
        state.is_fresh |= is_changed;
        state.phase = Phase::Applied;
        Ok(None)
    }

    /// The same patch in every round, so the pods are replaced once.
    fn restart(&self, stored: &Value) -> Option<Value> {
        stopped::restart(stored, Timestamp::from_millisecond(self.progress.since?).ok()?)
    }

    /// Deletes the service's workloads that cannot be updated. Returns one that is in the way.
    async fn displace<'l>(
        &mut self,
        service: &Service,
        live: &'l Live,
    ) -> Result<Option<&'l Value>, Error> {
        let wanted = &service.workload;
        let starts_over = self.progress.state(&service.name).starts_over.clone();
        for old in live.of(service.label()) {
            if !is_workload(old) {
                continue;
            }
            if is_terminating(old) {
                return Ok(Some(old));
            }
            if is_superseded(old, wanted) || is_job(old) && starts_over.as_deref() == Some(uid(old))
            {
                self.delete(old, true).await?;
                self.log(old, "deleted");
                return Ok(Some(old));
            }
        }
        // A renamed service must not start beside its earlier self.
        Ok(live.workloads().find(|old| is_terminating(old) && exclude_each_other(old, wanted)))
    }

    /// Applies a workload, and returns whether that has changed anything.
    async fn update(&mut self, service: &Service, live: &Live) -> Result<bool, Error> {
        let (object, mut change) = self.apply(&service.workload, live).await?;
        // What `up` learns about an image goes into annotations, and is no update of the service.
        if live.find(&service.workload).is_some_and(|old| {
            old["spec"] == object["spec"]
                && old["metadata"]["labels"] == object["metadata"]["labels"]
        }) {
            change = Change::Unchanged;
        }
        if self.progress.state(&service.name).starts_over.as_deref() == Some(uid(&object)) {
            change = Change::Configured;
            if service.action == Action::Recreate {
                // Not part of the manifest, or the next apply would take it back and replace the pods.
                self.amend(&object, self.restart(&object)).await?;
            } else {
                let failing = live.health(service).failing_pods();
                for pod in failing {
                    self.delete(pod, false).await?;
                }
            }
        }
        let stops =
            self.progress.is_undoing() && self.progress.were_stopped.contains(&service.name);
        let patch = if stops { stopped::stop(&object) } else { stopped::reset(&object) };
        if self.amend(&object, patch).await? {
            change = Change::Configured;
        }
        let verb = match change {
            Change::Unchanged => return Ok(false),
            _ if self.progress.is_undoing() => "rolled back",
            _ if self.spec.goal == Goal::Applied => return Ok(true),
            Change::Created => "created",
            _ => "updated",
        };
        self.progress.say(LineKind::Step, &format!("{} {verb}", service.name));
        Ok(true)
    }
}
