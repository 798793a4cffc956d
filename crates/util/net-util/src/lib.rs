//! Network helpers shared by clients and servers: retry classification, backoff, host reachability
//! probes, cross-origin checks, HTTP/1.1 client connections, and connections that can be severed.

mod backoff;
pub mod http1;
mod origin;
mod probe;
mod retry;
mod retry_after;
mod severable;

pub use backoff::Backoff;
pub use origin::{CrossOrigin, check_origin};
pub use probe::ProbeResult;
pub use retry::never_sent;
pub use retry_after::retry_after;
pub use severable::Severable;
