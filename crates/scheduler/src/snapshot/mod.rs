//! Cluster snapshot: the scheduler's in-memory model of nodes and the pods assigned to them,
//! updated incrementally.

mod budgets;
mod csi;
mod filter_cache;
mod node;
mod pods;
mod topology;
mod volumes;
mod zones;

use std::collections::{BTreeMap, HashMap};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Node, Pod};
use quorate_objects::pod;

pub(crate) use self::budgets::Budgets;
pub(crate) use self::filter_cache::{ExcludedNode, FilterCache, SpreadScope};
pub use self::node::NodeInfo;
pub(crate) use self::node::{Nominated, matches_selector, matches_term};
use self::pods::since;
pub(crate) use self::pods::{AssignedPod, PodId};
pub use self::pods::{Class, PodKey};
use self::topology::ClusterView;
pub(crate) use self::topology::{ClassState, Counts, Domain, NO_DOMAIN, Term, TermId, Topology};
pub(crate) use self::volumes::{ClaimBinding, ClaimKey, VolumeIndex, VolumeRule, assign};
use self::zones::ZoneReplicas;
use crate::reason::{Filter, FilterSet};
use crate::requirements::PodRequirements;

/// The nodes and bound pods from the watch cache, plus *assumed* pods: the scheduler's own
/// decisions that the cache does not show yet.
///
/// Invariant: node totals and term counts include each bound or assumed pod exactly once.
#[derive(Clone, Debug, Default)]
pub struct ClusterSnapshot {
    nodes: Vec<NodeInfo>,
    /// By slot: the change number of the last update to the node, its pods or its nominations.
    changed: Vec<u64>,
    changes: u64,
    /// The change number of the last relevant update to any Node object.
    nodes_changed: u64,
    index: HashMap<Arc<str>, usize>,
    unused_slots: Vec<usize>,
    existing: usize,
    pods: Vec<Option<AssignedPod>>,
    unused_pods: Vec<PodId>,
    by_key: HashMap<PodKey, PodId>,
    /// Number of assigned pods by priority.
    priorities: BTreeMap<i32, u32>,
    /// Number of nodes that have each image.
    images: HashMap<String, u32>,
    nominations: HashMap<PodKey, usize>,
    priority_classes: HashMap<String, i32>,
    topology: Topology,
    pub(crate) claims: VolumeIndex,
    pub(crate) budgets: Budgets,
    pub(crate) zones: ZoneReplicas,
}

impl ClusterSnapshot {
    /// Adds or replaces a PV, for a trial on a copy of the state.
    pub fn set_volume(&mut self, volume: &k8s_openapi::api::core::v1::PersistentVolume) {
        self.claims.set_volume(volume);
    }

    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// All node slots, in a stable order. Some are vacant: check [`NodeInfo::exists`].
    #[must_use]
    pub fn nodes(&self) -> &[NodeInfo] {
        &self.nodes
    }

    #[must_use]
    pub fn node(&self, name: &str) -> Option<&NodeInfo> {
        self.slot_of(name).map(|slot| &self.nodes[slot])
    }

    pub(crate) fn slot_of(&self, name: &str) -> Option<usize> {
        self.index.get(name).copied()
    }

    /// The change number of the last update to the node, its pods or its nominations. Never 0.
    pub(crate) fn changed(&self, slot: usize) -> u64 {
        self.changed[slot]
    }

    /// The change number of the last relevant update to any Node object.
    pub(crate) fn nodes_changed(&self) -> u64 {
        self.nodes_changed
    }

    /// Number of Node objects.
    #[must_use]
    pub fn node_count(&self) -> usize {
        self.existing
    }

    /// Number of bound and assumed pods.
    #[must_use]
    pub fn pod_count(&self) -> usize {
        self.by_key.len()
    }

    /// The lowest priority among bound and assumed pods.
    pub(crate) fn lowest_priority(&self) -> Option<i32> {
        self.priorities.first_key_value().map(|(priority, _)| *priority)
    }

    pub(crate) fn topology(&self) -> &Topology {
        &self.topology
    }

    pub(crate) fn topology_mut(&mut self) -> &mut Topology {
        &mut self.topology
    }

    pub(crate) fn pod(&self, id: PodId) -> Option<&AssignedPod> {
        self.pods.get(id as usize)?.as_ref()
    }

    pub(crate) fn placed(&self, key: &PodKey) -> Option<&AssignedPod> {
        self.by_key.get(key).and_then(|id| self.pod(*id))
    }

    pub(crate) fn nodes_with_image(&self, image: &str) -> u32 {
        self.images.get(image).copied().unwrap_or_default()
    }

    /// The equivalence class of a pod, created if needed.
    pub fn class_of(&mut self, object: &Pod) -> Class {
        self.class(self.needs_of(object))
    }

