//! Wire protocols of pod streams: logs, exec, attach and port-forward.
//!
//! Masters and the failover proxy serve a [`PodStream`] to Kubernetes clients over WebSocket or SPDY
//! ([`Upgrade`]). Between the proxy and an agent, [`resumable`] carries it across failures of masters.

mod error;
mod forward;
mod remote;
pub mod resumable;
mod session;
mod spdy;
mod stream;
mod upgrade;

use std::time::Duration;

pub use error::UpgradeError;
pub use forward::{PortDialer, parse_ports};
pub use remote::StdioOptions;
pub use stream::{Output, PodStream, failure_code};
pub use upgrade::{TOKEN_PROTOCOL_PREFIX, Upgrade, switch_protocols};

/// A client that was sent nothing for this long is pinged. Reading from it may be blocked by a
/// process that ignores its input, so only a write can detect a disconnect.
const PING_INTERVAL: Duration = Duration::from_secs(2);
