//! The rolling reboot of `quorate reboot`.
//!
//! Invariant: a turn is stored with the machine's boot ID, and its agent obeys a request only during
//! that boot. So no request reboots a machine twice, whether it is repeated, late, or a deposed leader's.

mod budgets;
mod workloads;

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::core::v1::Node;
use quorate_health::Verdict;
use quorate_health::nodes::codes::DRILL_RUNNING;
use quorate_objects::node_features::{Feature, supports};
use quorate_objects::own::operation::{self, Operation, Type, Work};
use quorate_objects::restart::{Answer, Request, Target};

use super::rollout::{Machines, Rollout, brief, keeps_quorum, rank, waiting_for};
use super::runner::{Run, Step, StepError, StepResult, unfinished};
use crate::nodes::forecast::{Voter, machine_of};

/// A graceful shutdown alone can take five minutes, and a server's firmware as long.
const DEFAULT_TIMEOUT_SECONDS: u32 = 1200;
const MAX_NAMED_MACHINES: usize = 10;

/// Returns the voters and the standbys.
pub type Voters = Arc<dyn Fn() -> Vec<Voter> + Send + Sync>;

/// The steps of the type Reboot. It never commits, so one from a restored snapshot reboots nothing.
#[must_use]
pub fn reboot_steps(machines: Machines, voters: Voters) -> Vec<Step> {
    let first = move |run: Run| Reboot {
        rollout: Rollout { run, machines: machines.clone() },
        voters: Arc::clone(&voters),
    };
    let second = first.clone();
    let release = |run: Run| async move {
        let Some(name) = run.status().next else { return Ok(()) };
        budgets::set_taint(run.context(), &name, false).await.map_err(StepError::Retry)
    };
    vec![
        Step::new("Check", move |run| first(run).check()),
        Step::new("Reboot", move |run| second(run).reboot_all()).undo(release),
    ]
}

struct Reboot {
    rollout: Rollout,
    voters: Voters,
}

/// A node with the masters beside it, or a master alone.
#[derive(Clone, Default)]
struct Machine {
    name: String,
    node: Option<Arc<Node>>,
    masters: Vec<String>,
}

impl Machine {
    /// The process that reports its boot ID.
    fn contact(&self) -> Target {
        let name = self.name.clone();
        if self.node.is_some() { Target::Agent(name) } else { Target::Master(name) }
    }
}

impl Reboot {
    fn all(&self) -> BTreeMap<String, Machine> {
        let named = |node: Arc<Node>| Some((node.metadata.name.clone()?, node));
        let nodes = self.rollout.run.context().list::<Node>(None);
        let nodes: BTreeMap<_, _> = nodes.into_iter().filter_map(named).collect();
        let mut all = BTreeMap::<String, Machine>::new();
        for voter in (self.voters)() {
            all.entry(machine_of(&voter, &nodes)).or_default().masters.push(voter.name);
        }
        for (name, node) in nodes {
            all.entry(name).or_default().node = Some(node);
        }
        for (name, machine) in &mut all {
            machine.name.clone_from(name);
        }
        all
    }

    fn select(&self, spec: &operation::Reboot) -> Result<Vec<Machine>, String> {
        let mut all = self.all();
        if spec.all != Some(true) {
            let mut named = BTreeMap::new();
            for name in spec.machines.iter().flatten() {
                let found =
                    all.get(name).or_else(|| all.values().find(|it| it.masters.contains(name)));
                let machine = found.ok_or_else(|| unknown(name))?;
                named.insert(machine.name.clone(), machine.clone());
            }
            all = named;
        }
        let cannot =
            |it: &&Machine| it.node.as_ref().is_some_and(|it| !supports(it, Feature::Reboots));
        if let Some(Machine { name, .. }) = all.values().find(cannot) {
            return Err(format!(
                "the agent of {name} cannot reboot its machine, because it is older than 0.5, hollow, \
                 or not the unit quorate-agent.service; upgrade it, or name only other machines"
            ));
        }
        Ok(all.into_values().collect())
    }

