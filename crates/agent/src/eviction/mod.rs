//! Eviction: detects memory, disk and PID pressure, enforces storage limits, and garbage collects
//! unused images.
//!
//! The tasks in `eviction_monitor` measure, and the pure functions in
//! [`quorate_resources::eviction`] decide. The decisions are published in [`Evictions`], and pod
//! workers carry them out.

pub mod images;

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use parking_lot::Mutex;
use quorate_resources::eviction::pressure::{Pressure, UnderPressure};
use quorate_resources::eviction::thresholds::{Signal, ThresholdError, Thresholds};
use quorate_resources::reservation::Reservations;
use quorate_resources::storage::{PodStorage, filesystem};
use quorate_runtime::HostInfo;
use quorate_runtime::footprint::Footprint;
use tokio::sync::Notify;

pub use self::images::PulledImages;

/// Thresholds for pod eviction and image garbage collection.
#[derive(Debug, Clone)]
pub struct EvictionOptions {
    /// Hard eviction thresholds: pods are evicted while less than this is available.
    pub hard: Thresholds,
    /// Image garbage collection starts above this usage of the engine's disk; 100 disables it.
    pub image_gc_high_percent: u8,
    /// Image garbage collection stops once disk usage is at or below this.
    pub image_gc_low_percent: u8,
}

impl Default for EvictionOptions {
    fn default() -> Self {
        Self { hard: Thresholds::default(), image_gc_high_percent: 85, image_gc_low_percent: 80 }
    }
}

impl EvictionOptions {
    /// Reservations that keep the node's disks above these thresholds.
    pub(crate) fn reservations(&self, data_dir: Option<&Path>, host: &HostInfo) -> Reservations {
        let own = data_dir.map(|dir| (dir, Signal::NodeBytes, Signal::NodeInodes));
        let engine = host.root_dir.iter().chain(&host.log_dir).filter(|_| host.local);
        let engine = engine.map(|dir| (dir.as_path(), Signal::ImageBytes, Signal::ImageInodes));
        let disks = engine.chain(own).filter_map(|(dir, bytes, inodes)| {
            let disk = filesystem(dir).ok()?;
            let (bytes, inodes) =
                (self.hard.of(bytes, disk.capacity), self.hard.of(inodes, disk.inodes));
            Some((dir.to_owned(), Footprint { bytes, inodes }))
        });
        Reservations::new(disks.collect())
    }

    /// Validates the options.
    ///
    /// # Errors
    /// If the percentages are out of range or in the wrong order.
    pub fn check(&self) -> Result<(), ThresholdError> {
        let (high, low) = (self.image_gc_high_percent, self.image_gc_low_percent);
        if high > 100 {
            return Err(ThresholdError::ImageGcHigh { high });
        }
        if low >= high {
            return Err(ThresholdError::ImageGcLow { low, high });
        }
        Ok(())
    }
}

/// The decision to evict a pod.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Eviction {
    /// The message for the pod's status.
    pub message: String,
    /// Overrides the pod's termination grace period.
    pub grace: Option<Duration>,
    /// Whether the cause is node pressure rather than one of the pod's limits. If so, the pod gets
    /// the `DisruptionTarget` condition.
    pub node_pressure: bool,
}

#[derive(Default)]
struct State {
    /// Keyed by pod uid.
    verdicts: BTreeMap<String, Eviction>,
    /// Keyed by pod uid.
    storage: BTreeMap<String, PodStorage>,
    pressure: Pressure,
    reclaims_containers: bool,
}

/// The monitor's decisions and measurements, for pod workers and metrics.
#[derive(Default)]
pub struct Evictions {
    state: Mutex<State>,
    evicted: Notify,
}

impl Evictions {
    /// The decision to evict the pod, if there is one. The pod's worker is woken when this changes.
    #[must_use]
    pub fn verdict(&self, uid: &str) -> Option<Eviction> {
        self.state.lock().verdicts.get(uid).cloned()
    }

    /// Completes once the pod is marked for eviction.
    pub async fn until_evicted(&self, uid: &str) {
        loop {
            // Created before the check, so that a notification sent in between is not lost.
            let notified = self.evicted.notified();
            if self.verdict(uid).is_some() {
                return;
            }
            notified.await;
        }
    }

    /// Admission check for a pod that has never started.
    ///
    /// # Errors
    /// If node pressure rules the pod out. The error is the message for its `Evicted` status.
    pub fn admit(&self, pod: &Pod) -> Result<(), UnderPressure> {
        self.state.lock().pressure.admit(pod)
    }

    /// Whether the engine's disk is low on space or inodes, in which case workers must remove their
    /// exited containers.
    #[must_use]
    pub fn reclaims_containers(&self) -> bool {
        self.state.lock().reclaims_containers
    }

    /// Drops all state for a removed pod.
    pub fn forget(&self, uid: &str) {
        let mut state = self.state.lock();
        state.verdicts.remove(uid);
        state.storage.remove(uid);
    }

    /// The last measurement of the pod's ephemeral storage.
    #[must_use]
    pub fn storage(&self, uid: &str) -> Option<PodStorage> {
        self.state.lock().storage.get(uid).cloned()
    }

    pub fn set_storage(&self, uid: &str, storage: PodStorage) {
        self.state.lock().storage.insert(uid.to_owned(), storage);
    }

    /// Drops the measurements of the pods whose uid `keep` rejects.
    pub fn retain_storage(&self, keep: impl Fn(&String) -> bool) {
        self.state.lock().storage.retain(|uid, _| keep(uid));
    }

    /// Returns whether containers were already being reclaimed.
    pub fn set_pressure(&self, pressure: Pressure, reclaims_containers: bool) -> bool {
        let mut state = self.state.lock();
        state.pressure = pressure;
        std::mem::replace(&mut state.reclaims_containers, reclaims_containers)
    }

    /// Marks the pod for eviction. The caller must wake the pod's worker.
    pub fn evict(&self, uid: &str, eviction: Eviction) {
        self.state.lock().verdicts.insert(uid.to_owned(), eviction);
        self.evicted.notify_waiters();
    }
}

#[cfg(test)]
#[path = "eviction_test.rs"]
mod tests;
