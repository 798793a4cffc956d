//! The stages of a release. Each round reads the cluster, and does what is due.

use std::collections::BTreeSet;
use std::time::Duration;

use jiff::Timestamp;
use quorate_objects::compose::PROJECT_LABEL;
use quorate_objects::own::release::{Contents, Service, Spec};
use quorate_objects::storage::SELECTED_NODE;
use quorate_objects::time;
use quorate_objects::volume_backup::RESTORE;
use serde_json::Value;

use crate::cluster::{Cluster, Error, Live, TRAFFIC_KINDS, read_kinds};
use crate::diff::replaces_pods;
use crate::health::Severity;
use crate::object::{
    FILE_KINDS, VOLUME, annotation, condition, is_live_pod, is_terminating, key, kind, label, name,
    reference, text, uid,
};
use crate::plan::{Plan, find, is_applied, kept_orphans, supporting};
use crate::progress::{Outcome, Progress, Stage};
use crate::sharing::{claims, share_data, switched_directory};
use crate::stopped::is_stopped;

/// The pause after [`Next::Wait`].
pub const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// In seconds. Going back has at least this long, however impatient the release was.
const DEFAULT_TIMEOUT: u32 = 300;

/// When the next round is due.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    Again,
    Wait,
    Done(Outcome),
}

/// Applies one release.
pub struct Engine<'a, C> {
    pub cluster: &'a C,
    pub spec: &'a Spec,
    /// What ran before the first round. If it is empty, nothing is pruned or taken back.
    pub before: &'a Contents,
}

impl<C: Cluster> Engine<'_, C> {
    /// Runs one round. `progress` must be stored before the next one, also after an error. If it is
    /// lost instead, the round can be repeated.
    ///
    /// # Errors
    /// [`Error::Temporary`], until the release times out. Any other failure is part of `progress`.
    pub async fn step(&self, progress: &mut Progress, now: Timestamp) -> Result<Next, Error> {
        if let Some(outcome) = progress.outcome() {
            return Ok(Next::Done(outcome));
        }
        let now = now.as_millisecond();
        // A clock that was set back must not postpone the deadline.
        let since = progress.since.map_or(now, |since| since.min(now));
        progress.since = Some(since);
        let least = if progress.is_undoing() { DEFAULT_TIMEOUT } else { 0 };
        let limit = i64::from(self.spec.timeout_seconds.unwrap_or(DEFAULT_TIMEOUT).max(least));
        let timed_out = (now - since >= limit * 1000)
            .then(|| format!(" (timed out after {}; see --wait-timeout)", time::duration(limit)));
        let (cluster, spec, before) = (self.cluster, self.spec, self.before);
        let mut round = Round { cluster, spec, before, progress, now, timed_out };
        let next = match Box::pin(round.run()).await {
            Ok(next) => next,
            Err(error @ Error::Temporary(_)) if round.timed_out.is_none() => return Err(error),
            Err(error) => {
                round.progress.error(&error.to_string());
                round.progress.give_up();
                Next::Again
            }
        };
        Ok(round.progress.outcome().map_or(next, Next::Done))
    }
}

/// One round. `startup`, `undo` and `writes` have more of its methods.
pub(crate) struct Round<'a, C> {
    pub cluster: &'a C,
    pub spec: &'a Spec,
    pub before: &'a Contents,
    pub progress: &'a mut Progress,
    pub now: i64,
    /// After the deadline, the remark that says so.
    pub timed_out: Option<String>,
}

