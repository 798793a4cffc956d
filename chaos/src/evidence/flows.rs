//! Recorded history of the Service flows: TCP, UDP and DNS traffic from a pod during faults.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::history::Nanos;

/// What the Service flows of one window recorded.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FlowHistory {
    /// The steps that injected a fault, in order.
    pub steps: Vec<FlowStep>,
    /// At most one per flow, because a flow ends at its first failure.
    pub failures: Vec<FlowFailure>,
}

/// The traffic between the injection of a step's faults and the start of their healing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FlowStep {
    pub faults: String,
    /// When the step began.
    pub from: Nanos,
    /// How long all its faults were active, in milliseconds.
    pub active_ms: u64,
    /// The number of correct responses in that time, for every flow by name.
    pub responses: BTreeMap<String, u64>,
    /// The longest stall of the test machine in this step or the one before, in milliseconds.
    pub late_ms: u64,
}

/// A request that failed, timed out or got a wrong response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FlowFailure {
    pub flow: String,
    pub sent: Nanos,
    pub error: String,
}
