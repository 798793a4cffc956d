//! Starts services as their dependencies allow, and waits until each has reached the goal or failed.
//!
//! It polls, and decides each round from what it has just read, so a new leader changes nothing.

use std::time::Duration;

use quorate_cli::error::{CliError, Result};
use quorate_cli::output::progress::Progress;
use quorate_client::{Change, Object};
use quorate_compose::translate::{WaitFor, Workload};
use tokio::time::{Instant, sleep};

use super::changes::{Action, Changes, Started};
use super::explain::explain;
use super::health::{DETAIL_KINDS, Health, Severity};
use super::rollback::{Rollback, Verdict};
use crate::deployed::{POLL_INTERVAL, VOLUME, WORKLOAD_KINDS};
use crate::printable;

/// How long a [`Severity::Stuck`] problem may last.
pub const STUCK_TIMEOUT: Duration = Duration::from_secs(20);
/// Allows for the delays of probes and status reports, beyond a healthcheck's own retries.
const HEALTHCHECK_SLACK: Duration = Duration::from_secs(10);
/// A container without a healthcheck is ready at once, even if it is about to exit. It has to keep
/// running for this long.
const SETTLE_TIME: Duration = Duration::from_secs(2);
/// A problem is reported once it has lasted this long.
const REPORT_AFTER: Duration = Duration::from_secs(5);

/// What every service has to reach.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Goal {
    Applied,
    Started,
    Healthy,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Phase {
    /// For its dependencies.
    Waiting,
    Applied(Change),
    Failed,
    /// A required dependency has failed.
    Skipped,
}

/// One service's way up.
struct Service<'a> {
    workload: &'a Workload,
    action: Action,
    phase: Phase,
    rollback: Rollback,
    started: bool,
    healthy: bool,
    completed: bool,
    /// Since when it has been ready, and its restart count then.
    ready_since: Option<(Instant, i64)>,
    /// Since when its worst problem has had this severity and pod.
    problem_since: Option<(Instant, Severity, String)>,
    /// The last state and the last problem that were printed.
    reported_state: &'static str,
    reported_problem: String,
}

impl<'a> Service<'a> {
    fn new(workload: &'a Workload) -> Self {
        Self {
            workload,
            action: Action::Update,
            phase: Phase::Waiting,
            rollback: Rollback::default(),
            started: false,
            healthy: false,
            completed: false,
            ready_since: None,
            problem_since: None,
            reported_state: "",
            reported_problem: String::new(),
        }
    }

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

    fn observe(&mut self, health: &Health<'_>, now: Instant) {
        let kept = self.ready_since.filter(|(_, restarts)| *restarts == health.restarts);
        self.ready_since = health.ready.then(|| kept.unwrap_or((now, health.restarts)));
        let is_proven = self.workload.has_healthcheck
            || health.completed
            || self.phase == Phase::Applied(Change::Unchanged) && health.restarts == 0;
        self.healthy =
            self.ready_since.is_some_and(|(since, _)| is_proven || now - since >= SETTLE_TIME);
        (self.started, self.completed) = (health.started, health.completed);
        self.problem_since = health.worst().map(|problem| {
            let pod = problem.pod.map(|pod| pod.uid.clone()).unwrap_or_default();
            match self.problem_since.take() {
                Some(old) if old.1 == problem.severity && old.2 == pod => old,
                _ => (now, problem.severity, pod),
            }
        });
    }

    fn is_hopeless(&self, now: Instant) -> bool {
        let Some((since, severity, _)) = &self.problem_since else { return false };
        let limit = match severity {
            Severity::Fatal => Some(Duration::ZERO),
            Severity::Stuck => Some(STUCK_TIMEOUT),
            Severity::NotHealthy => {
                self.workload.unhealthy_after.map(|limit| limit.saturating_add(HEALTHCHECK_SLACK))
            }
            Severity::Pending | Severity::Restarting => None,
        };
        limit.is_some_and(|limit| now - *since >= limit)
    }