    async fn check(self) -> StepResult {
        let (rollout, run) = (&self.rollout, &self.rollout.run);
        let refused = |why: String| StepError::Failed(format!("nothing was rebooted: {why}"));
        let Work::Reboot(spec) = run.work() else { return Err(StepError::failed("not a reboot")) };
        let selected = self.select(spec).map_err(refused)?;
        let verdict = rollout.precheck(|| rollout.healthy()).await.map_err(refused)?;
        let contacts: Vec<_> = selected.iter().map(Machine::contact).collect();
        let processes =
            rollout.precheck(|| rollout.inspect_all(&contacts)).await.map_err(refused)?;
        let mut due = Vec::new();
        for (machine, process) in selected.into_iter().zip(processes) {
            if process.boot_id.is_empty() {
                return Err(refused(format!("{} does not know its boot ID", machine.contact())));
            }
            if process.needs_reboot || spec.required != Some(true) {
                due.push(machine);
            }
        }
        if due.is_empty() {
            run.report("nothing to reboot: no machine has the file /var/run/reboot-required");
            return Err(StepError::NothingToDo);
        }
        due.sort_by_key(|it| it.masters.iter().map(|master| rank(&verdict, master)).max());
        for Machine { name, .. } in due.iter().filter(|it| it.node.is_none()) {
            run.note(format!("warning: {name} has no agent; you will be asked to reboot it"));
        }
        run.set(|status| status.machines = due.into_iter().map(|it| it.name).collect());
        if run.work().reboots() { Ok(()) } else { Err(StepError::NothingToDo) }
    }

    async fn reboot_all(self) -> StepResult {
        let run = &self.rollout.run;
        while let [name, rest @ ..] = run.status().machines.as_slice() {
            let outcome = match self.all().remove(name) {
                Some(machine) => Box::pin(self.reboot(&machine))
                    .await
                    .map_err(|why| format!("timed out {}", brief(&why))),
                None => Err(unknown(name)),
            };
            outcome.map_err(|why| stopped(&why, rest))?;
            run.report(format!("{name} has rebooted"));
            run.set(|status| {
                (status.next, status.previous) = (None, None);
                (status.machines, status.workloads) = (rest.to_vec(), Vec::new());
            });
        }
        Ok(())
    }

    async fn reboot(&self, machine: &Machine) -> Result<(), String> {
        let (rollout, run, name) = (&self.rollout, &self.rollout.run, machine.name.as_str());
        let deadline = rollout.deadline(DEFAULT_TIMEOUT_SECONDS);
        let waiting = |why: String| waiting_for(name, why);
        let contact = &machine.contact();
        if run.status().previous.is_none() {
            let inspect = || async move { rollout.inspect(contact).await.map_err(waiting) };
            let boot = rollout.until(deadline, inspect).await?.boot_id;
            let workloads = workloads::on(run.context(), name);
            run.set(|status| (status.previous, status.workloads) = (Some(boot), workloads));
        }
        rollout.take_turn(name, deadline).await?;
        let boot = &run.status().previous.unwrap_or_default();
        let begin = || async move { Box::pin(self.begin(machine, boot)).await.map_err(waiting) };
        rollout.until(deadline, begin).await?;
        // The time that it has waited for its turn is not taken from the reboot.
        let deadline = rollout.deadline(DEFAULT_TIMEOUT_SECONDS);
        rollout.settle(name, deadline, || self.returned(machine, boot)).await.map(drop)
    }

