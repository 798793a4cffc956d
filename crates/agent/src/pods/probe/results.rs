//! Probe results of a pod's containers: written by the probe tasks, and read by the planner and the
//! status computation.

use std::collections::HashMap;

/// Probe results of one container.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ProbeState {
    /// Its startup probe has succeeded.
    pub started: bool,
    /// Its readiness probe succeeds.
    pub ready: bool,
    /// Its startup or liveness probe has failed for good: it has to end.
    pub failed: Option<String>,
}

/// Results by container id.
pub type ProbeResults = HashMap<String, ProbeState>;
