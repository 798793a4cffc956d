//! Per-node scheduling state: a node's labels, taints and allocatable resources, and the total
//! requests of its pods.

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Node, NodeSelector, NodeSelectorTerm, Taint};
use quorate_objects::node_features::{self, Feature};
use quorate_objects::pod::{Resources, is_extended};
use quorate_objects::{affinity, fnv, node, quantity};
use rustc_hash::FxHashMap;

use super::{Class, PodId, PodKey};
use crate::reason::{Filter, FilterSet};
use crate::requirements::{Group, HostPort, PodRequirements, tagged};

/// A preempting pod for which capacity is reserved on the node.
#[derive(Clone, Debug)]
pub(crate) struct Nominated {
    pub key: PodKey,
    pub class: Class,
}

/// A node and the totals of its assigned pods.
#[derive(Clone, Debug, Default)]
pub struct NodeInfo {
    pub name: Arc<str>,
    /// False if there is no Node object, even if pods still refer to it. Such a node takes no new
    /// pods.
    pub exists: bool,
    pub labels: BTreeMap<String, String>,
    /// Hash of its zone, if it has one.
    pub(crate) zone: Option<u64>,
    /// What its agent supports.
    pub features: Vec<Feature>,
    pub taints: Vec<Taint>,
    /// Whether the node is cordoned.
    pub unschedulable: bool,
    /// Whether the Ready condition is true, and the masters serve its agent.
    pub ready: bool,
    pub allocatable: Resources,
    pub allocatable_extended: BTreeMap<String, i64>,
    /// Total requests of the node's pods.
    pub allocated: Resources,
    /// Total extended resource requests of the node's pods.
    pub allocated_extended: BTreeMap<String, i64>,
    /// Host ports in use, with the pod that uses each.
    pub(crate) host_ports: Vec<(PodId, HostPort)>,
    /// Number of pods by replica group.
    pub groups: FxHashMap<Group, u32>,
    /// Images present on the node, with their sizes in bytes.
    pub images: BTreeMap<String, i64>,
    pub(crate) pods: Vec<PodId>,
    /// Number of pods by priority.
    pub(crate) priorities: BTreeMap<i32, u32>,
    pub(crate) nominated: Vec<Nominated>,
    /// Hash of the name, for tie-breaking.
    pub(crate) hash: u64,
}

impl NodeInfo {
    /// Allocatable minus allocated resources.
    #[must_use]
    pub fn free(&self) -> Resources {
        self.allocatable.minus(self.allocated)
    }

    /// Updates from the Node object. Returns the filters that may now pass.
    pub(super) fn update(&mut self, node: &Node) -> FilterSet {
        let spec = node.spec.as_ref();
        // After an upgrade of the masters, the stored condition may not say so yet.
        let ready = node::is_ready(node) && !node::is_too_old(node);
        let labels = node.metadata.labels.clone().unwrap_or_default();
        let taints = spec.and_then(|s| s.taints.clone()).unwrap_or_default();
        let unschedulable = spec.and_then(|s| s.unschedulable).unwrap_or_default();
        let (allocatable, extended) = allocatable(node);
        let mut helped = FilterSet::default();
        if !self.exists {
            helped = FilterSet::all();
        }
        if self.labels != labels {
            helped |= FilterSet::from([
                Filter::NodeAffinity,
                Filter::VolumeBinding,
                Filter::PodTopologySpread,
                Filter::InterPodAffinity,
            ]);
        }
        let features = node_features::of(node);
        if self.features != features {
            helped |= FilterSet::from([Filter::NodeAffinity]);
        }
        if self.taints != taints {
            helped |= FilterSet::from([Filter::TaintToleration, Filter::PodTopologySpread]);
        }
        if self.unschedulable != unschedulable {
            helped |= FilterSet::from([Filter::NodeUnschedulable]);
        }
        if self.ready != ready {
            helped |= FilterSet::from([Filter::NodeReady]);
        }
        if self.allocatable != allocatable || self.allocatable_extended != extended {
            helped |= FilterSet::from([Filter::NodeResourcesFit]);
        }
        self.exists = true;
        self.labels = labels;
        self.zone = node::zone(node).map(|zone| fnv(zone.as_bytes()));
        self.features = features;
        self.taints = taints;
        self.unschedulable = unschedulable;
        self.ready = ready;
        self.allocatable = allocatable;
        self.allocatable_extended = extended;
        self.images = images(node);
        helped
    }

