//! Node pressure, as pure functions: threshold checks, the resulting node conditions, and pod
//! admission under pressure.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::{Pod, Taint};
use quorate_objects::pod;
use quorate_objects::volume_access::rescue_bytes;

use super::ranking::is_critical;
use super::thresholds::{Signal, Thresholds};

/// A condition stays true for this long after its threshold was last crossed, so that it does not
/// flap.
const TRANSITION_PERIOD: Duration = Duration::from_secs(300);

#[derive(Debug, Clone, Copy)]
pub struct Reading {
    pub signal: Signal,
    pub available: u64,
    /// 0 if unknown or unlimited.
    pub capacity: u64,
}

/// A resource that is below its threshold.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Shortage {
    pub signal: Signal,
    pub available: u64,
    pub threshold: u64,
}

/// The readings that are below their thresholds, most urgent first.
pub fn shortages(readings: &[Reading], thresholds: &Thresholds) -> Vec<Shortage> {
    let mut found: Vec<Shortage> = readings
        .iter()
        .filter(|reading| reading.capacity > 0)
        .map(|&Reading { signal, available, capacity }| Shortage {
            signal,
            available,
            threshold: thresholds.of(signal, capacity),
        })
        .filter(|shortage| shortage.available < shortage.threshold)
        .collect();
    found.sort_by_key(|shortage| shortage.signal);
    found
}

/// The node's pressure conditions. Each field holds the condition's message while the condition is
/// true.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Pressure {
    pub memory: Option<String>,
    pub disk: Option<String>,
    pub pids: Option<String>,
}

/// The conditions for which the node refuses a pod.
#[derive(Debug, thiserror::Error)]
#[error("The node had condition: [{}].", .0.join(" "))]
pub struct UnderPressure(Vec<&'static str>);

impl Pressure {
    /// Decides whether a new pod may start, by the kubelet's rules. A holder pod always may.
    pub fn admit(&self, object: &Pod) -> Result<(), UnderPressure> {
        let conditions = [
            ("MemoryPressure", &self.memory),
            ("DiskPressure", &self.disk),
            ("PIDPressure", &self.pids),
        ];
        let active: Vec<&str> =
            conditions.iter().filter(|(_, why)| why.is_some()).map(|(name, _)| *name).collect();
        let only_memory = self.disk.is_none() && self.pids.is_none();
        let is_exempt = is_critical(object) || rescue_bytes(object).is_some();
        if active.is_empty() || is_exempt || (only_memory && tolerates_memory(object)) {
            return Ok(());
        }
        Err(UnderPressure(active))
    }
}

fn tolerates_memory(object: &Pod) -> bool {
    let taint = Taint {
        key: "node.kubernetes.io/memory-pressure".to_owned(),
        effect: "NoSchedule".to_owned(),
        ..Taint::default()
    };
    object.spec.as_ref().is_some_and(|spec| pod::qos_class(spec) != "BestEffort")
        || pod::untolerated(object, &[taint], &["NoSchedule"]).is_none()
}

/// For each signal, when it was last below its threshold, and that threshold.
#[derive(Default)]
pub struct History(BTreeMap<Signal, (Instant, u64)>);

impl History {
    /// Records the current shortages and returns the conditions.
    pub fn update(&mut self, shortages: &[Shortage], now: Instant) -> Pressure {
        self.0.extend(shortages.iter().map(|short| (short.signal, (now, short.threshold))));
        self.0.retain(|_, (at, _)| now.duration_since(*at) < TRANSITION_PERIOD);
        // The message omits the available amount, which would cause a status update at every
        // reading.
        let message = |wanted: fn(Signal) -> bool| {
            let (signal, (_, threshold)) = self.0.iter().find(|(signal, _)| wanted(**signal))?;
            Some(format!("{} fell below {}", signal.name(), signal.format(*threshold)))
        };
        Pressure {
            memory: message(|signal| signal == Signal::Memory),
            disk: message(Signal::is_disk),
            pids: message(|signal| signal == Signal::Pids),
        }
    }
}

#[cfg(test)]
#[path = "pressure_test.rs"]
mod tests;
