//! Wire protocols of pod streams: logs, exec, attach and port-forward.
//!
//! Masters and the failover proxy serve a [`PodStream`] to Kubernetes clients over WebSocket or SPDY
//! ([`Upgrade`]). From the proxy or the Rust client to an agent, [`resumable`] carries it across
//! failures of masters.
//! A log or a watch also goes over a WebSocket that only the server writes to ([`BodySocket`]).

mod body_socket;
mod error;
mod forward;
mod redial;
mod remote;
pub mod resumable;
mod session;
mod spdy;
mod stream;
mod upgrade;
mod websocket;

use std::time::Duration;

pub use body_socket::BodySocket;
pub use error::UpgradeError;
pub use forward::{PortDialer, parse_ports};
pub use redial::{DialError, LinkDialer};
pub use remote::StdioOptions;
pub use stream::{Output, PodStream, failure_code};
pub use upgrade::{Upgrade, switch_protocols};
pub use websocket::{is_websocket, protocol_token};

/// A client that was sent nothing for this long is pinged. Reading from it may be blocked by a
/// process that ignores its input, so only a write can detect a disconnect.
const PING_INTERVAL: Duration = Duration::from_secs(2);
