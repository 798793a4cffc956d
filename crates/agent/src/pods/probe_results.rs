//! Probe results of a pod's containers: written by the probe tasks, and read by the planner and the
//! status computation.

use std::collections::HashMap;
use std::time::Duration;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProbeFailure {
    /// The message for the Killing Event.
    pub message: String,
    /// The probe's own grace period, which replaces the pod's.
    pub grace: Option<Duration>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ProbeState {
    pub started: bool,
    pub ready: bool,
    /// Set when the startup or liveness probe reaches its failure threshold; the container must
    /// then be killed.
    pub failed: Option<ProbeFailure>,
}

/// Results by container id.
pub type ProbeResults = HashMap<String, ProbeState>;
