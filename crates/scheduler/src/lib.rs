// Included for rustdoc only, so that editing it triggers no rebuild.
#![cfg_attr(doc, doc = include_str!("../OVERVIEW.md"))]
#![cfg_attr(not(doc), doc = "See OVERVIEW.md.")]

mod bind;
pub mod decide;
pub mod filter;
mod metrics;
pub mod preempt;
pub mod queue;
pub mod reason;
pub mod requirements;
mod run;
pub mod score;
pub mod snapshot;
pub mod trace;
mod volume_binding;

pub use decide::{Decision, Outcome, Policy, Unschedulable, decide};
pub use metrics::SchedulerMetrics;
pub use run::{SchedulerOptions, Standby, load_snapshot, run};
pub use snapshot::ClusterSnapshot;
pub use trace::Explainer;

#[cfg(test)]
mod fixtures;
