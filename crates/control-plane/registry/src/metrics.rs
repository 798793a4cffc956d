//! Resource metrics: the latest CPU and memory usage of nodes and containers, as reported by node
//! agents. Every master keeps them in memory; they are not replicated through Raft.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::RwLock;

/// Measurements older than this are ignored.
pub const MAX_AGE: Duration = Duration::from_secs(60);

/// CPU and memory usage.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    pub cpu_nanocores: u64,
    /// The working set.
    pub memory_bytes: u64,
}

/// One measurement by a node's agent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeUsage {
    /// Unix time of the measurement, in milliseconds.
    pub time_ms: u64,
    /// The window over which CPU usage is averaged, in milliseconds.
    pub window_ms: u32,
    /// Usage of the whole node.
    pub node: Usage,
    pub pods: Vec<PodUsage>,
}

/// The usage of a pod's containers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PodUsage {
    pub namespace: String,
    pub name: String,
    pub uid: String,
    /// The name and usage of each running container.
    pub containers: Vec<(String, Usage)>,
}

/// The newest measurement of each node.
#[derive(Default)]
pub struct Metrics {
    nodes: RwLock<HashMap<String, (Instant, Arc<NodeUsage>)>>,
    /// Node of each pod, by namespace and name.
    pods: RwLock<HashMap<(String, String), String>>,
}

impl Metrics {
    /// Replaces a node's measurement.
    pub fn put(&self, node: &str, usage: NodeUsage) {
        let new: Vec<_> = usage.pods.iter().map(key).collect();
        let old = self.nodes.write().insert(node.to_owned(), (Instant::now(), Arc::new(usage)));
        let mut pods = self.pods.write();
        forget(&mut pods, node, old);
        pods.extend(new.into_iter().map(|key| (key, node.to_owned())));
    }

    pub fn remove(&self, node: &str) {
        let old = self.nodes.write().remove(node);
        forget(&mut self.pods.write(), node, old);
    }

    /// A node's last measurement, unless it is too old.
    #[must_use]
    pub fn node(&self, node: &str) -> Option<Arc<NodeUsage>> {
        let nodes = self.nodes.read();
        nodes.get(node).filter(|(at, _)| at.elapsed() < MAX_AGE).map(|(_, usage)| Arc::clone(usage))
    }

    /// The last measurement of each node, unless it is too old, sorted by node name.
    #[must_use]
    pub fn all(&self) -> Vec<(String, Arc<NodeUsage>)> {
        let nodes = self.nodes.read();
        let fresh = nodes.iter().filter(|(_, (at, _))| at.elapsed() < MAX_AGE);
        let mut all: Vec<_> =
            fresh.map(|(name, (_, usage))| (name.clone(), Arc::clone(usage))).collect();
        drop(nodes);
        all.sort_by(|(a, _), (b, _)| a.cmp(b));
        all
    }

    /// A pod's last measurement, unless it is too old, with that of its node.
    #[must_use]
    pub fn pod(&self, namespace: &str, name: &str) -> Option<(PodUsage, Arc<NodeUsage>)> {
        let key = (namespace.to_owned(), name.to_owned());
        let node = self.pods.read().get(&key).cloned()?;
        let usage = self.node(&node)?;
        let pod = usage.pods.iter().find(|pod| pod.namespace == namespace && pod.name == name)?;
        Some((pod.clone(), Arc::clone(&usage)))
    }
}

fn key(pod: &PodUsage) -> (String, String) {
    (pod.namespace.clone(), pod.name.clone())
}

/// Removes the pods of a node's old measurement from the index, unless they have moved to another
/// node. Avoids scanning all pods, because thousands of nodes reconnect at once when a master
/// fails.
fn forget(
    pods: &mut HashMap<(String, String), String>,
    node: &str,
    old: Option<(Instant, Arc<NodeUsage>)>,
) {
    for pod in old.iter().flat_map(|(_, old)| &old.pods) {
        let key = key(pod);
        if pods.get(&key).is_some_and(|at| at == node) {
            pods.remove(&key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn usage(pods: &[&str]) -> NodeUsage {
        let pod = |name: &&str| PodUsage {
            namespace: "d".into(),
            name: (*name).into(),
            containers: vec![("c".into(), Usage { cpu_nanocores: 5, memory_bytes: 7 })],
            ..PodUsage::default()
        };
        NodeUsage { time_ms: 1, pods: pods.iter().map(pod).collect(), ..NodeUsage::default() }
    }

    #[test]
    fn new_measurement_replaces_previous_one() {
        let metrics = Metrics::default();
        metrics.put("n1", usage(&["a", "b"]));
        metrics.put("n2", usage(&["b"]));
        metrics.put("n1", usage(&["a"]));
        assert_eq!(metrics.pod("d", "a").unwrap().0.containers[0].1.memory_bytes, 7);
        assert!(metrics.pod("d", "b").is_some(), "it has moved to n2");
        metrics.remove("n1");
        assert!(metrics.pod("d", "a").is_none() && metrics.pod("d", "b").is_some());
        metrics.remove("n2");
        assert!(metrics.pod("d", "b").is_none() && metrics.node("n2").is_none());
    }
}
