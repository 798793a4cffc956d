//! Network helpers shared by clients and servers: whether a failed call is safe to retry, whether a
//! silent server's machine is up, and whether a request comes from another site's web page.

mod origin;
mod probe;
mod retry;

pub use origin::{CrossOrigin, check_origin};
pub use probe::ProbeResult;
pub use retry::never_sent;
