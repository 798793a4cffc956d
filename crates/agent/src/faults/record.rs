//! The file in which the agent describes a fault to its process. It is in memory, so it ends with a
//! reboot, like the fault. An upgraded agent may have to heal from it, so fields may only be added.

use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::actions::Action;

pub const FILE: &str = "fault.json";
/// The [`Process`](super::process::Process) that injected the fault.
pub const PROCESS: &str = "process.json";

#[derive(Debug, Serialize, Deserialize)]
pub struct Record {
    pub title: String,
    /// The node takes no new pods meanwhile.
    pub drains: bool,
    /// The fault may cut off the response to its request, so it starts a moment after that.
    pub delayed: bool,
    /// Since the machine booted, so no change of the wall clock extends it.
    pub deadline: Duration,
    pub actions: Vec<Action>,
    pub contact: Contact,
}

/// How to ask the masters whether the fault is still wanted.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Contact {
    pub node: String,
    pub token: String,
    pub masters: Vec<String>,
    /// The directory and the name of the node's certificate; `None` without TLS.
    pub certificate: Option<(PathBuf, String)>,
    /// Connect from a port that the fault's firewall rules let through.
    pub exempt: bool,
}
