//! Starts services as their dependencies allow, and waits until each has reached the goal or failed.

use std::time::Duration;

use quorate_objects::fnv;
use quorate_objects::own::release::{Action, Goal, Service, WaitFor};

use crate::cluster::{Cluster, Error, Live};
use crate::diff::{replaces_pods, starts_over};
use crate::engine::{Next, Round};
use crate::explain::{Verdict, evidence, explain};
use crate::health::{Health, Severity};
use crate::object::{has_healthcheck, int, is_workload, printable, uid};
use crate::plan::{Plan, find, is_applied};
use crate::progress::{LineKind, MAX_ERRORS, Phase, Stage, State};

/// How long a [`Severity::Stuck`] problem may last.
pub const STUCK_TIMEOUT: Duration = Duration::from_secs(20);
/// How long going back waits while a service is held. The two versions may never work together, and the
/// deploy that ends this has to wait for its turn.
const MIXED_TIMEOUT: Duration = Duration::from_secs(30);
/// Allows for the delays of probes and status reports, beyond a healthcheck's own retries.
const HEALTHCHECK_SLACK: Duration = Duration::from_secs(10);
/// A container without a healthcheck is ready at once, even if it is about to exit. It has to keep
/// running for this long.
const SETTLE_TIME: Duration = Duration::from_secs(2);
/// A problem is reported once it has lasted this long.
const REPORT_AFTER: Duration = Duration::from_secs(5);
/// How often a failing pod's log is read while its controller's rollback may delete the pod.
const EVIDENCE_INTERVAL: Duration = Duration::from_secs(2);

fn elapsed(since: i64, now: i64) -> Duration {
    Duration::from_millis(u64::try_from(now - since).unwrap_or_default())
}

impl State {
    fn is(&self, state: WaitFor) -> bool {
        match state {
            WaitFor::Started => self.started,
            WaitFor::Healthy => self.healthy,
            WaitFor::Completed => self.completed,
        }
    }

    fn is_given_up(&self) -> bool {
        matches!(self.phase, Phase::Failed | Phase::Skipped)
    }

    fn observe(&mut self, service: &Service, health: &Health<'_>, now: i64) {
        let kept =
            self.ready_since.filter(|&(since, count)| count == health.restarts && since <= now);
        self.ready_since = health.ready.then_some(kept.unwrap_or((now, health.restarts)));
        let is_proven = has_healthcheck(&service.workload)
            || health.completed
            || !self.is_fresh && health.restarts == 0;
        self.healthy = self
            .ready_since
            .is_some_and(|(since, _)| is_proven || elapsed(since, now) >= SETTLE_TIME);
        (self.started, self.completed) = (health.started, health.completed);
        self.has_run |= self.is_fresh && health.has_run;
        let old = self.problem_since.take();
        self.problem_since = health.worst().map(|problem| {
            let subject = format!("{:?} {}", problem.severity, problem.pod.map_or("", uid));
            old.filter(|old| old.1 == subject).unwrap_or((now, subject))
        });
    }

    fn has_lasted(&self, limit: Duration, now: i64) -> bool {
        self.problem_since.as_ref().is_some_and(|(since, _)| elapsed(*since, now) >= limit)
    }

    fn is_hopeless(&self, service: &Service, health: &Health<'_>, now: i64) -> bool {
        let limit = match (health.worst().map(|one| one.severity), service.unhealthy_after_seconds)
        {
            (Some(Severity::Fatal), _) => Duration::ZERO,
            (Some(Severity::Stuck), _) => STUCK_TIMEOUT,
            (Some(Severity::NotHealthy), Some(limit)) => {
                Duration::from_secs(limit.into()) + HEALTHCHECK_SLACK
            }
            _ => return false,
        };
        self.has_lasted(limit, now)
    }

