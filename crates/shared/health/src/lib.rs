// Included for rustdoc only, so that editing it triggers no rebuild.
#![cfg_attr(doc, doc = include_str!("../OVERVIEW.md"))]
#![cfg_attr(not(doc), doc = "See OVERVIEW.md.")]

pub mod applications;
pub mod control_plane;
pub mod model;
pub mod nodes;
pub mod receivers;
mod verdict;

pub use model::{
    Code, Finding, Listed, MasterObservation, Observations, Section, Seen, Severity, Subject,
    TlsSecret,
};
pub use verdict::{Health, Verdict, codes, evaluate};
