//! The usage report for the masters: CPU rates between two snapshots, and working sets.

use std::collections::HashMap;
use std::time::Duration;

use quorate_proto::v1;
use tokio::time::Instant;

use super::snapshot::{PodStats, Snapshot};

/// CPU usage in nanocores during the last report's window.
#[derive(Default)]
pub struct Rates {
    pub node: Option<u64>,
    /// Keyed by container ID.
    pub containers: HashMap<String, u64>,
}

/// Computes CPU rates from cumulative CPU times.
#[derive(Default)]
pub struct Meter {
    pub rates: Rates,
    /// CPU times of the last snapshot, by container id.
    containers: HashMap<String, u64>,
    node: u64,
    last: Option<Instant>,
}

impl Meter {
    /// Builds the usage report. Returns `None` for the first snapshot, and on a hollow node without
    /// containers.
    pub fn report(&mut self, snapshot: &Snapshot, now: Instant) -> Option<v1::UsageReport> {
        let hollow = snapshot.node.machine.is_none();
        if hollow && snapshot.containers().next().is_none() {
            self.containers.clear();
            self.rates = Rates::default();
            return None;
        }
        let node = snapshot.node_usage();
        let times = snapshot.containers().map(|c| (c.record.id.clone(), c.usage.cpu_nanos));
        let before = std::mem::replace(&mut self.containers, times.collect());
        let node_before = std::mem::replace(&mut self.node, node.cpu_nanos);
        let window = self.last.replace(now).map(|last| now - last).filter(|w| !w.is_zero())?;
        let rates = self
            .containers
            .iter()
            .filter_map(|(id, after)| Some((id.clone(), rate(*before.get(id)?, *after, window))));
        let containers: HashMap<String, u64> = rates.collect();
        let cpu_nanocores = if hollow {
            containers.values().sum()
        } else {
            rate(node_before, node.cpu_nanos, window)
        };
        self.rates = Rates { node: Some(cpu_nanocores), containers };
        Some(v1::UsageReport {
            time_ms: u64::try_from(snapshot.time.as_millisecond()).unwrap_or_default(),
            window_ms: u32::try_from(window.as_millis()).unwrap_or(u32::MAX),
            node: Some(v1::Usage { cpu_nanocores, memory_bytes: node.working_set_bytes }),
            pods: snapshot.pods.iter().filter_map(|pod| pod_usage(pod, &self.rates)).collect(),
        })
    }
}

/// A pod's usage; `None` until one of its containers has been measured twice.
fn pod_usage(pod: &PodStats, rates: &Rates) -> Option<v1::PodUsage> {
    let containers = pod.containers.iter().filter_map(|container| {
        let usage = v1::Usage {
            cpu_nanocores: *rates.containers.get(&container.record.id)?,
            memory_bytes: container.usage.working_set_bytes,
        };
        Some(v1::ContainerUsage { name: container.record.container.clone(), usage: Some(usage) })
    });
    let containers: Vec<v1::ContainerUsage> = containers.collect();
    (!containers.is_empty()).then(|| v1::PodUsage {
        namespace: pod.pod.namespace.clone(),
        name: pod.pod.name.clone(),
        uid: pod.pod.uid.clone(),
        containers,
    })
}

/// CPU rate in nanocores, from two cumulative CPU times in nanoseconds.
fn rate(before: u64, after: u64, window: Duration) -> u64 {
    let used = u128::from(after.saturating_sub(before));
    u64::try_from(used * 1_000_000_000 / window.as_nanos().max(1)).unwrap_or(u64::MAX)
}
