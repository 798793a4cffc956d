//! Upgrade planning: followers first, the leader last, then the agents, then `finalize`. [`Plan`] is
//! also the schema of `upgrade plan -o json`.

use serde::Serialize;

use crate::commands::cluster::status::{Master, Report};
use crate::commands::release::is_older;
use crate::error::OLDEST_CLUSTER_VERSION;
use crate::output::table;

pub const NODES_UNKNOWN: &str = "the nodes could not be listed: retry as an administrator";

/// The state of an upgrade, and its next step.
#[derive(Debug, Serialize)]
pub struct Plan {
    /// The release of this binary.
    target_version: String,
    cluster_version: u32,
    step: Step,
    /// The next step as a sentence.
    advice: String,
    /// What to upgrade now: one master, or the agents.
    next: Vec<String>,
    /// Masters, of any release, of which any one can restart without losing the quorum. The leader
    /// comes last.
    safe_to_restart: Vec<String>,
    /// With fewer than three voters, every restart of one interrupts the API.
    needs_downtime: bool,
    masters: Vec<Component>,
    agents: Vec<Component>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
enum Step {
    /// The cluster must recover first, or is too old for a rolling upgrade.
    Wait,
    Masters,
    Agents,
    Finalize,
    Done,
}

#[derive(Debug, Serialize)]
struct Component {
    name: String,
    /// A master's role, or a node's status.
    state: String,
    /// Empty when unknown.
    version: String,
    outdated: bool,
}

impl Plan {
    pub fn new(report: &Report, target: &str) -> Self {
        let mut ordered: Vec<&Master> = report.masters.iter().collect();
        ordered.sort_by_key(|master| (master.name == report.leader, master.serving));
        let newest = ordered.iter().map(|master| master.newest_cluster_version).max().unwrap_or(0);
        let masters = ordered.iter().map(|master| Component {
            name: master.name.clone(),
            state: if master.reachable { master.role.clone() } else { "unreachable".to_owned() },
            version: master.version.clone(),
            outdated: is_older(&master.version, target)
                || (master.reachable && master.newest_cluster_version < newest),
        });
        let agents = report.nodes.iter().map(|node| Component {
            name: node.name.clone(),
            state: node.status.clone(),
            version: node.version.clone(),
            outdated: is_older(&node.version, target),
        });
        let can_roll = report.cluster_version >= OLDEST_CLUSTER_VERSION;
        let safe = ordered
            .iter()
            .filter(|it| can_roll && report.verdict.can_lose(&[it.name.as_str()]).is_ok());
        let mut plan = Self {
            target_version: target.to_owned(),
            cluster_version: report.cluster_version,
            step: Step::Wait,
            advice: String::new(),
            next: Vec::new(),
            safe_to_restart: safe.map(|master| master.name.clone()).collect(),
            needs_downtime: ordered.iter().filter(|master| !master.learner).count() < 3,
            masters: masters.collect(),
            agents: agents.collect(),
        };
        (plan.step, plan.next, plan.advice) = plan.next_step(report, newest);
        if matches!(plan.step, Step::Masters | Step::Agents)
            && report.masters.iter().all(|master| master.serving)
            && !report.nodes_unknown
            && report.nodes.iter().all(|node| node.ready)
        {
            plan.advice = format!(
                "install {target} on every machine, and run `quorate upgrade apply`. Or by hand: {}",
                plan.advice
            );
        }
        plan
    }

    fn next_step(&self, report: &Report, newest: u32) -> (Step, Vec<String>, String) {
        let wait = |advice: String| (Step::Wait, Vec::new(), advice);
        let target = &self.target_version;
        if !report.quorum {
            let why = match report.masters.iter().any(|master| master.is_unauthenticated) {
                true => "authentication with the masters failed",
                false => "the cluster has no quorum",
            };
            return wait(format!("restart nothing: {why}; see `quorate status`"));
        }
        if let Some(newer) = self.masters.iter().find(|master| is_older(target, &master.version)) {
            let Component { name, version, .. } = newer;
            return wait(format!("{name} runs {version}: run this command with that release"));
        }
        if report.cluster_version < OLDEST_CLUSTER_VERSION {
            return wait(format!(
                "restart no single master: {target} cannot run beside masters below cluster version \
                 {OLDEST_CLUSTER_VERSION}. Either upgrade them to release 0.4 and run `quorate upgrade \
                 finalize` first; or stop all masters, and start them with {target} \
                 (docs/reference/upgrades.md)"
            ));
        }
        let ailing = report.masters.iter().find(|master| !master.serving);
        if let Some(Component { name, .. }) = self.masters.iter().find(|master| master.outdated) {
            let downtime = match self.safe_to_restart.contains(name) {
                true => "",
                false if self.needs_downtime && ailing.is_none() => {
                    "; with fewer than three masters, the API is down while it restarts"
                }
                false => {
                    return wait(format!(
                        "restarting {name} now could cost the quorum; see `quorate status`"
                    ));
                }
            };
            let advice = format!(
                "install {target} on {name}, and run `systemctl restart quorate-master` \
                 there{downtime}"
            );
            return (Step::Masters, vec![name.clone()], advice);
        }
        if let Some(Master { name, standby: true, reachable: false, .. }) = ailing {
            return wait(format!("start standby {name}, or run `quorate members remove {name}`"));
        }
        if let Some(Master { name, .. }) = ailing {
            return wait(format!("wait until {name} serves again; see `quorate status`"));
        }
        if report.nodes_unknown {
            return wait(NODES_UNKNOWN.to_owned());
        }
        let agents = self.agents.iter().filter(|agent| agent.outdated);
        let agents: Vec<String> = agents.map(|agent| agent.name.clone()).collect();
        if !agents.is_empty() {
            let advice = format!(
                "install {target} on each outdated node in turn, and run `systemctl restart \
                 quorate-agent` there; containers keep running"
            );
            return (Step::Agents, agents, advice);
        }
        if newest > report.cluster_version {
            let advice = "run `quorate upgrade finalize` once you no longer need to roll back";
            return (Step::Finalize, Vec::new(), advice.to_owned());
        }
        (Step::Done, Vec::new(), format!("nothing to do: the cluster runs {target}"))
    }

    pub fn render(&self) -> String {
        let row = |kind: &str, one: &Component| {
            let (version, upgrade) = match (one.version.as_str(), one.outdated) {
                ("", _) => ("unknown", "unknown"),
                (version, true) => (version, "needed"),
                (version, false) => (version, "done"),
            };
            table::row(&[&kind, &one.name, &one.state, &version, &upgrade])
        };
        let headings = ["COMPONENT", "NAME", "STATE", "VERSION", "UPGRADE"];
        let masters = self.masters.iter().map(|master| row("master", master));
        let rows = masters.chain(self.agents.iter().map(|agent| row("agent", agent)));
        let safe = match self.safe_to_restart.as_slice() {
            [] => "none".to_owned(),
            names => format!("{} (one at a time)", names.join(", ")),
        };
        format!(
            "Target release:  {}\nCluster version: {}\n\n{}\nSafe to restart: {safe}\nNext: {}\n",
            self.target_version,
            self.cluster_version,
            table::with_headings(&headings, rows),
            self.advice
        )
    }
}

#[cfg(test)]
#[path = "plan_test.rs"]
mod tests;
