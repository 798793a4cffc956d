//! CSI index: the drivers on each node, their volume limits, and the capacity that they publish.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use k8s_openapi::api::storage::v1::{CSIDriver, CSINode, CSIStorageCapacity};
use quorate_objects::{Selector, quantity};

/// A CSIStorageCapacity.
#[derive(Clone, Debug)]
struct Capacity {
    class: String,
    nodes: Arc<Selector>,
    /// The largest volume that can be provisioned.
    bytes: i64,
}

/// All CSIDrivers, CSINodes and CSIStorageCapacities. `None` removes an object.
#[derive(Clone, Debug, Default)]
pub(crate) struct CsiIndex {
    /// Whether each driver publishes its capacity.
    drivers: HashMap<String, bool>,
    /// By node, the volume limit of each registered driver.
    nodes: HashMap<String, BTreeMap<String, usize>>,
    capacities: HashMap<(String, String), Capacity>,
}

impl CsiIndex {
    pub fn set_driver(&mut self, name: &str, driver: Option<&CSIDriver>) {
        match driver.map(|driver| driver.spec.storage_capacity == Some(true)) {
            Some(publishes) => self.drivers.insert(name.to_owned(), publishes),
            None => self.drivers.remove(name),
        };
    }

    pub fn set_node(&mut self, name: &str, node: Option<&CSINode>) {
        let Some(node) = node else {
            self.nodes.remove(name);
            return;
        };
        let limits = node.spec.drivers.iter().map(|driver| {
            let count = driver.allocatable.as_ref().and_then(|allocatable| allocatable.count);
            let limit = count.and_then(|count| usize::try_from(count).ok());
            (driver.name.clone(), limit.unwrap_or(usize::MAX))
        });
        self.nodes.insert(name.to_owned(), limits.collect());
    }

    pub fn set_capacity(
        &mut self,
        namespace: &str,
        name: &str,
        object: Option<&CSIStorageCapacity>,
    ) {
        // Without a topology or a size, it offers nothing to any node.
        let capacity = object.and_then(|object| {
            let size = object.maximum_volume_size.as_ref().or(object.capacity.as_ref())?;
            let nodes = Selector::from_label_selector(object.node_topology.as_ref()?).ok()?;
            let class = object.storage_class_name.clone();
            Some(Capacity { class, nodes: Arc::new(nodes), bytes: quantity::bytes(size) })
        });
        let key = (namespace.to_owned(), name.to_owned());
        match capacity {
            Some(capacity) => self.capacities.insert(key, capacity),
            None => self.capacities.remove(&key),
        };
    }

    /// Whether a StorageClass's provisioner is a CSI driver. Not all external provisioners are.
    pub fn is_driver(&self, name: &str) -> bool {
        self.drivers.contains_key(name) || self.nodes.values().any(|all| all.contains_key(name))
    }

    /// How many of the driver's volumes the node can use, or `None` if it lacks the driver.
    pub fn limit(&self, node: &str, driver: &str) -> Option<usize> {
        self.nodes.get(node)?.get(driver).copied()
    }

    /// The topologies in which the driver can provision `bytes` for a class, or `None` if it does
    /// not publish its capacity.
    pub fn with_capacity(
        &self,
        driver: &str,
        class: &str,
        bytes: i64,
    ) -> Option<Vec<Arc<Selector>>> {
        (self.drivers.get(driver) == Some(&true)).then(|| {
            let enough =
                self.capacities.values().filter(|one| one.class == class && one.bytes >= bytes);
            enough.map(|one| Arc::clone(&one.nodes)).collect()
        })
    }
}

#[cfg(test)]
#[path = "csi_test.rs"]
mod tests;