    /// Its state if that has changed, and a problem that lasts.
    fn news(
        &mut self,
        service: &Service,
        health: &Health<'_>,
        now: i64,
    ) -> Vec<(LineKind, String)> {
        let (name, mut lines) = (&service.name, Vec::new());
        let state = match (self.completed, self.healthy) {
            (true, _) => "completed",
            (_, true) if has_healthcheck(&service.workload) => "is healthy",
            (_, true) => "is running",
            _ if self.started && self.reported_state.is_empty() => "started",
            _ => "",
        };
        if !state.is_empty() && state != self.reported_state {
            lines.push((LineKind::Step, format!("{name} {state}")));
            self.reported_state = state.to_owned();
        }
        let Some(problem) = health.worst() else { return lines };
        let is_due = problem.severity == Severity::Restarting || self.has_lasted(REPORT_AFTER, now);
        let hash = format!("{:x}", fnv(problem.text.as_bytes()));
        if is_due && hash != self.reported_problem {
            lines.push((LineKind::Note, format!("{name} {}; waiting", printable(&problem.text))));
            self.reported_problem = hash;
        }
        lines
    }
}

impl<C: Cluster> Round<'_, C> {
    pub async fn start(&mut self, plan: &Plan<'_>, live: &Live) -> Result<Next, Error> {
        for &service in &plan.services {
            let phase = self.progress.state(&service.name).phase;
            if phase == Phase::Applied && service.action != Action::None {
                self.observe(service, plan, live).await;
            }
        }
        let mut next = Next::Wait;
        for &service in &plan.services {
            // What would only be taken back is not started.
            let is_doomed = self.has_failed() && self.progress.can_go_back;
            let phase = self.progress.state(&service.name).phase;
            match (phase, self.may_start(service)) {
                (Phase::Waiting, Some(true)) if !is_doomed => {
                    *self.progress.state(&service.name) = due(service, live);
                    next = Next::Again;
                }
                (Phase::Waiting, Some(false)) => self.skip(service),
                (Phase::Waiting, None) if self.timed_out.is_some() => self.skip(service),
                (Phase::Due, _) if !is_doomed => {
                    if let Some(old) = self.write(service, live).await? {
                        self.wait_until_gone(old)?;
                    }
                }
                _ => {}
            }
        }
        let awaited = plan.services.iter().filter(|one| self.is_awaited(one, plan));
        self.progress.awaited = awaited.map(|one| one.name.clone()).collect();
        let is_over = self.progress.awaited.is_empty();
        if self.has_failed() && (is_over || self.progress.can_go_back) {
            self.progress.give_up();
        } else if is_over {
            self.progress.enter(Stage::Finish);
        } else {
            return Ok(next);
        }
        Ok(Next::Again)
    }

    fn has_failed(&self) -> bool {
        !self.progress.errors.is_empty() && !self.progress.is_undoing()
    }

    /// Whether a waiting service starts or is skipped; `None` while that is open. A dependency that
    /// is not part of the release is not waited for.
    fn may_start(&self, service: &Service) -> Option<bool> {
        let mut met = true;
        for dependency in &service.dependencies {
            match self.progress.services.get(&dependency.service) {
                Some(other) if other.is_given_up() && dependency.required => return Some(false),
                Some(other) if !other.is_given_up() => met &= other.is(dependency.wait_for),
                _ => {}
            }
        }
        met.then_some(true)
    }

    /// Whether the goal or another service still waits for this one.
    fn is_awaited(&self, service: &Service, plan: &Plan<'_>) -> bool {
        let states = &self.progress.services;
        let Some(state) = states.get(&service.name) else { return true };
        if state.phase != Phase::Applied {
            return !state.is_given_up();
        }
        if self.progress.is_undoing() {
            return !state.healthy && !self.progress.were_down.contains(&service.name);
        }
        // It may be an orphan under a new name, whose place it has to take.
        let is_successor = plan.last.iter().copied().any(is_workload)
            && find(&self.before.services, service.label()).is_none();
        let reached = match self.spec.goal {
            _ if service.action == Action::None => true,
            Goal::Applied if !is_successor => true,
            Goal::Started if !is_successor => state.started,
            _ => state.healthy,
        };
        let blocks = |other: &&Service| {
            let mut needs = other.dependencies.iter();
            needs.any(|need| need.service == service.name && !state.is(need.wait_for))
                && states.get(&other.name).is_none_or(|one| one.phase == Phase::Waiting)
        };
        !reached || plan.services.iter().any(blocks)
    }

    async fn observe(&mut self, service: &Service, plan: &Plan<'_>, live: &Live) {
        let (health, now, name) = (live.health(service), self.now, &service.name);
        let stored = live.find(&service.workload).filter(|_| !self.progress.is_undoing());
        let state = self.progress.state(name);
        let verdict = Verdict::of(stored, state.generation);
        // First, because the earlier revision is about to be healthy again.
        if let Verdict::RolledBack(why) = &verdict {
            let why = format!("service {name} failed. {why}{}", state.evidence);
            return self.fail(service, &why);
        }
        state.observe(service, &health, now);
        let is_hopeless = state.is_hopeless(service, &health, now) && verdict != Verdict::Watching;
        for (kind, text) in state.news(service, &health, now) {
            self.progress.say(kind, &text);
        }
        if verdict == Verdict::Watching {
            self.keep_evidence(service, &health).await;
        }
        let timed_out = self.timed_out.clone().or_else(|| self.mixed_timeout());
        if (is_hopeless || timed_out.is_some()) && self.is_awaited(service, plan) {
            let remark = timed_out.as_deref().filter(|_| !is_hopeless).unwrap_or_default();
            let why = if self.progress.errors.len() < MAX_ERRORS {
                explain(self.cluster, service, health.worst(), remark).await
            } else {
                format!("service {name} failed")
            };
            self.fail(service, &why);
        }
    }

    /// After [`MIXED_TIMEOUT`], the remark that says so.
    fn mixed_timeout(&self) -> Option<String> {
        let (held, since) = (self.progress.held.first()?, self.progress.since?);
        (elapsed(since, self.now) >= MIXED_TIMEOUT)
            .then(|| format!(" (after {}s beside the new {held})", MIXED_TIMEOUT.as_secs()))
    }

    async fn keep_evidence(&mut self, service: &Service, health: &Health<'_>) {
        let problem = health.worst().filter(|problem| problem.severity > Severity::Pending);
        let kept = self.progress.services.values().filter(|one| one.read_at > 0).count();
        let state = self.progress.state(&service.name);
        let has_room = state.read_at > 0 || kept < MAX_ERRORS;
        if problem.is_some() && has_room && elapsed(state.read_at, self.now) >= EVIDENCE_INTERVAL {
            state.read_at = self.now;
            let found = evidence(self.cluster, service, problem).await;
            if !found.is_empty() {
                state.evidence = found;
            }
        }
    }

    fn fail(&mut self, service: &Service, why: &str) {
        // Others depend on it, but all of them with `required: false`.
        let needs = self.spec.services.iter().flat_map(|one| &one.dependencies);
        let required = needs.filter(|need| need.service == service.name).map(|need| need.required);
        if required.max() == Some(false) && !self.progress.is_undoing() {
            self.progress.say(LineKind::Note, &format!("warning: optional {why}"));
        } else {
            self.progress.say(LineKind::Note, &format!("{} failed", service.name));
            let was_down = self.progress.were_down.contains(&service.name);
            self.progress.service_error(&service.name, was_down, why);
        }
        self.progress.state(&service.name).phase = Phase::Failed;
    }

    fn skip(&mut self, service: &Service) {
        let why = format!(
            "service {} was not started or updated, because a service that it depends on is not up",
            service.name
        );
        let predates = !self.progress.old_errors.is_empty();
        self.progress.service_error(&service.name, predates, &why);
        self.progress.state(&service.name).phase = Phase::Skipped;
    }
}

/// What is stored a round before the service is written, since afterwards it could not be told.
fn due(service: &Service, live: &Live) -> State {
    let mut state = State { phase: Phase::Due, is_fresh: true, ..State::default() };
    if let Some(stored) = live.find(&service.workload) {
        let is_changed = is_applied(service) && replaces_pods(stored, &service.workload);
        if is_applied(service) && !is_changed && starts_over(service, live) {
            state.starts_over = Some(uid(stored).to_owned());
        }
        state.is_fresh = is_changed || state.starts_over.is_some();
        state.generation = int(stored, "/metadata/generation") + i64::from(is_changed);
    }
    state
}

#[cfg(test)]
#[path = "startup_test.rs"]
mod tests;