impl<C: Cluster> Round<'_, C> {
    async fn run(&mut self) -> Result<Next, Error> {
        let (stage, is_undoing) = (self.progress.stage, self.progress.is_undoing());
        let writes_all = matches!(stage, Stage::Prepare | Stage::Finish)
            && (self.spec.services.iter().any(is_applied) || !self.before.services.is_empty());
        let more: &[&str] = if writes_all { &TRAFFIC_KINDS } else { &[] };
        let live = Live::read(self.cluster, &self.spec.project, more).await?;
        if is_undoing && stage == Stage::Prepare {
            self.hold(&live);
        }
        let plan = if is_undoing { self.way_back() } else { Plan::forward(self.spec, self.before) };
        match stage {
            Stage::Check => self.check(&live).await,
            Stage::Prepare => Box::pin(self.prepare(&plan, &live)).await,
            Stage::Start => Box::pin(self.start(&plan, &live)).await,
            Stage::Finish => Box::pin(self.finish(&plan, &live)).await,
            Stage::Done(outcome) => Ok(Next::Done(outcome)),
        }
    }

    /// Refuses a release that cannot work before it writes anything. The client's own checks may be
    /// long past, since releases wait for their turn and are returned to.
    async fn check(&mut self, live: &Live) -> Result<Next, Error> {
        let spec = self.spec;
        let services: Vec<&Service> = spec.services.iter().filter(|one| is_applied(one)).collect();
        let mut wanted = supporting(spec);
        check_expected(&wanted, live)?;
        wanted.extend(services.iter().copied().map(|one| &one.workload));
        let mut kinds: BTreeSet<&str> = wanted.iter().copied().map(kind).collect();
        kinds.remove(VOLUME);
        let mut stored = Vec::new();
        for kind in kinds {
            stored.extend(self.cluster.list(kind, "").await?);
        }
        if services.iter().any(|one| !one.files.is_empty()) {
            stored.extend(read_kinds(self.cluster, &spec.project, &FILE_KINDS).await?);
        }
        let mut known: BTreeSet<_> = wanted.iter().copied().map(key).collect();
        for object in stored.iter().filter(|one| known.contains(&key(one))) {
            if label(object, PROJECT_LABEL) != Some(spec.project.as_str()) {
                let (object, project) = (reference(object), &spec.project);
                return Err(Error::Refused(format!(
                    "{object} exists and is not part of project {project}; delete it, or choose \
                     another namespace with -n"
                )));
            }
        }
        let lasting = live.claims.iter().filter(|one| !is_terminating(one));
        known.extend(stored.iter().chain(lasting).map(key));
        for service in services {
            self.check_data(service, live)?;
            let files = service.files.iter().map(|one| (one.kind.as_str(), one.name.as_str()));
            let mut needed = files.chain(claims(&service.workload).map(|name| (VOLUME, name)));
            if let Some((kind, name)) = needed.find(|one| !known.contains(one)) {
                return Err(Error::Refused(format!(
                    "service {} needs the {kind} {name}, which does not exist; restore it, or run \
                     `quorate compose up` with the project's files",
                    service.name
                )));
            }
        }
        self.survey(live);
        self.progress.enter(Stage::Prepare);
        Ok(Next::Again)
    }

    /// Repeats the client's data checks, for what has happened while the release was queued.
    fn check_data(&self, new: &Service, live: &Live) -> Result<(), Error> {
        for claim in live.claims.iter().filter(|one| awaits_restore(one)).map(name) {
            if claims(&new.workload).any(|listed| listed == claim) {
                return changed(&format!("a restore of the PVC {claim} has begun"));
            }
        }
        let running = &self.before.services;
        // Replacing its last pod would complete the deletion.
        for claim in live.claims.iter().filter(|one| is_terminating(one)).map(name) {
            let lists = |one: &Service| claims(&one.workload).any(|listed| listed == claim);
            let has_pod = |one: &Service| live.of(one.label()).iter().any(is_live_pod);
            if lists(new) && running.iter().any(|old| lists(old) && has_pod(old)) {
                return changed(&format!("the PVC {claim} was deleted"));
            }
        }
        // It returns to that release's directories, and has said so.
        if self.spec.rollback_to.is_some() {
            return Ok(());
        }
        if let Some(old) = find(running, new.label()) {
            if switched_directory(&old.workload, &new.workload).is_some() {
                return changed(&format!("{} has got another data directory", new.name));
            }
        } else if !new.must_complete {
            let unseen = kept_orphans(self.spec, self.before);
            let mut others = running.iter().filter(|old| unseen.contains(&old.name.as_str()));
            if let Some(twin) = others.find(|old| share_data(&old.workload, &new.workload)) {
                return changed(&format!("{} has started on the data of {}", twin.name, new.name));
            }
        }
        Ok(())
    }

    /// Records what a failure is judged against.
    fn survey(&mut self, live: &Live) {
        for service in &self.spec.services {
            let Some(stored) = live.find(&service.workload) else { continue };
            let has_work = service.must_complete && !condition(stored, "Complete");
            if !has_work && !replaces_pods(stored, &service.workload) {
                self.progress.unchanged.insert(service.name.clone());
            }
        }
        for service in &self.before.services {
            let stored = live.find(&service.workload);
            let is_idle = stored.is_some_and(|one| is_stopped(one) || one["spec"]["replicas"] == 0);
            if is_idle {
                self.progress.were_stopped.insert(service.name.clone());
            }
            if is_idle || is_down(service, live) {
                self.progress.were_down.insert(service.name.clone());
            } else if !service.must_complete {
                self.progress.can_go_back = true;
            }
        }
    }

    /// Clears the way, and applies what the workloads need.
    async fn prepare(&mut self, plan: &Plan<'_>, live: &Live) -> Result<Next, Error> {
        if let Some(deleted) = self.prune(&plan.first, live, true).await? {
            return self.wait_until_gone(deleted);
        }
        // An interrupted `down` may have left one half deleted.
        let mut stored = plan.prerequisites.iter().filter_map(|one| live.find(one));
        if let Some(object) = stored.find(|one| is_terminating(one)) {
            return self.wait_until_gone(object);
        }
        self.apply_all(&plan.prerequisites, live).await?;
        let pruned = self.prune(&plan.policies, live, false).await;
        self.tolerate(pruned)?;
        if self.progress.is_undoing()
            && let Some(object) = self.take_back(plan, live).await?
        {
            return self.wait_until_gone(object);
        }
        self.progress.enter(Stage::Start);
        Ok(Next::Again)
    }

    /// Moves host names to their new services, and deletes what has served until now.
    async fn finish(&mut self, plan: &Plan<'_>, live: &Live) -> Result<Next, Error> {
        self.apply_all(&plan.routes, live).await?;
        self.prune(&plan.last, live, false).await?;
        let outcome = match &self.progress.failure {
            None if self.progress.old_errors.is_empty() => Outcome::Succeeded,
            None => Outcome::Left,
            Some(failure) if !failure.is_incomplete && self.progress.held.is_empty() => {
                Outcome::Undone
            }
            Some(_) => Outcome::PartlyUndone,
        };
        self.progress.enter(Stage::Done(outcome));
        Ok(Next::Again)
    }

    pub fn wait_until_gone(&mut self, object: &Value) -> Result<Next, Error> {
        let object = reference(object);
        if let Some(remark) = &self.timed_out {
            return Err(Error::Refused(format!("the old {object} is still being deleted{remark}")));
        }
        self.progress.awaited = vec![format!("the deletion of {object}")];
        Ok(Next::Wait)
    }
}

