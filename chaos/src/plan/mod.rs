//! Fault plans: which faults to inject, and in which order. A plan comes from a named scenario, a
//! random seed or a YAML file.

mod fault;
mod lasting;
mod random;
mod scenarios;

use std::path::Path;

use anyhow::{Context, Result, bail, ensure};
use rand::SeedableRng;
use rand::rngs::StdRng;
use serde::{Deserialize, Serialize};

pub use fault::{
    Capabilities, Capability, DamageFault, Direction, Fault, PartitionFrom, Selector, Stop, Torn,
};
pub use random::SHORTEST_STEP;
pub use scenarios::SCENARIOS;

/// The machines of a plan with machine faults. Each is a master and a node.
pub const MACHINES: [&str; 3] = ["m1", "m2", "m3"];
/// After the name of a guestbook project, it selects the machine that runs the project's database.
pub const DATABASE_SUFFIX: &str = "-db";

/// Faults that begin together, how long they last, and the quiet after them.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct Step {
    pub faults: Vec<Fault>,
    /// Milliseconds until it is healed.
    #[serde(default = "default_ms")]
    pub hold_ms: u64,
    /// Milliseconds of quiet after that.
    #[serde(default = "default_ms")]
    pub rest_ms: u64,
}

impl Step {
    fn check(&self) -> Result<()> {
        ensure!(!self.faults.is_empty(), "steps: a step has no faults");
        let replaced: Vec<_> = self.faults.iter().filter_map(Fault::replaces).collect();
        let one = replaced.iter().all(|who| !matches!(who, Selector::Majority | Selector::All));
        ensure!(
            replaced.len() <= 1 && one,
            "steps: a step destroys the data or membership of more than one master, which a \
             cluster is not designed to survive; split it into several steps"
        );
        let flips = self.faults.iter().any(|fault| matches!(fault, Fault::FlipBit(_)));
        ensure!(
            !flips || self.faults.len() == 1,
            "steps: flip-bit must be the only fault in its step, because it counts as the loss of \
             a disk"
        );
        for fault in &self.faults {
            let master = match fault {
                Fault::Damage(DamageFault { behind: true, stop: Stop::No, .. }) => {
                    bail!("steps: damage with behind stops all masters; remove \"stop: no\"")
                }
                Fault::Damage(damage) => Some(&damage.who),
                _ if fault.needs().contains(&Capability::Operators) => fault.operators_master(),
                _ => continue,
            };
            ensure!(
                self.faults.len() == 1,
                "steps: \"{fault}\" must be the only fault in its step"
            );
            let one = |who: &Selector| {
                who.is_master() && !matches!(who, Selector::Majority | Selector::All)
            };
            ensure!(master.is_none_or(one), "steps: \"{fault}\" must target exactly one master");
        }
        Ok(())
    }

    /// Checks a step of a plan that has machine faults.
    fn check_on_machines(&self) -> Result<()> {
        let Some(who) =
            self.faults.first().and_then(Fault::machine).filter(|_| self.faults.len() == 1)
        else {
            bail!(
                "steps: in a plan with cut-machine, reboot-machine or kill-machine, every step \
                 must have exactly one of them and no other fault"
            );
        };
        let is_one = match who {
            Selector::Named(name) => {
                let project = name.strip_suffix(DATABASE_SUFFIX);
                MACHINES.contains(&name.as_str()) || matches!(project, Some("bind" | "volume"))
            }
            Selector::Majority | Selector::All => false,
            Selector::Leader | Selector::Follower | Selector::Any | Selector::Node => true,
        };
        ensure!(
            is_one,
            "steps: \"{who}\" is not one machine; use m1, m2, m3, leader, follower, any, bind-db or \
             volume-db"
        );
        Ok(())
    }

    /// Has nobody a reason to want another leader? A follower may come and go: it asks before it
    /// stands for election. Two at once leave the leader without a majority.
    #[must_use]
    pub fn is_quiet(&self) -> bool {
        let followers = self.faults.iter().filter(|fault| fault.hits_follower()).count();
        followers <= 1
            && self.faults.iter().all(|fault| fault.hits_follower() || fault.spares_masters())
    }
}

/// Whether pods keep running and stay connected to each other during a fault.
fn spares_flows(fault: &Fault) -> bool {
    fault.spares_nodes()
        || matches!(
            fault,
            Fault::Kill(_)
                | Fault::Terminate(_)
                | Fault::Pause(_)
                | Fault::Stall { .. }
                | Fault::KillAgent
                | Fault::PauseDocker(_)
        )
}

