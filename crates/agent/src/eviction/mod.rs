//! Protects the node from its pods: detects memory, disk and pid pressure, enforces storage limits,
//! and removes unused images.
//!
//! The tasks in `monitor` measure, and the pure functions in `pressure`, `ranking` and `limits`
//! decide. The decisions are published in [`Evictions`], and pod workers carry them out.

mod images;
mod limits;
pub mod monitor;
mod pressure;
mod ranking;
mod thresholds;

use std::collections::BTreeMap;
use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use parking_lot::Mutex;
use tokio::sync::Notify;

pub use self::images::PulledImages;
pub use self::pressure::Pressure;
pub use self::thresholds::Thresholds;
use crate::resources::storage::PodStorage;

/// When the agent evicts pods and removes images.
#[derive(Debug, Clone)]
pub struct EvictionOptions {
    /// Pods are evicted while less than this is available.
    pub hard: Thresholds,
    /// Unused images are removed when the engine's disk is fuller than this; 100 turns that off.
    pub image_gc_high_percent: u8,
    /// Their removal stops when the disk is no fuller than this.
    pub image_gc_low_percent: u8,
}

impl Default for EvictionOptions {
    fn default() -> Self {
        Self { hard: Thresholds::default(), image_gc_high_percent: 85, image_gc_low_percent: 80 }
    }
}

impl EvictionOptions {
    /// Validates the options.
    ///
    /// # Errors
    /// When the percentages are out of range or in the wrong order.
    pub fn check(&self) -> Result<(), String> {
        let (high, low) = (self.image_gc_high_percent, self.image_gc_low_percent);
        if high > 100 {
            return Err(format!("--image-gc-high-threshold is {high}; use 100 or less"));
        }
        if low >= high {
            return Err(format!(
                "--image-gc-low-threshold ({low}) must be less than --image-gc-high-threshold \
                 ({high})"
            ));
        }
        Ok(())
    }
}

/// The decision to evict a pod.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Eviction {
    /// For the pod's status.
    pub message: String,
    /// Time for its containers to stop; `None`: the pod's own grace period.
    pub grace: Option<Duration>,
    /// The cause is node pressure, not a limit of the pod, so it becomes a `DisruptionTarget`.
    pub node_pressure: bool,
}

#[derive(Default)]
struct State {
    /// By pod uid.
    verdicts: BTreeMap<String, Eviction>,
    /// By pod uid.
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
    /// Why the pod must be evicted, if it must. Its worker is woken when this changes.
    #[must_use]
    pub fn verdict(&self, uid: &str) -> Option<Eviction> {
        self.state.lock().verdicts.get(uid).cloned()
    }

    /// Completes once the pod has a verdict.
    pub async fn until_evicted(&self, uid: &str) {
        loop {
            // Created before the check, so that it receives a notification sent in between.
            let notified = self.evicted.notified();
            if self.verdict(uid).is_some() {
                return;
            }
            notified.await;
        }
    }

    /// Decides whether a pod that has never started may start.
    ///
    /// # Errors
    /// The message with which it fails as `Evicted`.
    pub fn admit(&self, pod: &Pod) -> Result<(), String> {
        self.state.lock().pressure.admit(pod)
    }

    /// Whether the engine's disk is short, so that workers must remove their ended containers.
    #[must_use]
    pub fn reclaims_containers(&self) -> bool {
        self.state.lock().reclaims_containers
    }

    /// Drops everything about a removed pod.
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

    /// Publishes a verdict. The caller wakes the pod's worker.
    fn evict(&self, uid: &str, eviction: Eviction) {
        self.state.lock().verdicts.insert(uid.to_owned(), eviction);
        self.evicted.notify_waiters();
    }
}

#[cfg(test)]
#[path = "eviction_test.rs"]
mod tests;