    fn state(&self) -> &'static str {
        match self {
            Self { completed: true, .. } => "completed",
            Self { healthy: true, workload, .. } if workload.has_healthcheck => "is healthy",
            Self { healthy: true, .. } => "is running",
            Self { started: true, .. } => "started",
            _ => "",
        }
    }
}

/// The services of one run of `up`.
struct Services<'a> {
    all: Vec<Service<'a>>,
    goal: Goal,
}

impl Services<'_> {
    /// Whether a waiting service starts or is skipped; `None` while that is open. A dependency that is not part of this run is not waited for.
    fn may_start(&self, service: &Service<'_>) -> Option<bool> {
        let mut met = true;
        for dependency in &service.workload.dependencies {
            let other = self.all.iter().find(|one| one.workload.service == dependency.service);
            match other {
                Some(other) if other.is_given_up() && dependency.required => return Some(false),
                Some(other) if !other.is_given_up() => met &= other.is(dependency.wait_for),
                _ => {}
            }
        }
        met.then_some(true)
    }

    /// Whether the goal or another service still waits for this one.
    fn is_awaited(&self, service: &Service<'_>) -> bool {
        let reached = match self.goal {
            Goal::Applied => true,
            Goal::Started => service.started,
            Goal::Healthy => service.healthy,
        };
        let waiting = self.all.iter().filter(|one| one.phase == Phase::Waiting);
        let blocks = waiting
            .flat_map(|one| &one.workload.dependencies)
            .any(|need| need.service == service.workload.service && !service.is(need.wait_for));
        match service.phase {
            Phase::Waiting => true,
            Phase::Applied(_) => !reached || blocks,
            Phase::Failed | Phase::Skipped => false,
        }
    }

    /// Whether others depend on it, but all of them with `required: false`.
    fn is_optional(&self, service: &Service<'_>) -> bool {
        let needs = self.all.iter().flat_map(|one| &one.workload.dependencies);
        let required = needs.filter(|need| need.service == service.workload.service);
        required.map(|need| need.required).max() == Some(false)
    }
}

/// Runs the services of a project up to a goal.
pub struct Startup<'a> {
    changes: &'a Changes<'a>,
    services: Services<'a>,
    progress: Progress,
    errors: Vec<String>,
    has_rolled_back: bool,
}

