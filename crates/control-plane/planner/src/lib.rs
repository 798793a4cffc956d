// Included for rustdoc only, so that editing it triggers no rebuild.
#![cfg_attr(doc, doc = include_str!("../OVERVIEW.md"))]
#![cfg_attr(not(doc), doc = "See OVERVIEW.md.")]

mod autopilot;
mod history;
mod leader;
mod model;
mod voters;
mod votes;

pub use history::History;
pub use model::{Cluster, Id, Master, Past, Plan, Presence, Role, Settings, Step};
pub use votes::successor;

/// The first step that is due, or else the most urgent reason to wait.
#[must_use]
pub fn plan(cluster: &Cluster) -> Plan {
    let rules = [
        votes::borrow,
        votes::admit,
        votes::fill,
        votes::demote,
        autopilot::remove,
        votes::improve,
        leader::follow_priority,
        votes::explain_seat,
    ];
    Plan::first(rules.into_iter().map(|rule| rule(cluster)))
}

#[cfg(test)]
mod planner_test;
