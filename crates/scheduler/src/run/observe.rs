//! Watch event handlers: apply each event to the snapshot and the queue, and record which
//! unschedulable pods it may unblock.

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim, Pod};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::api::scheduling::v1::PriorityClass;
use k8s_openapi::api::storage::v1::{CSIDriver, CSINode, CSIStorageCapacity, StorageClass};
use quorate_objects::{kinds, pod};
use quorate_registry::{EventKind, Object, ObjectEvent};
use serde::de::DeserializeOwned;

use super::cluster_cache::ClusterCache;
use crate::bind::PREEMPTED;
use crate::reason::{Filter, FilterSet};
use crate::snapshot::PodKey;

/// Above this many changed nodes in one batch, they are no longer checked individually.
const MAX_TRACKED_NODES: usize = 16;

/// A summary of a batch of events: which unschedulable pods they may unblock.
pub(super) struct ClusterChanges {
    /// The filters that may now pass.
    pub helped: FilterSet,
    /// The nodes that changed, or `None` if any node may be affected.
    pub nodes: Option<Vec<String>>,
    /// Pods evicted by something other than the scheduler, with the reason.
    pub evicted: Vec<(PodKey, String)>,
}

impl Default for ClusterChanges {
    fn default() -> Self {
        Self { helped: FilterSet::default(), nodes: Some(Vec::new()), evicted: Vec::new() }
    }
}

impl ClusterChanges {
    fn add(&mut self, helped: FilterSet, node: &str) {
        if helped.is_empty() {
            return;
        }
        self.helped |= helped;
        if let Some(nodes) = &mut self.nodes
            && !nodes.iter().any(|known| known == node)
        {
            nodes.push(node.to_owned());
            if nodes.len() > MAX_TRACKED_NODES {
                self.nodes = None;
            }
        }
    }

    fn everywhere(&mut self, helped: FilterSet) {
        if !helped.is_empty() {
            self.helped |= helped;
            self.nodes = None;
        }
    }
}

impl ClusterCache {
    /// Applies one watch event.
    pub(super) fn observe(&mut self, event: &ObjectEvent, seen: &mut ClusterChanges) {
        let Some(object) = &event.object else { return };
        let deleted = event.kind == EventKind::Deleted;
        match object.kind.kind {
            "Node" if *object.kind == kinds::NODE => self.observe_node(object, deleted, seen),
            "Pod" if *object.kind == kinds::POD => {
                if let Some(node) = object.field("spec.nodeName").filter(|node| !node.is_empty()) {
                    self.observe_bound(object, node, deleted, seen);
                } else if let Ok(pod) = readable(object.typed::<Pod>()) {
                    self.observe_pod(pod, object.revision, deleted, seen);
                }
            }
            "Namespace" => {
                let labels = (!deleted).then(|| object.labels().clone());
                seen.everywhere(self.snapshot.set_namespace(object.name(), labels));
            }
            _ => self.observe_rest(object, deleted, seen),
        }
    }

    fn observe_node(&mut self, object: &Object, deleted: bool, seen: &mut ClusterChanges) {
        if deleted {
            seen.everywhere(self.snapshot.remove_node(object.name()));
        } else if let Ok(node) = readable(object.typed::<Node>()) {
            seen.add(self.snapshot.set_node(&node), object.name());
        }
    }

    fn observe_rest(&mut self, object: &Object, deleted: bool, seen: &mut ClusterChanges) {
        let volumes = FilterSet::from([Filter::VolumeBinding]);
        let (namespace, name) = (object.namespace(), object.name());
        match (object.kind.kind, deleted) {
            ("PodDisruptionBudget", true) => self.snapshot.budgets.remove(namespace, name),
            ("PodDisruptionBudget", false) => {
                if let Ok(budget) = readable(decoded::<PodDisruptionBudget>(object)) {
                    self.snapshot.budgets.set(&budget);
                }
            }
            ("PriorityClass", true) => self.snapshot.set_priority_class(name, None),
            ("PriorityClass", false) => {
                if let Ok(class) = readable(decoded::<PriorityClass>(object)) {
                    self.snapshot.set_priority_class(name, class.value);
                }
            }
            ("StorageClass", true) => self.snapshot.claims.set_class(name, None),
            ("StorageClass", false) => {
                if let Ok(class) = readable(decoded::<StorageClass>(object)) {
                    self.snapshot.claims.set_class(name, Some(class));
                    seen.everywhere(volumes);
                }
            }
            ("PersistentVolumeClaim", true) => {
                self.snapshot.claims.remove_claim(namespace, name);
            }
            ("PersistentVolumeClaim", false) => {
                if let Ok(claim) = readable(decoded::<PersistentVolumeClaim>(object)) {
                    self.snapshot.claims.set_claim(&claim);
                    seen.everywhere(volumes);
                }
            }
            ("PersistentVolume", true) => self.snapshot.claims.remove_volume(name),
            ("PersistentVolume", false) => {
                if let Ok(volume) = readable(decoded::<PersistentVolume>(object)) {
                    self.snapshot.claims.set_volume(&volume);
                    seen.everywhere(volumes);
                }
            }
            ("CSIDriver", _) => {
                let driver = unless_deleted::<CSIDriver>(object, deleted);
                self.snapshot.claims.csi.set_driver(name, driver.as_ref());
                seen.everywhere(volumes);
            }
            ("CSINode", _) => {
                let node = unless_deleted::<CSINode>(object, deleted);
                self.snapshot.claims.csi.set_node(name, node.as_ref());
                seen.add(volumes, name);
            }
            ("CSIStorageCapacity", _) => {
                let capacity = unless_deleted::<CSIStorageCapacity>(object, deleted);
                self.snapshot.claims.csi.set_capacity(namespace, name, capacity.as_ref());
                seen.everywhere(volumes);
            }
            _ => {}
        }
    }

