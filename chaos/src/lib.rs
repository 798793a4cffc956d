// Included for rustdoc only, so that editing it triggers no rebuild.
#![cfg_attr(doc, doc = include_str!("../OVERVIEW.md"))]
#![cfg_attr(not(doc), doc = "See OVERVIEW.md.")]

pub mod cli;
pub mod damage;
pub mod disk;
mod drill;
pub mod etcd;
pub mod evidence;
pub mod failover;
pub mod faults;
pub mod health;
pub mod history;
mod interrupt;
pub mod invariants;
pub mod linearizability;
pub mod meter;
pub mod objects;
pub mod plan;
pub mod report;
pub mod run;
mod soak;
pub mod target;
pub mod workload;
mod yaml;
