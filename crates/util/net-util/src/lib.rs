//! Network helpers shared by clients and servers: retry classification, backoff, host reachability
//! probes, cross-origin checks, HTTP/1.1 client connections, connections that can be severed, and
//! the repair of invalid HTTP/2 authorities.

mod backoff;
mod crypto;
mod h2_authority;
pub mod http1;
mod origin;
mod probe;
mod retry;
mod retry_after;
mod severable;

pub use backoff::Backoff;
pub use crypto::{crypto_provider, install_crypto_provider};
pub use h2_authority::AuthorityRewrite;
pub use origin::{CrossOrigin, check_origin};
pub use probe::ProbeResult;
pub use retry::never_sent;
pub use retry_after::retry_after;
pub use severable::Severable;