/// Whether a restore has yet to give the claim a volume. A pod would get it an empty one first.
fn awaits_restore(claim: &Value) -> bool {
    annotation(claim, RESTORE).is_some()
        && annotation(claim, SELECTED_NODE).is_none_or(str::is_empty)
        && text(claim, "/spec/volumeName").is_empty()
}

fn changed(what: &str) -> Result<(), Error> {
    Err(Error::Refused(format!("{what} since this deploy was prepared; run it again")))
}

/// Refuses to create a PVC again, empty, that [`crate::expect_claims`] has seen.
fn check_expected(wanted: &[&Value], live: &Live) -> Result<(), Error> {
    for claim in wanted.iter().filter(|one| kind(one) == VOLUME && !uid(one).is_empty()) {
        if live.find(claim).is_none_or(|now| is_terminating(now) || uid(now) != uid(claim)) {
            let (claim, namespace) = (name(claim), text(claim, "/metadata/namespace"));
            return Err(Error::Refused(format!(
                "the PVC {claim} was deleted or replaced since this deploy was prepared; if its \
                 data is missing, run `quorate volume restore -n {namespace} {claim}` before you \
                 deploy again"
            )));
        }
    }
    Ok(())
}

fn is_down(service: &Service, live: &Live) -> bool {
    let serves = |one: &Value| kind(one) == "Pod" && condition(one, "Ready");
    !live.of(service.label()).iter().any(serves)
        && live.health(service).worst().is_some_and(|one| one.severity > Severity::Pending)
}

#[cfg(test)]
#[path = "engine_test.rs"]
mod tests;
