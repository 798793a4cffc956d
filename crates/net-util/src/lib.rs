//! Network helpers shared by clients and servers: whether a failed call is safe to retry and when, whether
//! an unresponsive server's host is up, whether an HTTP request is cross-origin, and how a server
//! severs a connection.

mod backoff;
mod origin;
mod probe;
mod retry;
mod severable;

pub use backoff::Backoff;
pub use origin::{CrossOrigin, check_origin};
pub use probe::ProbeResult;
pub use retry::never_sent;
pub use severable::Severable;
