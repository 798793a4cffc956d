//! Graceful node shutdown: takes the pods out of service and stops them in order, before the machine
//! or its container runtime goes down.
//!
//! `control.rs` receives the request, `sequence.rs` advances the `Phase`, and each pod's worker
//! stops its own containers. The state is in memory only, so a new agent always runs its pods.

mod control;
mod sequence;

use std::time::Duration;

pub(crate) use self::control::serve;
pub use self::control::{ShutdownRequest, request_shutdown};

/// The default time limit for a node shutdown.
pub const DEFAULT_SHUTDOWN_GRACE_PERIOD: Duration = Duration::from_secs(300);

/// Why a shutdown request failed.
#[derive(Debug, thiserror::Error)]
enum ShutdownError {
    #[error("unknown request; restart the agent to upgrade it")]
    UnknownRequest,
    #[error("some containers did not stop in time; see the agent's log")]
    Timeout,
}
