//! The rolling restart of `quorate upgrade apply`. Each process knows whether its binary was replaced,
//! so the only progress to store is whose turn it is.
//!
//! Invariant: a process is asked to restart only once the stored `status.next` names it, and a new leader
//! finishes that one first. So two are never down at once, also when the leader restarts itself.

use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use k8s_openapi::api::core::v1::Node;
use quorate_health::{Health, Verdict};
use quorate_objects::node;
use quorate_objects::node_features::{Feature, supports};
use quorate_objects::own::operation::Operation;
use quorate_objects::restart::{Answer, PendingAnswer, Process, Request, Target};
use tokio::time::{Instant, sleep};

use super::runner::{Run, Step, StepError, StepResult};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
const DEFAULT_TIMEOUT_SECONDS: u32 = 300;
/// Lets the check outlast an election or a reconnection.
const CHECK_TIMEOUT: Duration = Duration::from_secs(5);
/// A new process must stay healthy for this long, so that a crash loop does not pass.
const MIN_HEALTHY: Duration = Duration::from_secs(5);
const CONCURRENT_CHECKS: usize = 64;
const MAX_NAMED_NODES: usize = 4;
/// Leaves room for [`WAY_BACK`] in the stored error.
const MAX_CAUSE_CHARS: usize = 400;
const WAY_BACK: &str = "To go back, install the previous package on every machine, restart the \
    service that failed with `systemctl restart`, and run `quorate upgrade apply` again.";

/// How an upgrade reaches the cluster's processes.
#[derive(Clone)]
pub struct Machines {
    /// Has a timeout.
    pub ask: Arc<dyn Fn(Target, Request) -> PendingAnswer + Send + Sync>,
    /// From observations that begin after the call.
    pub verdict: Arc<dyn Fn() -> BoxFuture<'static, Verdict> + Send + Sync>,
}

/// The steps of the type Upgrade. They have no undo, because only the operator installs packages.
#[must_use]
pub fn upgrade_steps(machines: Machines) -> Vec<Step> {
    let first = move |run: Run| Upgrade { run, machines: machines.clone() };
    let second = first.clone();
    vec![
        Step::new("Check", move |run| first(run).check()),
        Step::new("Restart", move |run| second(run).restart_all()),
    ]
}

struct Upgrade {
    run: Run,
    machines: Machines,
}

impl Upgrade {
    async fn check(self) -> StepResult {
        let refused = |why: String| StepError::Failed(format!("nothing was restarted: {why}"));
        let deadline = Instant::now() + CHECK_TIMEOUT;
        let (verdict, processes) = loop {
            match self.survey().await {
                Ok(found) => break found,
                Err(why) => self.pause(deadline, why).await.map_err(refused)?,
            }
        };
        if let Some([(one, its), (other, others)]) =
            processes.windows(2).find(|pair| pair[0].1.installed != pair[1].1.installed)
        {
            return Err(refused(format!(
                "install the same package on every machine: {one} has {}, and {other} has {}",
                its.installed, others.installed
            )));
        }
        let skipped = self.nodes(false);
        if !skipped.is_empty() {
            self.run.note(format!(
                "warning: skipping the agents that are hollow or older than 0.4, such as {} ({} in \
                 all); run `systemctl restart quorate-agent` there",
                skipped[..skipped.len().min(MAX_NAMED_NODES)].join(", "),
                skipped.len()
            ));
        }
        if !processes.iter().any(|(_, process)| process.is_replaced) {
            self.run.report("nothing to restart: no binary was replaced");
            return Err(StepError::NothingToDo);
        }
        if needs_downtime(&verdict) {
            // No leader would be left to say so afterwards.
            self.run.note(format!(
                "warning: with fewer than three voters, the API is down while one restarts, and \
                 stays down if that fails. {WAY_BACK}"
            ));
        }
        Ok(())
    }

    async fn survey(&self) -> Result<(Verdict, Vec<(Target, Process)>), String> {
        let verdict = self.healthy().await?;
        if let Some(down) = verdict.masters.iter().find(|it| it.standby && !it.reachable) {
            let name = &down.name;
            return Err(format!("start standby {name}, or run `quorate members remove {name}`"));
        }
        let (targets, mut processes) = (self.targets(&verdict), Vec::new());
        for batch in targets.chunks(CONCURRENT_CHECKS) {
            let asked: Vec<_> = batch.iter().map(|target| self.inspect(target)).collect();
            let answers = join_all(asked).await;
            for (target, answer) in batch.iter().zip(answers) {
                processes.push((target.clone(), answer.map_err(|why| format!("{target}: {why}"))?));
            }
        }
        Ok((verdict, processes))
    }

    /// The nodes whose agents can, or cannot, restart themselves.
    fn nodes(&self, can_restart: bool) -> Vec<String> {
        let mut nodes = self.run.context().list::<Node>(None);
        nodes.retain(|one| supports(one, Feature::Restarts) == can_restart);
        nodes.iter().filter_map(|one| one.metadata.name.clone()).collect()
    }

