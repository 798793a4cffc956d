//! Forecasts for `quorate whatif`: what would stop if machines were lost for good and nobody acted.
//! It runs the outage policy, the scheduler and the eviction rules on a copy of the cluster's state,
//! and writes nothing.

mod budgets;
mod data;
mod finding;
mod replacement;
mod timetable;
mod workloads;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use k8s_openapi::api::core::v1::Node;
use quorate_health::Verdict;
use quorate_health::control_plane::{QuorumLoss, hosts};
use quorate_objects::node;
use quorate_registry::{Registry, RegistryError};
use quorate_scheduler::{ClusterSnapshot, SchedulerOptions};

pub use self::finding::{Finding, FindingKind};
pub(crate) use self::replacement::pods_on;
pub(crate) use self::workloads::workload_of;
use super::brake::Brake;
use crate::framework::Context;

/// A master that votes, or may come to as a standby.
#[derive(Clone, Debug)]
pub struct Voter {
    pub name: String,
    pub url: String,
}

/// The masters' settings that decide what happens in an outage; see [`crate::LeaderOptions`].
#[derive(Clone, Debug)]
pub struct ForecastOptions {
    pub scheduler: SchedulerOptions,
    pub node_grace_seconds: u64,
    pub default_unreachable_seconds: Option<u64>,
    pub force_delete_seconds: u64,
}

/// The cluster's state, from which any number of losses can be forecast.
pub struct Forecaster {
    context: Context,
    options: ForecastOptions,
    snapshot: ClusterSnapshot,
    nodes: BTreeMap<String, Arc<Node>>,
    /// Each voter, with the name of its machine.
    voters: Vec<(String, Voter)>,
    verdict: Verdict,
}

/// A [`Forecaster`] with the indexes that all losses share.
pub struct Forecast<'a> {
    cluster: &'a Forecaster,
    replicas: workloads::Replicas,
    data: data::Locations,
}

/// Why the cluster would not replace a pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Standstill {
    NoQuorum,
    MassOutage,
}

/// The machines that are lost together.
struct Loss<'a> {
    machines: &'a BTreeSet<String>,
    has_quorum: bool,
    /// The lost nodes in whose zones evictions would be suspended.
    held: BTreeSet<String>,
}

impl Forecaster {
    /// Reads the cluster's state from the watch cache. `verdict` decides which masters can be lost.
    ///
    /// # Errors
    /// If the cache is not synced.
    pub async fn load(
        registry: &Registry,
        options: ForecastOptions,
        voters: Vec<Voter>,
        verdict: Verdict,
    ) -> Result<Self, RegistryError> {
        let snapshot = quorate_scheduler::load_snapshot(registry, &options.scheduler).await?;
        // It only reads, so it needs no term.
        let context = Context::new(registry.clone(), 0, "whatif");
        let named = |node: Arc<Node>| Some((node.metadata.name.clone()?, node));
        let nodes = context.list::<Node>(None).into_iter().filter_map(named).collect();
        let voters = voters.into_iter().map(|voter| (machine_of(&voter, &nodes), voter)).collect();
        Ok(Self { context, options, snapshot, nodes, voters, verdict })
    }

    /// The names of all machines, those of the masters first.
    #[must_use]
    pub fn machines(&self) -> Vec<String> {
        let masters: BTreeSet<&String> = self.voters.iter().map(|(machine, _)| machine).collect();
        let others = self.nodes.keys().filter(|name| !masters.contains(name));
        masters.iter().copied().chain(others).cloned().collect()
    }

    /// The machine of a node or a master.
    #[must_use]
    pub fn machine(&self, name: &str) -> Option<&str> {
        let of_master = || self.voters.iter().find(|(_, voter)| voter.name == name);
        let node = self.nodes.get_key_value(name).map(|(name, _)| name);
        node.or_else(|| Some(&of_master()?.0)).map(String::as_str)
    }

