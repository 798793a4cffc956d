//! The rolling restart of `quorate upgrade apply`. Each process knows whether its binary was replaced,
//! so the only progress to store is whose turn it is.

use k8s_openapi::api::core::v1::Node;
use quorate_health::Verdict;
use quorate_objects::node_features::{Feature, supports};
use quorate_objects::restart::{Answer, Process, Request, Target};

use super::rollout::{Machines, Rollout, brief, keeps_quorum, needs_downtime, rank};
use super::runner::{Run, Step, StepError, StepResult};

const DEFAULT_TIMEOUT_SECONDS: u32 = 300;
const MAX_NAMED_NODES: usize = 4;
const WAY_BACK: &str = "To go back, install the previous package on every machine, restart the \
    service that failed with `systemctl restart`, and run `quorate upgrade apply` again.";

/// The steps of the type Upgrade. They have no undo, because only the operator installs packages.
#[must_use]
pub fn upgrade_steps(machines: Machines) -> Vec<Step> {
    let first = move |run: Run| Upgrade { rollout: Rollout { run, machines: machines.clone() } };
    let second = first.clone();
    vec![
        Step::new("Check", move |run| first(run).check()),
        Step::new("Restart", move |run| second(run).restart_all()),
    ]
}

struct Upgrade {
    rollout: Rollout,
}

impl Upgrade {
    async fn check(self) -> StepResult {
        let run = &self.rollout.run;
        let refused = |why: String| StepError::Failed(format!("nothing was restarted: {why}"));
        let (verdict, processes) =
            self.rollout.precheck(|| self.survey()).await.map_err(refused)?;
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
            run.note(format!(
                "warning: skipping the agents that are hollow or older than 0.4, such as {} ({} in \
                 all); run `systemctl restart quorate-agent` there",
                skipped[..skipped.len().min(MAX_NAMED_NODES)].join(", "),
                skipped.len()
            ));
        }
        if !processes.iter().any(|(_, process)| process.is_replaced) {
            run.report("nothing to restart: no binary was replaced");
            return Err(StepError::NothingToDo);
        }
        if needs_downtime(&verdict) {
            // No leader would be left to say so afterwards.
            run.note(format!(
                "warning: with fewer than three voters, the API is down while one restarts, and \
                 stays down if that fails. {WAY_BACK}"
            ));
        }
        Ok(())
    }

    async fn survey(&self) -> Result<(Verdict, Vec<(Target, Process)>), String> {
        let verdict = self.rollout.healthy().await?;
        if let Some(down) = verdict.masters.iter().find(|it| it.standby && !it.reachable) {
            let name = &down.name;
            return Err(format!("start standby {name}, or run `quorate members remove {name}`"));
        }
        let targets = self.targets(&verdict);
        let processes = self.rollout.inspect_all(&targets).await?;
        Ok((verdict, targets.into_iter().zip(processes).collect()))
    }

    /// The nodes whose agents can, or cannot, restart themselves.
    fn nodes(&self, can_restart: bool) -> Vec<String> {
        let mut nodes = self.rollout.run.context().list::<Node>(None);
        nodes.retain(|one| supports(one, Feature::Restarts) == can_restart);
        nodes.iter().filter_map(|one| one.metadata.name.clone()).collect()
    }

    /// The masters, and then the agents.
    fn targets(&self, verdict: &Verdict) -> Vec<Target> {
        let mut masters = verdict.masters.clone();
        masters.sort_by_key(|master| rank(verdict, &master.name));
        let masters = masters.into_iter().map(|master| Target::Master(master.name));
        masters.chain(self.nodes(true).into_iter().map(Target::Agent)).collect()
    }

    async fn restart_all(self) -> StepResult {
        let verdict = (self.rollout.machines.verdict)().await;
        if verdict.masters.is_empty() {
            return Err(StepError::retry("the masters have not been observed yet"));
        }
        let (mut targets, begun) = (self.targets(&verdict), self.rollout.run.status().next);
        targets.sort_by_key(|target| Some(target.to_string()) != begun);
        for target in targets {
            Box::pin(self.restart(&target)).await.map_err(|why| stopped(&target, &why))?;
        }
        Ok(())
    }

    async fn restart(&self, target: &Target) -> Result<(), String> {
        let (rollout, turn) = (&self.rollout, target.to_string());
        if rollout.run.status().next.as_ref() != Some(&turn)
            && rollout.inspect(target).await.is_ok_and(|process| !process.is_replaced)
        {
            return Ok(());
        }
        let deadline = rollout.deadline(DEFAULT_TIMEOUT_SECONDS);
        rollout.take_turn(&turn, deadline).await?;
        let process = rollout.settle(&turn, deadline, || self.advance(target)).await?;
        rollout.run.report(format!("{target} runs {}", process.installed));
        rollout.run.set(|status| status.next = None);
        Ok(())
    }

    /// Restarts the process if that is due and safe. Succeeds if the new one works.
    async fn advance(&self, target: &Target) -> Answer {
        let process = self.rollout.inspect(target).await?;
        let verdict = self.rollout.healthy().await?;
        if process.is_replaced {
            if let Target::Master(name) = target {
                keeps_quorum(&verdict, &[name.as_str()])?;
            }
            (self.rollout.machines.ask)(target.clone(), Request::Restart).await?;
            return Err("it is restarting".to_owned());
        }
        let is_ready = self.rollout.is_ready(target, &verdict);
        if is_ready { Ok(process) } else { Err("it is not ready".to_owned()) }
    }
}

fn stopped(target: &Target, why: &str) -> StepError {
    let (unit, machine) = match target {
        Target::Master(name) => ("quorate-master", name),
        Target::Agent(name) => ("quorate-agent", name),
    };
    StepError::Failed(format!(
        "the upgrade has stopped: timed out {}\nSee `journalctl -u {unit}` on {machine}. To \
         continue, remove the cause and repeat the command.\n{WAY_BACK}",
        brief(why)
    ))
}

#[cfg(test)]
#[path = "upgrade_test.rs"]
mod tests;
