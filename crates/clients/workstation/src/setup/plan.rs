//! Planning: decides from the machines' facts and the cluster's status what to do on each machine.

use std::collections::BTreeSet;

use quorate_cli::commands::release::is_older;
use quorate_cli::error::{CliError, OLDEST_CLUSTER_VERSION, Result};
use quorate_cli::output::table;

use super::machine::{Docker, Machine};
use super::status::Status;

const DEFAULT_MASTERS: usize = 3;
/// The oldest release from which a cluster can be upgraded while it runs.
const OLDEST_RELEASE: &str = "0.4.0";
const WAYS_FORWARD: &str = "setup cannot upgrade such a cluster. Either upgrade it to 0.4 and run \
    `quorate upgrade finalize` first, or stop all masters and start them with this release: see \
    docs/reference/upgrades.md";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    Init,
    Join,
    /// `join`, for a member that does not work, or for the successor of a lost master.
    Rejoin,
    Keep,
}

/// What happens to one machine.
#[derive(Debug)]
pub struct Step {
    pub machine: Machine,
    pub master: bool,
    /// The file to install.
    pub package: Option<String>,
    pub action: Action,
}

impl Step {
    pub fn role(&self) -> &'static str {
        if self.master { "master" } else { "node" }
    }

    pub fn upgrades(&self) -> bool {
        is_upgraded(&self.machine, self.package.is_some())
    }
}

fn is_upgraded(machine: &Machine, gets_package: bool) -> bool {
    machine.joined().is_some_and(|member| member.replaced || gets_package)
}

/// All values, or one error with all messages.
pub fn gather<T>(results: impl IntoIterator<Item = Result<T>>) -> Result<Vec<T>> {
    let (mut values, mut problems) = (Vec::new(), Vec::new());
    for result in results {
        match result {
            Ok(value) => values.push(value),
            Err(error) => problems.push(error.message()),
        }
    }
    refuse(&problems).map(|()| values)
}

fn refuse(problems: &[String]) -> Result<()> {
    if problems.is_empty() { Ok(()) } else { Err(CliError::local(problems.join("\n"))) }
}

/// Checks that the machines fit together and to the release. Returns their cluster's ID, if it exists.
pub fn check(machines: &[Machine], version: &str) -> Result<Option<String>> {
    let cluster = machines.iter().find_map(Machine::joined).map(|it| it.cluster.clone());
    let mut problems = Vec::new();
    for (index, machine) in machines.iter().enumerate() {
        let own = &machine.destination;
        problems.extend(machines[..index].iter().find_map(|other| {
            Some(format!("{} and {own} {}", other.destination, conflict(other, machine)?))
        }));
        if is_older(version, &machine.version) {
            problems.push(format!(
                "{own}: it has Quorate {}, and setup does not downgrade to {version}: pass a newer \
                 --release",
                machine.version
            ));
        }
        if machine.orphaned_data.is_some() && machine.orphaned_data != cluster {
            problems.push(format!(
                "{own}: /var/lib/quorate/master holds a cluster's data: also name a master of that \
                 cluster, or move the data away"
            ));
        }
    }
    let is_too_old = |it: &&Machine| {
        it.joined().is_some() && it.version != version && is_older(&it.version, OLDEST_RELEASE)
    };
    problems.extend(machines.iter().find(is_too_old).map(|old| {
        format!("{}: it has Quorate {}, and {WAYS_FORWARD}", old.destination, old.version)
    }));
    refuse(&problems).map(|()| cluster)
}

/// Refuses an upgrade of a cluster whose version is too low for it.
pub fn check_cluster_version(machines: &[Machine], status: &Status, version: &str) -> Result<()> {
    let upgrades = machines.iter().any(|it| is_upgraded(it, it.package(version).is_some()));
    let found = status.cluster_version;
    if upgrades && found < OLDEST_CLUSTER_VERSION {
        return Err(CliError::local(format!("the cluster version is {found}, and {WAYS_FORWARD}")));
    }
    Ok(())
}

fn conflict(one: &Machine, other: &Machine) -> Option<String> {
    let members = one.member.as_ref().zip(other.member.as_ref());
    if one.boot == other.boot && one.name == other.name {
        Some("are the same machine: name it once".to_owned())
    } else if one.name == other.name {
        Some(format!("are both called {}: change the hostname of one", one.name))
    } else if one.advertised == other.advertised {
        Some(format!("both have the address {}: choose another with HOST=IP", one.advertised))
    } else if members.is_some_and(|(one, other)| one.cluster != other.cluster) {
        Some("belong to different clusters: omit one, or run `quorate leave` on it".to_owned())
    } else {
        None
    }
}

