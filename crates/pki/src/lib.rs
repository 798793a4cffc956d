//! Certificates: who signs them ([`Authority`]), what they say ([`Profile`], [`Subject`]), and how both
//! sides of a connection use them ([`Tls`]).
//!
//! A certificate's common name is the user, its organisations are the groups. ARCHITECTURE.md has the
//! table of who is called how.

mod authority;
mod tls;

pub use authority::{Authority, CertificateError, NODE_PREFIX, NODES, Profile, request};
pub use tls::{MASTERS, Subject, Tls};
