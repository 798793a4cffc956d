//! Going back after a failure: what returns, what is removed, and what has to stay.

use std::collections::BTreeSet;

use quorate_objects::compose::PAUSE_ANNOTATION;
use quorate_objects::own::release::Service;
use serde_json::Value;

use crate::cluster::{Cluster, Error, Live};
use crate::diff::{applicable, is_superseded, replaces_pods};
use crate::engine::Round;
use crate::migration::may_migrate;
use crate::object::{
    VOLUME, annotation, form, is_job, is_terminating, is_workload, key, kind, owner,
};
use crate::plan::{Plan, find, is_applied, objects, stale, supporting};
use crate::progress::{LineKind, Phase, Stage};
use crate::sharing::{exclude_each_other, share_data, writes_data};
use crate::stopped;

impl<'a, C: Cluster> Round<'a, C> {
    /// The release's services that may have been written, each with whether it was seen to run.
    fn touched(&self) -> Vec<(&'a Service, bool)> {
        let Some(failure) = &self.progress.failure else { return Vec::new() };
        let applied = self.spec.services.iter().filter(|one| is_applied(one));
        applied.filter_map(|one| Some((one, *failure.touched.get(&one.name)?))).collect()
    }

    /// The version that a service can return to. An earlier one-off is none: it would run again.
    fn previous(&self, new: &Service) -> Option<&'a Service> {
        let old = find(&self.before.services, new.label())?;
        let is_one_off = is_job(&old.workload) && (old.must_complete || new.must_complete);
        (!is_one_off).then_some(old)
    }

    fn is_one_off(&self, new: &Service) -> bool {
        is_job(&new.workload) && self.previous(new).is_none()
    }

    /// Finds the services whose earlier version would meet data that the new one may have migrated.
    /// It runs in the round that takes the others back, so that its evidence is recent.
    pub fn hold(&mut self, live: &Live) {
        let removed = stale(self.spec, self.before);
        for (new, has_run) in self.touched() {
            let Some(stored) = live.find(&new.workload) else { continue };
            let is_exempt = new.undo_on_data || is_terminating(stored) || !writes_data(stored);
            if is_exempt || self.progress.held.contains(&new.name) {
                continue;
            }
            let succeeds_another = match self.previous(new) {
                Some(old) => {
                    // An older CLI does not say whether the file has `failure_action: pause`.
                    let pauses = annotation(&new.workload, PAUSE_ANNOTATION) != Some("false");
                    replaces_pods(stored, &old.workload)
                        && (pauses || may_migrate(&old.workload, &new.workload))
                }
                None => !new.must_complete && removed.iter().any(|old| share_data(old, stored)),
            };
            if succeeds_another && (has_run || !live.health(new).is_unstarted) {
                self.progress.hold(&new.name);
            }
        }
    }

    /// The plan that undoes the release's writes.
    pub fn way_back(&self) -> Plan<'a> {
        let (spec, before) = (self.spec, self.before);
        let held: Vec<&Service> =
            spec.services.iter().filter(|one| self.progress.held.contains(&one.name)).collect();
        // The labels of the services whose objects stay as they are.
        let mut staying: BTreeSet<&str> = held.iter().copied().map(Service::label).collect();
        let (mut services, mut added) = (Vec::new(), Vec::new());
        for (new, _) in self.touched() {
            match self.previous(new) {
                _ if staying.contains(new.label()) => {}
                Some(old)
                    if applicable(&old.workload) == applicable(&new.workload)
                        && !self.progress.were_stopped.contains(&old.name) => {}
                Some(old) => services.push(old),
                None if is_job(&new.workload) => staying.extend([new.label()]),
                None => added.push(&new.workload),
            }
        }
        let forward = Plan::forward(spec, before);
        let mut deleted = [forward.first, forward.policies].concat();
        if self.progress.failure.as_ref().is_some_and(|one| one.stage == Stage::Finish) {
            deleted.extend(forward.last);
        }
        for workload in deleted.iter().copied().filter(|one| is_workload(one)) {
            let Some(orphan) = find(&before.services, owner(workload)) else { continue };
            if held.iter().any(|new| exclude_each_other(workload, &new.workload)) {
                staying.insert(orphan.label());
            } else if !orphan.must_complete {
                services.push(orphan);
            }
        }
        let mut new = supporting(spec);
        let written: BTreeSet<_> = new.iter().copied().chain(deleted).map(key).collect();
        let mut old = objects(&before.services, &before.shared);
        let existed: BTreeSet<_> = old.iter().copied().map(form).collect();
        let goes_back = |one: &Value| kind(one) != VOLUME && !staying.contains(owner(one));
        old.retain(|one| goes_back(one) && !is_workload(one) && written.contains(&key(one)));
        // A held service may need what the services share now.
        let is_needed = |one: &Value| !held.is_empty() && owner(one).is_empty();
        new.retain(|one| goes_back(one) && !existed.contains(&form(one)) && !is_needed(one));
        added.extend(new);
        Plan::new(services, old, &added)
    }

    /// Writes all earlier workloads at once: waiting for dependencies would keep a bad version running.
    /// Returns a workload that has to be gone before the rest can follow.
    pub async fn take_back<'l>(
        &mut self,
        plan: &Plan<'_>,
        live: &'l Live,
    ) -> Result<Option<&'l Value>, Error> {
        let mut obstacle = None;
        for &service in &plan.services {
            // Unless the write succeeds.
            self.progress.state(&service.name).phase = Phase::Failed;
            let written = self.write(service, live).await;
            obstacle = obstacle.or(self.tolerate(written)?);
        }
        for (new, has_run) in self.touched() {
            if self.is_one_off(new) {
                let left = self.leave_one_off(new, has_run, live).await;
                self.tolerate(left)?;
            }
        }
        Ok(obstacle)
    }

    /// One that is at work may finish, because half a migration is worse than a whole one. Any other
    /// is stopped, or it could run later, against the earlier release.
    async fn leave_one_off(
        &mut self,
        new: &Service,
        has_run: bool,
        live: &Live,
    ) -> Result<(), Error> {
        let Some(stored) = live.find(&new.workload) else { return Ok(()) };
        let old = find(&self.before.services, new.label());
        let is_old = old.is_some_and(|old| !is_superseded(stored, &old.workload));
        if is_terminating(stored) || is_old && !has_run {
            return Ok(());
        }
        let health = live.health(new);
        if let Some(failure) = &mut self.progress.failure
            && (has_run || !health.is_unstarted)
        {
            failure.one_offs.insert(new.name.clone());
        }
        let is_idle = health.is_unstarted || !health.failing_pods().is_empty();
        if is_idle && self.amend(stored, stopped::stop(stored)).await? {
            self.progress.say(LineKind::Step, &format!("{} stopped", new.name));
        }
        Ok(())
    }
}

#[cfg(test)]
#[path = "undo_test.rs"]
mod tests;
