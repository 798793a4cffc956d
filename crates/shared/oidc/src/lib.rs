//! OpenID Connect issuers: their settings in the ClusterConfig, their keys, and the verification of
//! their ID tokens. It does no I/O and reads no clock.

mod crypto;
mod discovery;
mod keys;
mod settings;
mod token;

pub use crypto::install_crypto;
pub use discovery::{Discovery, discovery_url, https_url};
pub use keys::{Key, parse_key_set};
pub use settings::{Authentication, ClaimMappings, ClaimRule, Issuer, Jwt, PrefixedClaim, Problem};
pub use token::{Identity, Refusal, unverified_claims, verify};

#[cfg(test)]
#[path = "lib_test.rs"]
mod tests;
