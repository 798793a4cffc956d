// Included for rustdoc only, so that editing it triggers no rebuild.
#![cfg_attr(doc, doc = include_str!("../OVERVIEW.md"))]
#![cfg_attr(not(doc), doc = "See OVERVIEW.md.")]

mod cluster;
mod diff;
mod engine;
mod explain;
pub mod health;
mod migration;
pub mod object;
mod plan;
mod progress;
mod sharing;
mod specs;
mod startup;
pub mod stopped;
mod undo;
mod writes;

pub use cluster::{Cluster, Error, read};
pub use diff::{Change, Difference, diff};
pub use engine::{Engine, Next, POLL_INTERVAL};
pub use plan::{contents, kept_orphans};
pub use progress::{Line, LineKind, Outcome, Progress};
pub use sharing::{claims, common_port, switched_directory, written_directories};
pub use specs::{capture, expect_claims, rollback_spec};
pub use startup::STUCK_TIMEOUT;

#[cfg(test)]
mod testing;
