//! Probe results of a pod's containers: written by the probe tasks, and read by the planner and the
//! status computation.

use std::collections::HashMap;

/// What the probes of a container say.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Probed {
    /// Its startup probe has succeeded.
    pub started: bool,
    /// Its readiness probe succeeds.
    pub ready: bool,
    /// Its startup or liveness probe has failed for good: it has to end.
    pub failed: Option<String>,
}

/// Results by container id.
pub type Results = HashMap<String, Probed>;