    fn needs_of(&self, object: &Pod) -> PodRequirements {
        let mut needs = PodRequirements::of(object);
        // Admission normally sets the priority; resolve it here for pods that lack it.
        if let Some(spec) = object.spec.as_ref().filter(|spec| spec.priority.is_none())
            && let Some(name) = &spec.priority_class_name
        {
            needs.priority = self.priority_classes.get(name).copied().unwrap_or_default();
        }
        needs
    }

    /// Sets a PriorityClass's value, or removes the class if `value` is `None`.
    pub fn set_priority_class(&mut self, name: &str, value: Option<i32>) {
        match value {
            Some(value) => self.priority_classes.insert(name.to_owned(), value),
            None => self.priority_classes.remove(name),
        };
    }

    /// The equivalence class for these requirements, created if needed.
    pub fn class(&mut self, needs: PodRequirements) -> Class {
        let nodes = &self.nodes;
        let present = ClusterView {
            labels: &|slot| nodes.get(slot).filter(|node| node.exists).map(|node| &node.labels),
            slots: nodes.len(),
            pods: &self.pods,
        };
        self.topology.intern(needs, &present)
    }

    /// Adds or updates a node. Returns the filters that may now pass.
    pub fn set_node(&mut self, node: &Node) -> FilterSet {
        let name = node.metadata.name.as_deref().unwrap_or_default();
        let slot = self.slot(name);
        let empty = BTreeMap::new();
        let labels = node.metadata.labels.as_ref().unwrap_or(&empty);
        let moves = !self.nodes[slot].exists || self.topology.moves(slot, Some(labels));
        if moves {
            self.count_node(slot, -1);
        }
        if !self.nodes[slot].exists {
            self.existing += 1;
        }
        self.count_images(slot, false);
        self.zones.count_node(&self.nodes[slot], -1);
        let helped = self.nodes[slot].update(node);
        self.zones.count_node(&self.nodes[slot], 1);
        self.count_images(slot, true);
        if moves {
            self.topology.set_domains(slot, Some(labels));
            self.count_node(slot, 1);
        }
        if !helped.is_empty() || moves {
            self.touch(slot);
            self.nodes_changed = self.changes;
        }
        helped
    }

    /// Removes a node. Returns the filters that may now pass.
    pub fn remove_node(&mut self, name: &str) -> FilterSet {
        let Some(slot) = self.slot_of(name) else { return FilterSet::default() };
        self.count_node(slot, -1);
        if self.nodes[slot].exists {
            self.existing -= 1;
        }
        self.count_images(slot, false);
        self.zones.count_node(&self.nodes[slot], -1);
        self.nodes[slot].vanish();
        self.topology.set_domains(slot, None);
        self.nominations.retain(|_, at| *at != slot);
        self.touch(slot);
        self.nodes_changed = self.changes;
        self.drop_if_unused(slot);
        // Removing a domain may raise a spread constraint's global minimum.
        FilterSet::from([Filter::PodTopologySpread])
    }

    /// Adds or updates a pod. Returns the filters that may now pass.
    pub fn set_pod(&mut self, object: &Pod) -> FilterSet {
        let key = PodKey::of(object);
        match pod::node_name(object) {
            // A succeeded or failed pod holds no resources.
            Some(_) if pod::is_terminal(object) => self.remove_pod(&key),
            Some(node) => {
                self.nominate(&key, None);
                // Ignore `nodeName`, so that the pod keeps the class it had while pending.
                let needs = PodRequirements { node_name: None, ..self.needs_of(object) };
                let class = self.class(needs);
                let slot = self.slot(node);
                self.place(AssignedPod {
                    hash: hash(&key.uid),
                    key,
                    slot,
                    class,
                    assumed: false,
                    deleting: pod::is_deleting(object),
                    since: since(object),
                    source: None,
                })
            }
            // The cache shows the pod unbound. If it is assumed, it stays so until its binding
            // fails.
            None => FilterSet::default(),
        }
    }

    /// Removes a pod. Returns the filters that may now pass.
    pub fn remove_pod(&mut self, key: &PodKey) -> FilterSet {
        self.nominate(key, None);
        match self.take(key) {
            Some(placed) => {
                self.drop_if_unused(placed.slot);
                let claims = !placed.class.needs.claims.is_empty();
                let freed = FilterSet::from(UNBLOCKED_BY_POD_REMOVAL);
                // The pod may have released a ReadWriteOncePod PVC.
                if claims { freed | FilterSet::from([Filter::VolumeBinding]) } else { freed }
            }
            None => FilterSet::default(),
        }
    }