fn default_ms() -> u64 {
    1_500
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct Plan {
    /// Feeds every choice that the plan leaves open, and the clients' RNG.
    #[serde(default)]
    pub seed: u64,
    /// Whether a pod holds TCP connections, UDP flows and DNS lookups to Services throughout.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub service_flows: bool,
    /// Whether clients without retries send requests and hold streams through the failover proxy.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub ordinary_clients: bool,
    /// Whether each fault is held until the masters name it, and only then for its `hold-ms`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lasting_faults: bool,
    pub steps: Vec<Step>,
}

impl Plan {
    /// Reads a plan from a YAML file.
    ///
    /// # Errors
    /// When the file cannot be read, or says something else than a plan; names the field.
    pub fn load(path: &Path) -> Result<Self> {
        let text = std::fs::read_to_string(path)
            .with_context(|| format!("failed to read the plan {}", path.display()))?;
        Self::parse(&text).with_context(|| format!("invalid plan {}", path.display()))
    }

    pub fn parse(text: &str) -> Result<Self> {
        // By way of JSON, in which an enum is a map with one key.
        let plan: Self = serde_json::from_value(crate::yaml::document(text)?.to_json())?;
        ensure!(!plan.steps.is_empty(), "steps: at least one step is required");
        plan.steps.iter().try_for_each(Step::check)?;
        if plan.needs().contains(&Capability::Machines) {
            plan.steps.iter().try_for_each(Step::check_on_machines)?;
        }
        for fault in plan.steps.iter().flat_map(|step| &step.faults) {
            ensure!(
                !plan.service_flows || spares_flows(fault),
                "service-flows: \"{fault}\" may stop or disconnect the pods that hold the flows; \
                 remove the fault or service-flows"
            );
            ensure!(
                !plan.ordinary_clients
                    || fault.spares_nodes() && !fault.needs().contains(&Capability::Operators),
                "ordinary-clients: \"{fault}\" affects nodes or needs an installed cluster; remove \
                 the fault or ordinary-clients"
            );
        }
        for (number, step) in (1_usize..).zip(&plan.steps) {
            ensure!(
                !plan.lasting_faults || step.effect().is_some(),
                "lasting-faults: step {number} must have exactly one fault, of a kind that always \
                 causes a finding, as in the scenario \"findings\"; change the step or remove \
                 lasting-faults"
            );
        }
        Ok(plan)
    }

    /// A random schedule of `steps` steps. The same seed and abilities make the same schedule.
    #[must_use]
    pub fn random(seed: u64, steps: usize, capabilities: &Capabilities) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        let steps = (0..steps).map(|_| random::step(&mut random, capabilities)).collect();
        Self { seed, steps, ..Self::default() }
    }

    /// A schedule by name.
    ///
    /// # Errors
    /// When there is none of this name; lists all.
    pub fn scenario(name: &str, seed: u64) -> Result<Self> {
        let Some((_, _, steps)) = SCENARIOS.iter().find(|(known, _, _)| *known == name) else {
            let names: Vec<_> = SCENARIOS.iter().map(|(name, _, _)| *name).collect();
            bail!("unknown scenario {name:?}; available scenarios: {}", names.join(", "));
        };
        Ok(Self { seed, ..Self::parse(&format!("steps:\n{steps}"))? })
    }

    /// Keeps what is possible.
    ///
    /// # Errors
    /// When nothing is; names what the cluster lacks, and what gives it.
    pub fn within(mut self, capabilities: &Capabilities) -> Result<Self> {
        let missing = self.missing(capabilities);
        for step in &mut self.steps {
            step.faults.retain(|fault| fault.is_possible(capabilities));
        }
        self.steps.retain(|step| !step.faults.is_empty());
        ensure!(
            !self.steps.is_empty(),
            "this cluster supports none of the plan's faults; they need: {}",
            missing.join("; ")
        );
        Ok(self)
    }

    /// The kinds of fault that it has and `capabilities` rule out, each with what would allow it.
    #[must_use]
    pub fn missing(&self, capabilities: &Capabilities) -> Vec<String> {
        self.needs().difference(capabilities).map(|need| need.remedy()).collect()
    }

    /// Everything that its faults need. Service flows need simulated hosts, as Docker faults do.
    #[must_use]
    pub fn needs(&self) -> Capabilities {
        let faults = self.steps.iter().flat_map(|step| &step.faults);
        let hosts = self.service_flows.then_some(Capability::Docker);
        faults.flat_map(|fault| fault.needs()).copied().chain(hosts).collect()
    }
}

#[cfg(test)]
#[path = "plan_test.rs"]
mod tests;
