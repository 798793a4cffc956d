//! The input and the output of the rules.

pub mod expiry;
mod finding;
mod observations;

pub(crate) use finding::define_codes;
pub use finding::{Code, Finding, Section, Severity, Subject};
pub use observations::{Listed, MasterObservation, Observations, Seen, TlsSecret};