    /// Asks for the reboot if that is safe. Succeeds if it has begun or is over.
    async fn begin(&self, machine: &Machine, boot: &str) -> Result<(), String> {
        let (rollout, run, name) = (&self.rollout, &self.rollout.run, &machine.name);
        if rollout.inspect(&machine.contact()).await?.boot_id != boot {
            return Ok(());
        }
        let verdict = rollout.healthy().await?;
        keeps_quorum(&verdict, &machine.masters.iter().map(String::as_str).collect::<Vec<_>>())?;
        self.is_undisturbed(name, &verdict)?;
        if machine.node.is_none() {
            run.note(format!("run `reboot` on {name} now: it has no agent"));
            return Err("run `reboot` there, because it has no agent".to_owned());
        }
        Box::pin(budgets::make_room(run, name)).await?;
        self.record_workloads(name)?;
        let request = Request::Reboot { boot_id: boot.to_owned() };
        (rollout.machines.ask)(machine.contact(), request).await?;
        run.note(format!("rebooting {name}"));
        Ok(())
    }

    /// Adds what a deploy or a move has started during the wait. Succeeds once that is stored.
    fn record_workloads(&self, name: &str) -> Result<(), String> {
        let run = &self.rollout.run;
        let mut known = run.status().workloads;
        for now in workloads::on(run.context(), name) {
            match known.iter().position(|it| it.name == now.name) {
                Some(index) => known[index].ready = known[index].ready.max(now.ready),
                None => known.push(now),
            }
        }
        let stored = run.context().get::<Operation>(run.namespace(), run.operation.name());
        let is_stored = stored.is_some_and(|it| it.status.workloads == known);
        run.set(|status| status.workloads = known);
        if is_stored { Ok(()) } else { Err("recording its workloads".to_owned()) }
    }

    /// Checks that no drill runs, and no operation that the reboot would break.
    fn is_undisturbed(&self, name: &str, verdict: &Verdict) -> Result<(), String> {
        if let Some(drill) = verdict.findings.iter().find(|it| it.is(&DRILL_RUNNING)) {
            return Err(drill.sentence());
        }
        let run = &self.rollout.run;
        let workloads = run.status().workloads;
        let is_affected = |other: &&Arc<Operation>| {
            let (status, namespace) = (&other.status, other.namespace());
            let deploys_here = other.is(Type::Deploy)
                && workloads.iter().any(|it| workloads::namespace(it) == namespace);
            let works_here = status.node.as_deref() == Some(name)
                || status.sources.iter().any(|source| source.node == name);
            status.phase.is_active() && (deploys_here || works_here)
        };
        let others = unfinished(run.context(), None);
        let Some(other) = others.iter().find(is_affected) else { return Ok(()) };
        Err(format!("the operation {}/{} needs it", other.namespace(), other.name()))
    }

    /// Succeeds if the machine has rebooted, and it and its workloads are as before.
    async fn returned(&self, machine: &Machine, boot: &str) -> Answer {
        let (rollout, run, contact) = (&self.rollout, &self.rollout.run, machine.contact());
        let process = rollout.inspect(&contact).await?;
        if process.boot_id == boot {
            return Err("it has not rebooted yet".to_owned());
        }
        Box::pin(budgets::set_taint(run.context(), &machine.name, false)).await?;
        let verdict = rollout.healthy().await?;
        let mut targets = machine.masters.iter().cloned().map(Target::Master).chain([contact]);
        if let Some(target) = targets.find(|it| !rollout.is_ready(it, &verdict)) {
            return Err(format!("{target} is not ready"));
        }
        workloads::are_back(run.context(), &run.status().workloads, &verdict)?;
        Ok(process)
    }
}

fn unknown(name: &str) -> String {
    format!("no node or master is named {name:?}; `quorate status` lists them")
}

fn stopped(why: &str, rest: &[String]) -> StepError {
    let remedy = match rest.len() {
        0 => "No other machine was left.".to_owned(),
        1..=MAX_NAMED_MACHINES => {
            format!("Once that is solved, `quorate reboot {}` takes the rest.", rest.join(" "))
        }
        _ => "The operation's status.machines lists the machines that are left.".to_owned(),
    };
    StepError::Failed(format!("the reboot has stopped: {}.\n{remedy}", why.trim_end_matches('.')))
}

#[cfg(test)]
mod reboot_test;