impl<'a> Startup<'a> {
    pub fn new(
        changes: &'a Changes<'a>,
        workloads: &[&'a Workload],
        goal: Goal,
        action: impl Fn(&Workload) -> Action,
    ) -> Self {
        let service = |&one: &&'a Workload| Service { action: action(one), ..Service::new(one) };
        let all = workloads.iter().map(service).collect();
        Self {
            changes,
            services: Services { all, goal },
            progress: Progress::new(),
            errors: Vec::new(),
            has_rolled_back: false,
        }
    }

    pub async fn run(mut self, limit: Duration) -> Result<()> {
        let deadline = Instant::now() + limit;
        loop {
            let mut objects = self.changes.deployed.list(&WORKLOAD_KINDS).await?;
            objects.extend(self.changes.deployed.list(&DETAIL_KINDS).await?);
            objects.extend(self.changes.deployed.list_all(VOLUME).await?);
            let timed_out = (Instant::now() >= deadline).then_some(limit);
            self.observe(&objects, timed_out).await;
            self.start_next(&objects).await?;
            let awaited = self.services.all.iter().filter(|one| self.services.is_awaited(one));
            let names: Vec<&str> = awaited.map(|one| one.workload.service.as_str()).collect();
            if names.is_empty() {
                break;
            }
            self.progress.waiting(&format!("waiting for {}", names.join(", ")));
            sleep(POLL_INTERVAL).await;
        }
        if self.errors.is_empty() {
            return Ok(());
        }
        let rest = if self.has_rolled_back {
            "What was rolled back runs its earlier version, and other changes stay. Fix the cause \
             before you run `quorate compose up` again."
        } else {
            "What was applied stays in the cluster, which keeps retrying. Run `quorate compose up` \
             again to continue, or `quorate compose down` to remove it."
        };
        self.errors.push(rest.to_owned());
        Err(CliError::Plain(self.errors.join("\n")))
    }

    async fn observe(&mut self, objects: &[Object], timed_out: Option<Duration>) {
        let now = Instant::now();
        for index in 0..self.services.all.len() {
            let service = &mut self.services.all[index];
            if !matches!(service.phase, Phase::Applied(_)) || service.action == Action::None {
                continue;
            }
            let (workload, deployed) = (service.workload, self.changes.deployed);
            let health = Health::of(workload, objects);
            // First, because the earlier revision is about to be healthy again.
            let verdict = service.rollback.observe(deployed, workload, &health, objects).await;
            if let Verdict::RolledBack(why) = &verdict {
                self.has_rolled_back = true;
                self.fail(index, why);
                continue;
            }
            service.observe(&health, now);
            report(service, &health, now, &mut self.progress);
            let service = &self.services.all[index];
            let is_hopeless = service.is_hopeless(now) && verdict != Verdict::Watching;
            if !self.services.is_awaited(service) || !is_hopeless && timed_out.is_none() {
                continue;
            }
            let timed_out = timed_out.filter(|_| !is_hopeless);
            let mut why = explain(deployed, workload, health.worst(), timed_out).await;
            if let Verdict::Impossible(reason) = verdict {
                why = format!("{why}\n  It is not rolled back: {reason}");
            }
            self.fail(index, &why);
        }
    }

    fn fail(&mut self, index: usize, why: &str) {
        let service = &self.services.all[index];
        if self.services.is_optional(service) {
            self.progress.note(&format!("warning: optional {why}"));
        } else {
            self.progress.note(&format!("{} failed", service.workload.service));
            self.errors.push(format!("error: {why}"));
        }
        self.services.all[index].phase = Phase::Failed;
    }

    async fn start_next(&mut self, objects: &[Object]) -> Result<()> {
        for index in 0..self.services.all.len() {
            let service = &self.services.all[index];
            let (workload, name) = (service.workload, &service.workload.service);
            if service.phase != Phase::Waiting {
                continue;
            }
            self.services.all[index].phase = match self.services.may_start(service) {
                None => continue,
                Some(false) => {
                    self.errors.push(format!(
                        "error: service {name} was not started or updated, because a service that \
                         it depends on is not up"
                    ));
                    Phase::Skipped
                }
                Some(true) => {
                    self.progress.clear();
                    let action = service.action;
                    let Started { change, generation } =
                        self.changes.start(workload, action, objects).await?;
                    self.services.all[index].rollback = Rollback::since(generation);
                    match change {
                        _ if self.services.goal == Goal::Applied => {}
                        _ if matches!(action, Action::Start | Action::Restart) => {}
                        Change::Created => self.progress.step(&format!("{name} created")),
                        Change::Configured => self.progress.step(&format!("{name} updated")),
                        Change::Unchanged => {}
                    }
                    Phase::Applied(change)
                }
            };
        }
        Ok(())
    }
}

/// Prints a service's state when it has changed, and a problem that lasts.
fn report(service: &mut Service<'_>, health: &Health<'_>, now: Instant, progress: &mut Progress) {
    let (name, state) = (&service.workload.service, service.state());
    let is_restart = state == "started" && !service.reported_state.is_empty();
    if !state.is_empty() && state != service.reported_state && !is_restart {
        progress.step(&format!("{name} {state}"));
        service.reported_state = state;
    }
    let (Some(problem), Some((since, ..))) = (health.worst(), &service.problem_since) else {
        return;
    };
    let is_crash = problem.severity == Severity::Restarting;
    if (is_crash || now - *since >= REPORT_AFTER) && problem.text != service.reported_problem {
        progress.note(&format!("{name} {}; waiting", printable(&problem.text)));
        service.reported_problem.clone_from(&problem.text);
    }
}

#[cfg(test)]
#[path = "startup_test.rs"]
mod tests;
