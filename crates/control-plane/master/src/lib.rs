// Included for rustdoc only, so that editing it triggers no rebuild.
#![cfg_attr(doc, doc = include_str!("../OVERVIEW.md"))]
#![cfg_attr(not(doc), doc = "See OVERVIEW.md.")]

mod admin;
mod args;
mod audit;
mod backup;
mod credentials;
mod encryption;
mod error;
mod explain;
#[cfg(feature = "fault-injection")]
mod fault_injection;
mod founding;
mod lifecycle;
mod members;
mod membership;
mod options;
mod raft_thread;
mod rotation;
mod upgrade;
mod whatif;

use std::time::Duration;

pub use args::MasterArgs;
pub use error::MasterError;
#[cfg(feature = "fault-injection")]
pub use fault_injection::{UnknownDefect, inject_defect};
pub use founding::Installation;
pub use lifecycle::{End, Listeners, run};
pub use members::{InitialMaster, check_initial_masters};
pub use options::MasterOptions;
pub use raft_thread::RaftThread;

/// How long a task may take to stop.
pub const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);
