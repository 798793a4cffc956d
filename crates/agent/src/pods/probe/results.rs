//! Probe results of a pod's containers: written by the probe tasks, and read by the planner and the
//! status computation.

use std::collections::HashMap;
use std::time::Duration;

/// A failed startup or liveness probe.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProbeFailure {
    /// For the Killing Event.
    pub message: String,
    /// The probe's own grace period, which replaces the pod's.
    pub grace: Option<Duration>,
}

/// Probe results of one container.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ProbeState {
    /// Its startup probe has succeeded.
    pub started: bool,
    /// Its readiness probe succeeds.
    pub ready: bool,
    /// Its startup or liveness probe has failed for good: it has to end.
    pub failed: Option<ProbeFailure>,
}

/// Results by container id.
pub type ProbeResults = HashMap<String, ProbeState>;
