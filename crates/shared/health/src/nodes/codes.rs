//! The codes of findings about nodes and drills.

use crate::model::{Code, Section, Severity};

pub static NODE_NOT_READY: Code = Code {
    name: "NodeNotReady",
    section: Section::Cluster,
    severity: Severity::Critical,
    meaning: "A node sends no heartbeats, is shutting down, has no container runtime, or runs an \
              agent that is too old.",
    remedy: "check its agent and Docker; if the machine is gone, run `quorate delete node NAME`",
};

pub static NODE_PRESSURE: Code = Code {
    name: "NodePressure",
    section: Section::Cluster,
    severity: Severity::Critical,
    meaning: "A node is short of disk space, memory or process IDs, and evicts pods.",
    remedy: "free some on that machine, or move pods to other nodes",
};

pub static NODE_NETWORK_FAILING: Code = Code {
    name: "NodeNetworkFailing",
    section: Section::Cluster,
    severity: Severity::Critical,
    meaning: "A node's network check, pod network, WireGuard device or Service rules have failed.",
    remedy: "see `quorate network status`, and run `quorate doctor` on that machine",
};

pub static NODE_SERVICES_INCOMPLETE: Code = Code {
    name: "NodeServicesIncomplete",
    section: Section::Cluster,
    severity: Severity::Warning,
    meaning: "A node cannot serve some Services, for example because a port is taken.",
    remedy: "see `quorate describe node`, and change the Service or free its port",
};

pub static NODE_LIMITED: Code = Code {
    name: "NodeLimited",
    section: Section::Cluster,
    severity: Severity::Info,
    meaning: "A node cannot check its network, enforce resource limits or program Service rules, \
              usually because its agent is not root.",
    remedy: "run `quorate doctor` on that machine",
};

pub static NETWORK_ENCRYPTION_UNFINISHED: Code = Code {
    name: "NetworkEncryptionUnfinished",
    section: Section::Cluster,
    severity: Severity::Warning,
    meaning: "Traffic encryption is prepared on a node, but not in effect.",
    remedy: "run `quorate network encrypt` or `quorate network decrypt`",
};

pub static DRILL_RUNNING: Code = Code {
    name: "DrillRunning",
    section: Section::Cluster,
    severity: Severity::Info,
    meaning: "A drill has an active fault, which may explain other findings.",
    remedy: "`quorate chaos list` shows all faults, and `quorate chaos stop` heals them",
};

pub static ALL: &[&Code] = &[
    &NODE_NOT_READY,
    &NODE_PRESSURE,
    &NODE_NETWORK_FAILING,
    &NODE_SERVICES_INCOMPLETE,
    &NODE_LIMITED,
    &NETWORK_ENCRYPTION_UNFINISHED,
    &DRILL_RUNNING,
];