    /// Assigns a pod to a node before the watch cache shows the binding.
    pub fn assume(&mut self, key: PodKey, class: &Class, node: &str) {
        self.nominate(&key, None);
        let slot = self.slot(node);
        self.place(AssignedPod {
            hash: hash(&key.uid),
            key,
            slot,
            class: class.clone(),
            assumed: true,
            deleting: false,
            since: i64::MAX,
            source: None,
        });
    }

    /// Assumes `node` for the pod's unbound PVCs. Returns the PVCs to annotate.
    pub(crate) fn choose(&mut self, key: &PodKey, class: &Class, node: &str) -> Vec<ClaimBinding> {
        let Some(slot) = self.slot_of(node) else { return Vec::new() };
        self.claims.choose(key, class.needs(), &self.nodes[slot])
    }

    /// Undoes an assumed binding and returns the node that it freed. Does nothing if the watch
    /// cache has confirmed the binding.
    pub fn forget(&mut self, key: &PodKey) -> Option<Arc<str>> {
        self.placed(key).filter(|placed| placed.assumed)?;
        let slot = self.take(key)?.slot;
        let node = Arc::clone(&self.nodes[slot].name);
        self.drop_if_unused(slot);
        Some(node)
    }

    /// Runs `work` with the pod temporarily removed from its node.
    pub(crate) fn without<T>(&mut self, key: &PodKey, work: impl FnOnce(&mut Self) -> T) -> T {
        let placed = self.take(key);
        let result = work(self);
        if let Some(placed) = placed {
            self.place(placed);
        }
        result
    }

    /// Reserves capacity on a node for a preempting pod, or clears its reservation if `at` is
    /// `None`.
    pub fn nominate(&mut self, key: &PodKey, at: Option<(&str, &Class)>) {
        if let Some(slot) = self.nominations.remove(key) {
            self.nodes[slot].nominated.retain(|nominated| nominated.key != *key);
            self.touch(slot);
        }
        let Some((name, class)) = at else { return };
        let Some(slot) = self.slot_of(name).filter(|slot| self.nodes[*slot].exists) else { return };
        let nominated = Nominated { key: key.clone(), class: class.clone() };
        self.nodes[slot].nominated.push(nominated);
        self.nominations.insert(key.clone(), slot);
        self.touch(slot);
    }

    /// The slot of the pod's nominated node.
    pub(crate) fn nomination(&self, key: &PodKey) -> Option<usize> {
        self.nominations.get(key).copied()
    }

    /// Records a preemption before the watch cache shows it: marks the victims as terminating, and
    /// nominates the pod in place of any lower-priority nominees on the node.
    pub fn preempt(&mut self, key: &PodKey, class: &Class, node: &str, victims: &[PodKey]) {
        for victim in victims {
            if let Some(needs) = self.placed(victim).map(|pod| Arc::clone(&pod.class.needs)) {
                self.budgets.spend(&needs);
            }
            self.mark_deleting(victim);
        }
        if let Some(slot) = self.slot_of(node) {
            let lower = |n: &&Nominated| n.class.needs.priority < class.needs.priority;
            let displaced = self.nodes[slot].nominated.iter().filter(lower);
            let displaced: Vec<PodKey> = displaced.map(|n| n.key.clone()).collect();
            displaced.iter().for_each(|key| self.nominate(key, None));
        }
        self.nominate(key, Some((node, class)));
    }

    /// Marks a pod as terminating before the watch cache shows it.
    pub(crate) fn mark_deleting(&mut self, key: &PodKey) {
        if let Some(placed) = self.take(key) {
            self.place(AssignedPod { deleting: true, source: None, ..placed });
        }
    }

    /// Sets a namespace's labels (`None` if it was deleted). Returns the filters that may now pass.
    pub fn set_namespace(
        &mut self,
        name: &str,
        labels: Option<BTreeMap<String, String>>,
    ) -> FilterSet {
        if !self.topology.set_namespace(name, labels) {
            return FilterSet::default();
        }
        self.topology.recount(&self.pods);
        FilterSet::from([Filter::InterPodAffinity])
    }