    /// Clears the state from a deleted Node object, but keeps the node's pods.
    pub(super) fn vanish(&mut self) {
        let old = std::mem::take(self);
        *self = Self {
            name: old.name,
            hash: old.hash,
            allocated: old.allocated,
            allocated_extended: old.allocated_extended,
            host_ports: old.host_ports,
            groups: old.groups,
            pods: old.pods,
            priorities: old.priorities,
            ..Self::default()
        };
    }

    pub(super) fn add(&mut self, id: PodId, needs: &PodRequirements) {
        self.allocated = self.allocated.plus(needs.requests);
        for (name, amount) in &needs.extended {
            let sum = self.allocated_extended.entry(name.clone()).or_default();
            *sum = sum.saturating_add(*amount);
        }
        self.host_ports.extend(needs.host_ports.iter().map(|port| (id, port.clone())));
        if let Some(group) = needs.group {
            *self.groups.entry(group).or_default() += 1;
        }
        *self.priorities.entry(needs.priority).or_default() += 1;
        self.pods.push(id);
    }

    pub(super) fn remove(&mut self, id: PodId, needs: &PodRequirements) {
        self.allocated = self.allocated.minus(needs.requests);
        for (name, amount) in &needs.extended {
            if let Some(sum) = self.allocated_extended.get_mut(name) {
                *sum = sum.saturating_sub(*amount);
                if *sum == 0 {
                    self.allocated_extended.remove(name);
                }
            }
        }
        self.host_ports.retain(|(owner, _)| *owner != id);
        if let Some(group) = needs.group
            && let Some(count) = self.groups.get_mut(&group)
        {
            *count -= 1;
            if *count == 0 {
                self.groups.remove(&group);
            }
        }
        if let Some(count) = self.priorities.get_mut(&needs.priority) {
            *count -= 1;
            if *count == 0 {
                self.priorities.remove(&needs.priority);
            }
        }
        let at = self.pods.iter().position(|pod| *pod == id);
        assert!(at.is_some(), "pod {id} must be on node {} to be subtracted from it", self.name);
        if let Some(at) = at {
            self.pods.swap_remove(at);
        }
        // Resource totals are not checked: they saturate, so huge requests leave a remainder.
        assert!(
            !self.pods.is_empty() || (self.priorities.is_empty() && self.groups.is_empty()),
            "node {} has no pods, so it must count none: priorities {:?}, {} groups",
            self.name,
            self.priorities,
            self.groups.len()
        );
    }
}

/// Reads `status.allocatable`, falling back to `status.capacity` per resource. The defaults are 110
/// pods, as in Kubernetes, and unlimited ephemeral storage.
fn allocatable(node: &Node) -> (Resources, BTreeMap<String, i64>) {
    const PODS_DEFAULT: i64 = 110;
    let status = node.status.as_ref();
    let lists =
        [status.and_then(|s| s.capacity.as_ref()), status.and_then(|s| s.allocatable.as_ref())];
    let find = |name: &str| lists.iter().rev().flatten().find_map(|list| list.get(name));
    let resources = Resources {
        cpu_millis: find("cpu").map_or(0, quantity::cpu_millis),
        memory_bytes: find("memory").map_or(0, quantity::bytes),
        ephemeral_bytes: find("ephemeral-storage").map_or(i64::MAX / 4, quantity::bytes),
        pods: find("pods").map_or(PODS_DEFAULT, quantity::bytes),
    };
    let extended = lists.iter().flatten().flat_map(|list| list.iter());
    let extended = extended.filter(|(name, _)| is_extended(name));
    (resources, extended.map(|(name, amount)| (name.clone(), quantity::bytes(amount))).collect())
}

fn images(node: &Node) -> BTreeMap<String, i64> {
    let images = node.status.iter().flat_map(|status| status.images.iter().flatten());
    let named = |image: &k8s_openapi::api::core::v1::ContainerImage| {
        let size = image.size_bytes.unwrap_or_default();
        let names = image.names.clone().unwrap_or_default();
        names.into_iter().map(move |name| (tagged(&name), size))
    };
    images.flat_map(named).collect()
}

/// Whether the node matches any of the selector's terms.
pub(crate) fn matches_selector(selector: &NodeSelector, node: &NodeInfo) -> bool {
    selector.node_selector_terms.iter().any(|term| matches_term(term, node))
}

pub(crate) fn matches_term(term: &NodeSelectorTerm, node: &NodeInfo) -> bool {
    affinity::matches_term(term, &node.name, &node.labels)
}