    /// Standbys and other learners, whose failure costs least; followers; the leader; agents.
    fn targets(&self, verdict: &Verdict) -> Vec<Target> {
        let mut masters = verdict.masters.clone();
        masters.sort_by_key(|master| (!master.learner, master.name == verdict.leader));
        let masters = masters.into_iter().map(|master| Target::Master(master.name));
        masters.chain(self.nodes(true).into_iter().map(Target::Agent)).collect()
    }

    async fn restart_all(self) -> StepResult {
        let verdict = (self.machines.verdict)().await;
        if verdict.masters.is_empty() {
            return Err(StepError::retry("the masters have not been observed yet"));
        }
        let (mut targets, begun) = (self.targets(&verdict), self.run.status().next);
        targets.sort_by_key(|target| Some(target.to_string()) != begun);
        for target in targets {
            Box::pin(self.restart(&target)).await.map_err(|why| stopped(&target, &why))?;
        }
        Ok(())
    }

    async fn restart(&self, target: &Target) -> Result<(), String> {
        let turn = Some(target.to_string());
        if self.run.status().next != turn
            && self.inspect(target).await.is_ok_and(|process| !process.is_replaced)
        {
            return Ok(());
        }
        self.run.set(|status| status.next.clone_from(&turn));
        let seconds = self.run.work().timeout_seconds().unwrap_or(DEFAULT_TIMEOUT_SECONDS);
        let deadline = Instant::now() + Duration::from_secs(seconds.into());
        while self.stored_turn() != turn {
            self.pause(deadline, format!("recording the turn of {target}")).await?;
        }
        let mut healthy_since: Option<(u32, Instant)> = None;
        loop {
            match (self.advance(target).await, healthy_since) {
                (Ok(process), Some((pid, since))) if pid == process.pid => {
                    if since.elapsed() >= MIN_HEALTHY {
                        self.run.report(format!("{target} runs {}", process.installed));
                        self.run.set(|status| status.next = None);
                        return Ok(());
                    }
                    sleep(POLL_INTERVAL).await;
                }
                (outcome, _) => {
                    healthy_since = outcome.as_ref().ok().map(|it| (it.pid, Instant::now()));
                    let why = outcome.err().unwrap_or_else(|| "it has only just started".into());
                    self.pause(deadline, format!("waiting for {target}: {why}")).await?;
                }
            }
        }
    }

    fn stored_turn(&self) -> Option<String> {
        let (namespace, name) = (self.run.namespace(), self.run.operation.name());
        self.run.context().get::<Operation>(namespace, name)?.status.next.clone()
    }

    /// Restarts the process if that is due and safe. Succeeds if the new one works.
    async fn advance(&self, target: &Target) -> Answer {
        let process = self.inspect(target).await?;
        let verdict = self.healthy().await?;
        if process.is_replaced {
            if let Target::Master(name) = target
                && !needs_downtime(&verdict)
            {
                verdict.can_lose(&[name.as_str()]).map_err(|loss| loss.to_string())?;
            }
            (self.machines.ask)(target.clone(), Request::Restart).await?;
            return Err("it is restarting".to_owned());
        }
        let is_ready = match target {
            Target::Master(name) => verdict.masters.iter().any(|it| it.name == *name && it.serving),
            Target::Agent(name) => {
                self.run.context().get::<Node>("", name).is_some_and(|it| node::is_ready(&it))
            }
        };
        if is_ready { Ok(process) } else { Err("it is not ready".to_owned()) }
    }

    async fn inspect(&self, target: &Target) -> Answer {
        let process = (self.machines.ask)(target.clone(), Request::Inspect).await?;
        if process.is_stopping { Err("it is shutting down".to_owned()) } else { Ok(process) }
    }

    async fn healthy(&self) -> Result<Verdict, String> {
        let verdict = (self.machines.verdict)().await;
        if verdict.health == Health::Healthy {
            return Ok(verdict);
        }
        let cause =
            verdict.findings.first().map_or_else(|| "no cause is known".into(), |it| it.sentence());
        Err(format!("`quorate status` is {}: {cause}", verdict.health.name()))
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

fn needs_downtime(verdict: &Verdict) -> bool {
    verdict.masters.iter().filter(|master| !master.learner).count() < 3
}

fn stopped(target: &Target, why: &str) -> StepError {
    let (unit, machine) = match target {
        Target::Master(name) => ("quorate-master", name),
        Target::Agent(name) => ("quorate-agent", name),
    };
    let why: String = why.chars().take(MAX_CAUSE_CHARS).collect();
    StepError::Failed(format!(
        "the upgrade has stopped: timed out {why}\nSee `journalctl -u {unit}` on {machine}. To \
         continue, remove the cause and repeat the command.\n{WAY_BACK}"
    ))
}

#[cfg(test)]
#[path = "upgrade_test.rs"]
mod tests;