    /// Adds or updates an assigned pod. Returns the filters that may now pass for other pods.
    fn place(&mut self, mut placed: AssignedPod) -> FilterSet {
        let mut helped = FilterSet::default();
        if let Some(id) = self.by_key.get(&placed.key).copied()
            && let Some(old) = &mut self.pods[id as usize]
        {
            if old.slot == placed.slot
                && old.class == placed.class
                && old.deleting == placed.deleting
            {
                if old.assumed && !placed.assumed {
                    old.assumed = false;
                    old.since = placed.since;
                    return UNBLOCKED_BY_POD_ARRIVAL.into();
                }
                return helped;
            }
            if old.slot != placed.slot || old.class != placed.class {
                helped = UNBLOCKED_BY_POD_REMOVAL.into();
            }
            placed.assumed &= old.assumed;
            let old_slot = old.slot;
            let key = placed.key.clone();
            self.take(&key);
            if old_slot != placed.slot {
                self.drop_if_unused(old_slot);
            }
        }
        let id = self.unused_pods.pop().unwrap_or_else(|| {
            self.pods.push(None);
            PodId::try_from(self.pods.len() - 1).unwrap_or(PodId::MAX)
        });
        assert!(
            self.pods[id as usize].is_none(),
            "pod ID {id} must be unused before it is given to {:?}",
            placed.key
        );
        self.nodes[placed.slot].add(id, placed.class.needs());
        *self.priorities.entry(placed.class.needs.priority).or_default() += 1;
        self.topology.count(&placed, 1);
        self.zones.count(&self.nodes[placed.slot], placed.class.needs.group, 1);
        self.claims.note_user(&placed.key, placed.class.needs(), true);
        self.touch(placed.slot);
        self.by_key.insert(placed.key.clone(), id);
        self.pods[id as usize] = Some(placed);
        helped | UNBLOCKED_BY_POD_ARRIVAL.into()
    }

    fn take(&mut self, key: &PodKey) -> Option<AssignedPod> {
        let id = self.by_key.remove(key)?;
        let holder = self.pod(id).map(|placed| &placed.key);
        assert_eq!(holder, Some(key), "pod ID {id} must belong to the pod that is indexed to it");
        let placed = self.pods[id as usize].take()?;
        self.unused_pods.push(id);
        self.nodes[placed.slot].remove(id, placed.class.needs());
        let priority = placed.class.needs.priority;
        if let Some(count) = self.priorities.get_mut(&priority) {
            *count -= 1;
            if *count == 0 {
                self.priorities.remove(&priority);
            }
        }
        self.topology.count(&placed, -1);
        self.zones.count(&self.nodes[placed.slot], placed.class.needs.group, -1);
        self.claims.note_user(&placed.key, placed.class.needs(), false);
        self.touch(placed.slot);
        Some(placed)
    }

    /// Adds a node's pods to the topology counts (`by` = 1) or subtracts them (`by` = -1).
    fn count_node(&mut self, slot: usize, by: i64) {
        for id in &self.nodes[slot].pods {
            if let Some(Some(placed)) = self.pods.get(*id as usize) {
                self.topology.count(placed, by);
            }
        }
    }

    fn count_images(&mut self, slot: usize, add: bool) {
        for image in self.nodes[slot].images.keys() {
            if add {
                *self.images.entry(image.clone()).or_default() += 1;
            } else if let Some(count) = self.images.get_mut(image) {
                *count -= 1;
                if *count == 0 {
                    self.images.remove(image);
                }
            }
        }
    }

    fn touch(&mut self, slot: usize) {
        self.changes += 1;
        self.changed[slot] = self.changes;
    }

    fn slot(&mut self, name: &str) -> usize {
        if let Some(slot) = self.slot_of(name) {
            return slot;
        }
        let hash = hash(name);
        let name: Arc<str> = name.into();
        let node = NodeInfo { name: Arc::clone(&name), hash, ..NodeInfo::default() };
        let slot = self.unused_slots.pop().unwrap_or_else(|| {
            self.nodes.push(NodeInfo::default());
            self.changed.push(0);
            self.nodes.len() - 1
        });
        let old = &self.nodes[slot];
        assert!(
            !old.exists && old.pods.is_empty(),
            "slot {slot} must be vacant before node {name} gets it, but it holds {}",
            old.name
        );
        self.nodes[slot] = node;
        self.index.insert(name, slot);
        self.touch(slot);
        slot
    }

    fn drop_if_unused(&mut self, slot: usize) {
        let node = &self.nodes[slot];
        if node.exists || !node.pods.is_empty() || node.name.is_empty() {
            return;
        }
        self.index.remove(&node.name);
        self.nodes[slot] = NodeInfo::default();
        self.unused_slots.push(slot);
    }
}

/// A hash that is the same on all masters.
fn hash(text: &str) -> u64 {
    // DefaultHasher::new() has fixed keys, so the result is deterministic.
    let mut hasher = DefaultHasher::new();
    text.hash(&mut hasher);
    hasher.finish()
}

/// Filters that may pass after a pod is removed from a node.
pub(crate) const UNBLOCKED_BY_POD_REMOVAL: [Filter; 4] = [
    Filter::NodePorts,
    Filter::NodeResourcesFit,
    Filter::InterPodAffinity,
    Filter::PodTopologySpread,
];
/// Filters that may pass after a pod is added to a node.
const UNBLOCKED_BY_POD_ARRIVAL: [Filter; 2] = [Filter::InterPodAffinity, Filter::PodTopologySpread];

#[cfg(test)]
#[path = "snapshot_test.rs"]
mod tests;
