//! What the leader asks of masters and agents during `quorate upgrade apply` and `quorate reboot`. The
//! answers cross releases, so their fields must never change.

use std::fmt;
use std::pin::Pin;

use serde::{Deserialize, Serialize};

pub const MASTER_UNIT: &str = "quorate-master.service";
pub const AGENT_UNIT: &str = "quorate-agent.service";

/// A process that an upgrade restarts, by the name of its master or node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Target {
    Master(String),
    Agent(String),
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Master(name) => write!(f, "master {name}"),
            Self::Agent(name) => write!(f, "agent {name}"),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    Inspect,
    /// Has no effect on a process that runs the installed binary, so it can be repeated.
    Restart,
    /// Only for agents. Has no effect unless this is the machine's boot ID, so it can be repeated.
    Reboot {
        boot_id: String,
    },
}

/// What a process says about itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Process {
    pub pid: u32,
    /// What the installed binary prints for `--version`.
    pub installed: String,
    /// The installed binary is another file than the one that runs.
    pub is_replaced: bool,
    pub is_stopping: bool,
    /// Empty before 0.5.
    pub boot_id: String,
    /// The machine's system asks for a reboot.
    pub needs_reboot: bool,
}

/// The error says why the process cannot be restarted.
pub type Answer = Result<Process, String>;
pub type PendingAnswer = Pin<Box<dyn Future<Output = Answer> + Send>>;
/// Answers for this process. The binary supplies it, because it knows its supervisor.
pub type Handler = fn(Request) -> PendingAnswer;

/// The [`Handler`] of a master or agent that has no process of its own.
pub fn unsupported(_: Request) -> PendingAnswer {
    Box::pin(std::future::ready(Err("it has no process of its own".to_owned())))
}