/// One step for each machine, in their order. `status` is empty if there is no cluster yet.
pub fn plan(
    machines: &[Machine],
    status: &Status,
    version: &str,
    masters: Option<usize>,
) -> Result<Vec<Step>> {
    let installed = machines.iter().filter(|it| it.member.as_ref().is_some_and(|it| it.master));
    let mut names = BTreeSet::from_iter(installed.map(|it| &it.name));
    names.extend(status.masters.iter().map(|it| &it.name));
    for machine in machines.iter().filter(|it| it.member.is_none()) {
        if names.len() < masters.unwrap_or(DEFAULT_MASTERS) {
            names.insert(&machine.name);
        }
    }
    if let Some(wanted) = masters.filter(|wanted| *wanted != names.len()) {
        return Err(CliError::local(format!(
            "--masters {wanted}: the cluster would have {}, because setup makes masters only of \
             new machines, and removes none",
            names.len()
        )));
    }
    let mut steps = gather(machines.iter().map(|machine| {
        Ok(Step {
            machine: machine.clone(),
            master: names.contains(&machine.name),
            package: machine.package(version),
            action: action(machine, status)?,
        })
    }))?;
    if status.masters.is_empty() {
        // Not by position, so that concurrent runs with different orders choose the same machine.
        let first = steps.iter_mut().filter(|step| step.master);
        let first = first.min_by_key(|it| (it.machine.member.is_none(), it.machine.name.clone()));
        if let Some(step) = first {
            step.action = Action::Init;
        }
    }
    if steps.iter().any(Step::upgrades) {
        check_upgrade(machines, status, version)?;
    }
    Ok(steps)
}

fn action(machine: &Machine, status: &Status) -> Result<Action> {
    let Machine { name, destination, .. } = machine;
    if let Some(member) = &machine.member {
        let works = !member.stopped
            && (!member.master || status.is_serving(name))
            && (!member.agent || status.is_ready(name));
        return Ok(if works { Action::Keep } else { Action::Rejoin });
    }
    match (status.master(name), status.node(name)) {
        (None, None) => Ok(Action::Join),
        (Some(master), _) if !master.reachable => Ok(Action::Rejoin),
        (None, Some(_)) if !status.is_ready(name) => Err(CliError::local(format!(
            "{destination}: the cluster has a node {name}: if this machine replaces it, run \
             `quorate delete node {name}` first"
        ))),
        _ => Err(CliError::local(format!(
            "{destination}: another machine of the cluster is called {name}: change this one's \
             hostname"
        ))),
    }
}

fn check_upgrade(machines: &[Machine], status: &Status, version: &str) -> Result<()> {
    let mut missing = BTreeSet::from_iter(status.masters.iter().map(|it| it.name.as_str()));
    missing.extend(status.nodes.iter().map(|it| it.name.as_str()));
    missing.retain(|name| machines.iter().all(|machine| machine.name != *name));
    if missing.is_empty() {
        return Ok(());
    }
    Err(CliError::local(format!(
        "the upgrade to {version} needs every machine of the cluster: also name {}, or pass the \
         --release that the cluster runs",
        Vec::from_iter(missing).join(", ")
    )))
}

pub fn render(steps: &[Step], version: &str) -> String {
    let install = format!("install Quorate {version}");
    let mut rows = vec![["MACHINE", "ADDRESS", "ROLE", "PLAN"].map(str::to_owned).to_vec()];
    for step in steps {
        let Machine { name, address, advertised, docker, .. } = &step.machine;
        let changes = [
            (*docker == Docker::Missing, "install Docker"),
            (*docker == Docker::Stopped, "start Docker"),
            (step.package.is_some(), install.as_str()),
            (step.action == Action::Init, "create the cluster"),
            (step.action == Action::Join, "join"),
            (step.action == Action::Rejoin, "rejoin"),
            (step.upgrades(), "restart"),
        ];
        let changes = Vec::from_iter(changes.iter().filter(|it| it.0).map(|it| it.1));
        let changes = if changes.is_empty() { "no change".to_owned() } else { changes.join(", ") };
        let nat = if address == advertised { "" } else { " (NAT)" };
        rows.push(vec![name.clone(), format!("{advertised}{nat}"), step.role().into(), changes]);
    }
    table::render(&rows)
}

#[cfg(test)]
#[path = "plan_test.rs"]
mod tests;
