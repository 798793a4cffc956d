//! Network helpers shared by clients and servers: whether a failed call is safe to retry, whether
//! an unresponsive server's host is up, and whether an HTTP request is cross-origin.

mod origin;
mod probe;
mod retry;

pub use origin::{CrossOrigin, check_origin};
pub use probe::ProbeResult;
pub use retry::never_sent;
