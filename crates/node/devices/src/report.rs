//! What the Node's status says about each resource of a plugin.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use k8s_openapi::api::core::v1::{Node, NodeStatus};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use quorate_objects::node;

use crate::plugin::{Health, State};

/// A plugin that restarts, or whose agent does, is no failure for this long.
pub(crate) const GRACE: Duration = Duration::from_secs(60);
/// How many unhealthy devices a message names.
const MAX_NAMED: usize = 4;

/// By resource name.
pub type Report = BTreeMap<String, Supply>;

/// A resource's amounts and condition.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Supply {
    /// `None` while the plugin is absent. The Node then keeps its capacity.
    pub capacity: Option<usize>,
    pub healthy: usize,
    pub status: &'static str,
    pub reason: &'static str,
    pub message: Option<String>,
}

impl Supply {
    pub(crate) fn of(state: State) -> Self {
        match state {
            State::Connected { devices, .. } => Self::of_devices(&devices),
            State::Absent { since, why } => Self {
                capacity: None,
                healthy: 0,
                status: if since.elapsed() < GRACE { "Unknown" } else { "False" },
                reason: "PluginUnavailable",
                message: Some(format!("the plugin is unavailable: {why}")),
            },
        }
    }

    fn of_devices(devices: &Health) -> Self {
        let unhealthy = || devices.iter().filter(|(_, healthy)| !**healthy);
        let (all, bad) = (devices.len(), unhealthy().count());
        let named: Vec<_> =
            unhealthy().take(MAX_NAMED).map(|(id, _)| format!("{id:.64}")).collect();
        let (status, reason) =
            if bad == 0 { ("True", "DevicesHealthy") } else { ("False", "DevicesUnhealthy") };
        let message = (bad > 0)
            .then(|| format!("{bad} of {all} devices are unhealthy: {}", named.join(", ")));
        Self { capacity: Some(all), healthy: all - bad, status, reason, message }
    }
}

/// Adds the resources to a status. A master replaces both lists, so those of the `registered`
/// status are repeated.
pub fn advertise(report: &Report, registered: &NodeStatus, status: &mut NodeStatus) {
    if report.is_empty() {
        return;
    }
    let capacity = status.capacity.insert(registered.capacity.clone().unwrap_or_default());
    let allocatable = status.allocatable.insert(registered.allocatable.clone().unwrap_or_default());
    for (name, supply) in report {
        capacity.extend(supply.capacity.map(|all| (name.clone(), Quantity(all.to_string()))));
        allocatable.insert(name.clone(), Quantity(supply.healthy.to_string()));
    }
}

/// The resources that are reported with a capacity, and whose amounts or condition the Node lacks.
pub(crate) fn missing(report: &Report, object: &Node) -> BTreeSet<String> {
    let has = |name: &str| {
        let mut lists = object.status.iter().flat_map(|it| [&it.capacity, &it.allocatable]);
        node::device_resources(object).any(|one| one == name)
            && lists.all(|list| list.as_ref().is_some_and(|list| list.contains_key(name)))
    };
    let lacking = report.iter().filter(|(name, supply)| supply.capacity.is_some() && !has(name));
    lacking.map(|(name, _)| name.clone()).collect()
}