    /// Decodes a bound pod only if its requirements may have changed, and does not keep it decoded.
    fn observe_bound(
        &mut self,
        object: &Object,
        node: &str,
        deleted: bool,
        seen: &mut ClusterChanges,
    ) {
        let key = PodKey {
            namespace: object.namespace().to_owned(),
            name: object.name().to_owned(),
            uid: object.uid().to_owned(),
        };
        let has_ended =
            deleted || matches!(object.field("status.phase"), Some("Succeeded" | "Failed"));
        if has_ended && !object.mentions(pod::DISRUPTION_TARGET) {
            self.queue.remove(&key);
            seen.add(self.snapshot.remove_pod(&key), node);
            return;
        }
        // A resize raises the generation, and the status then tells what the pod holds.
        let text =
            object.around_status().filter(|_| !has_ended && object.meta.generation <= Some(1));
        let source = text.map(|text| BuildHasherDefault::<DefaultHasher>::default().hash_one(text));
        if source.is_some()
            && self.snapshot.placed(&key).is_some_and(|known| known.source == source)
        {
            return;
        }
        if let Ok(pod) = readable(object.transient_pod()) {
            self.observe_pod(pod, object.revision, deleted, seen);
            self.snapshot.set_source(&key, source);
        }
    }

    fn observe_pod(
        &mut self,
        object: Arc<Pod>,
        revision: u64,
        deleted: bool,
        seen: &mut ClusterChanges,
    ) {
        let key = PodKey::of(&object);
        let node = pod::node_name(&object).unwrap_or_default();
        if deleted {
            self.queue.remove(&key);
            seen.add(self.snapshot.remove_pod(&key), node);
            seen.evicted.extend(eviction(&object).map(|why| (key, why)));
            return;
        }
        if !node.is_empty() {
            self.queue.remove(&key);
        } else if !self.is_ours(&object) {
            self.queue.remove(&key);
            // It may have been assumed while it waited for a provisioner.
            self.snapshot.forget(&key);
        } else {
            let class = self.snapshot.class_of(&object);
            self.queue.upsert(Arc::clone(&object), revision, class);
            self.take_over_nomination(&key, &object);
        }
        seen.add(self.snapshot.set_pod(&object), node);
    }

    /// Adopts a nomination that an earlier leader set or cleared, unless this leader has tried the
    /// pod.
    fn take_over_nomination(&mut self, key: &PodKey, object: &Pod) {
        if self.queue.was_tried(key) {
            return;
        }
        let nominated = object.status.as_ref().and_then(|s| s.nominated_node_name.as_deref());
        let class = self.snapshot.class_of(object);
        let at = nominated.filter(|node| !node.is_empty()).map(|node| (node, &class));
        self.snapshot.nominate(key, at);
    }
}

/// Why a pod was evicted. `None` for preemption, which the scheduler records itself.
fn eviction(object: &Pod) -> Option<String> {
    let mark =
        pod::condition(object, pod::DISRUPTION_TARGET).filter(|mark| mark.status == "True")?;
    let others = mark.reason.as_deref() != Some(PREEMPTED);
    let why = mark.message.as_deref().filter(|_| others)?;
    Some(format!("evicted from {}: {why}", pod::node_name(object).unwrap_or_default()))
}

/// Decodes an object without caching the result, for kinds with few objects.
fn decoded<T: DeserializeOwned>(object: &Object) -> Result<T, serde_json::Error> {
    serde_json::from_slice(&object.json)
}

fn unless_deleted<T: DeserializeOwned>(object: &Object, deleted: bool) -> Option<T> {
    if deleted { None } else { readable(decoded(object)).ok() }
}

fn readable<T, E: std::fmt::Display>(result: Result<T, E>) -> Result<T, E> {
    result.inspect_err(|error| tracing::error!(%error, "failed to decode cached object"))
}

#[cfg(test)]
#[path = "observe_test.rs"]
mod tests;
