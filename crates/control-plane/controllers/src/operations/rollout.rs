//! What an upgrade and a reboot share: one process or machine at a time, and health before the next.
//!
//! Invariant: nothing is asked to go down until the stored `status.next` names it, and a new leader
//! finishes that one first. So two are never down at once, also when the leader takes itself down.

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use k8s_openapi::api::core::v1::Node;
use quorate_health::{Health, Verdict};
use quorate_objects::node;
use quorate_objects::own::operation::Operation;
use quorate_objects::restart::{Answer, PendingAnswer, Process, Request, Target};
use tokio::time::{Instant, sleep};

use super::runner::Run;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Lets the first check outlast an election or a reconnection.
const CHECK_TIMEOUT: Duration = Duration::from_secs(5);
/// A new process must stay healthy for this long, so that a crash loop does not pass.
const MIN_HEALTHY: Duration = Duration::from_secs(5);
const CONCURRENT_CHECKS: usize = 64;
/// Leaves room for the remedy in the stored error.
const MAX_CAUSE_CHARS: usize = 400;

/// How an upgrade or a reboot reaches the cluster's processes.
#[derive(Clone)]
pub struct Machines {
    /// Has a timeout.
    pub ask: Arc<dyn Fn(Target, Request) -> PendingAnswer + Send + Sync>,
    /// From observations that begin after the call.
    pub verdict: Arc<dyn Fn() -> BoxFuture<'static, Verdict> + Send + Sync>,
}

/// Its errors say what it was waiting for.
pub(super) struct Rollout {
    pub run: Run,
    pub machines: Machines,
}

impl Rollout {
    pub fn deadline(&self, default_seconds: u32) -> Instant {
        let seconds = self.run.work().timeout_seconds().unwrap_or(default_seconds);
        Instant::now() + Duration::from_secs(seconds.into())
    }

    /// Repeats the check that precedes all changes, for a few seconds.
    pub async fn precheck<T, F>(&self, attempt: impl Fn() -> F) -> Result<T, String>
    where
        F: Future<Output = Result<T, String>>,
    {
        self.until(Instant::now() + CHECK_TIMEOUT, attempt).await
    }

    /// Repeats `attempt` until it succeeds.
    pub async fn until<T, F>(&self, deadline: Instant, attempt: impl Fn() -> F) -> Result<T, String>
    where
        F: Future<Output = Result<T, String>>,
    {
        loop {
            let why = match attempt().await {
                Ok(found) => return Ok(found),
                Err(why) => why,
            };
            self.pause(deadline, why).await?;
        }
    }

    /// Returns once `status.next` is stored with this value.
    pub async fn take_turn(&self, turn: &str, deadline: Instant) -> Result<(), String> {
        self.run.set(|status| status.next = Some(turn.to_owned()));
        let (namespace, name) = (self.run.namespace(), self.run.operation.name());
        let stored = || self.run.context().get::<Operation>(namespace, name)?.status.next.clone();
        while stored().as_deref() != Some(turn) {
            self.pause(deadline, format!("recording the turn of {turn}")).await?;
        }
        Ok(())
    }

    /// Repeats `attempt` until it has returned the same process for [`MIN_HEALTHY`].
    pub async fn settle<F>(&self, turn: &str, deadline: Instant, attempt: impl Fn() -> F) -> Answer
    where
        F: Future<Output = Answer>,
    {
        let mut healthy_since: Option<(u32, Instant)> = None;
        loop {
            match (attempt().await, healthy_since) {
                (Ok(process), Some((pid, since))) if pid == process.pid => {
                    if since.elapsed() >= MIN_HEALTHY {
                        return Ok(process);
                    }
                    sleep(POLL_INTERVAL).await;
                }
                (outcome, _) => {
                    healthy_since = outcome.as_ref().ok().map(|it| (it.pid, Instant::now()));
                    let why = outcome.err().unwrap_or_else(|| "it has only just started".into());
                    self.pause(deadline, waiting_for(turn, why)).await?;
                }
            }
        }
    }

    pub async fn inspect(&self, target: &Target) -> Answer {
        let process = (self.machines.ask)(target.clone(), Request::Inspect).await?;
        if process.is_stopping { Err("it is shutting down".to_owned()) } else { Ok(process) }
    }

    pub async fn inspect_all(&self, targets: &[Target]) -> Result<Vec<Process>, String> {
        let mut processes = Vec::new();
        for batch in targets.chunks(CONCURRENT_CHECKS) {
            let asked: Vec<_> = batch.iter().map(|target| self.inspect(target)).collect();
            let answers = join_all(asked).await;
            for (target, answer) in batch.iter().zip(answers) {
                processes.push(answer.map_err(|why| format!("{target}: {why}"))?);
            }
        }
        Ok(processes)
    }

    pub async fn healthy(&self) -> Result<Verdict, String> {
        let verdict = (self.machines.verdict)().await;
        if verdict.health == Health::Healthy {
            return Ok(verdict);
        }
        let cause =
            verdict.findings.first().map_or_else(|| "no cause is known".into(), |it| it.sentence());
        Err(format!("`quorate status` is {}: {cause}", verdict.health.name()))
    }

    pub fn is_ready(&self, target: &Target, verdict: &Verdict) -> bool {
        match target {
            Target::Master(name) => verdict.masters.iter().any(|it| it.name == *name && it.serving),
            Target::Agent(name) => {
                self.run.context().get::<Node>("", name).is_some_and(|it| node::is_ready(&it))
            }
        }
    }

    /// Waits before the next attempt, or fails with `why` after the deadline.
    async fn pause(&self, deadline: Instant, why: String) -> Result<(), String> {
        if Instant::now() >= deadline {
            return Err(why);
        }
        self.run.doing(why);
        sleep(POLL_INTERVAL).await;
        Ok(())
    }
}

pub(super) fn waiting_for(turn: &str, why: impl Display) -> String {
    format!("waiting for {turn}: {why}")
}

pub(super) fn needs_downtime(verdict: &Verdict) -> bool {
    verdict.masters.iter().filter(|master| !master.learner).count() < 3
}

/// Checks that the quorum outlasts these masters, where there are enough voters for that.
pub(super) fn keeps_quorum(verdict: &Verdict, masters: &[&str]) -> Result<(), String> {
    if needs_downtime(verdict) {
        return Ok(());
    }
    verdict.can_lose(masters).map_err(|loss| loss.to_string())
}

/// The sort key of a master: standbys and other learners, whose failure costs least; followers; the leader.
pub(super) fn rank(verdict: &Verdict, master: &str) -> (bool, bool) {
    let votes = verdict.masters.iter().any(|it| it.name == master && !it.learner);
    (votes, master == verdict.leader)
}

pub(super) fn brief(cause: &str) -> String {
    cause.chars().take(MAX_CAUSE_CHARS).collect()
}