    /// The machines of each zone.
    #[must_use]
    pub fn zones(&self) -> BTreeMap<&str, BTreeSet<String>> {
        let nodes =
            self.nodes.iter().filter_map(|(name, it)| Some((node::zone(it)?, name.as_str())));
        let masters = self.verdict.masters.iter().filter(|it| !it.zone.is_empty());
        let masters = masters.filter_map(|it| Some((it.zone.as_str(), self.machine(&it.name)?)));
        let mut zones = BTreeMap::<&str, BTreeSet<String>>::new();
        for (zone, machine) in nodes.chain(masters) {
            zones.entry(zone).or_default().insert(machine.to_owned());
        }
        zones
    }

    /// Prepares for losses of up to `most` machines. This and [`Forecast::of`] take CPU time in
    /// proportion to the cluster's size, so call them on a blocking thread.
    #[must_use]
    pub fn prepare(&self, most: usize) -> Forecast<'_> {
        let replicas = workloads::Replicas::count(&self.context);
        Forecast { cluster: self, replicas, data: data::Locations::find(self, most) }
    }

    fn quorum(&self, machines: &BTreeSet<String>) -> Option<Finding> {
        let lost = self.voters.iter().filter(|(machine, _)| machines.contains(machine));
        let lost: Vec<&str> = lost.map(|(_, voter)| voter.name.as_str()).collect();
        let QuorumLoss { failing, left, voters: all, .. } = self.verdict.can_lose(&lost).err()?;
        let is_zone = all >= 3 && self.zones().values().any(|zone| machines.is_subset(zone));
        let remedy = if failing.is_empty() && is_zone {
            "spread the voters over three zones; a standby is promoted only with a quorum (docs/reference/zones.md)".to_owned()
        } else if failing.is_empty() {
            let needed = 2 * (all - left) + 1;
            format!(
                "run {needed} masters, each on its own machine: `quorate token create --role master`"
            )
        } else {
            "bring back the masters that are down, damaged or cut off; `quorate status` names them"
                .to_owned()
        };
        let message = format!(
            "{left} of {all} masters would remain, which is no majority: the API accepts no writes, \
             and no pod is replaced"
        );
        Some(Finding::new(FindingKind::Quorum, String::new(), message, remedy).critical())
    }

    fn held(&self, machines: &BTreeSet<String>) -> BTreeSet<String> {
        let nodes = self.nodes.iter();
        let brake = Brake::new(
            nodes.map(|(name, it)| (&**it, machines.contains(name) || node::is_down(it))),
        );
        let is_held = |name: &&String| self.nodes.get(*name).is_some_and(|it| brake.holds(it));
        machines.iter().filter(is_held).cloned().collect()
    }
}

impl Forecast<'_> {
    /// What the loss of these machines at once would do, the critical findings first.
    #[must_use]
    pub fn of(&self, machines: &BTreeSet<String>) -> Vec<Finding> {
        let cluster = self.cluster;
        let mut findings = Vec::from_iter(cluster.quorum(machines));
        let loss = Loss { machines, has_quorum: findings.is_empty(), held: cluster.held(machines) };
        let displaced = replacement::simulate(cluster, &loss);
        findings.extend(self.replicas.findings(&cluster.context, &displaced));
        findings.extend(self.data.findings(cluster, &loss, &displaced));
        findings.extend(budgets::findings(cluster, &loss));
        findings.sort_by_key(|finding| (!finding.critical, finding.kind));
        findings
    }
}

/// A master shares its machine with the node of its name or its address. The processes of a local
/// cluster share loopback addresses, and each counts as a machine.
pub(crate) fn machine_of(voter: &Voter, nodes: &BTreeMap<String, Arc<Node>>) -> String {
    let at_its_address = || nodes.iter().find(|(_, node)| hosts(node, &voter.name, &voter.url));
    let found = nodes.get_key_value(&voter.name).or_else(at_its_address);
    found.map_or(&voter.name, |(name, _)| name).clone()
}

#[cfg(test)]
mod forecast_test;
#[cfg(test)]
mod random_test;
