// Included for rustdoc only, so that editing it triggers no rebuild.
#![cfg_attr(doc, doc = include_str!("../OVERVIEW.md"))]
#![cfg_attr(not(doc), doc = "See OVERVIEW.md.")]

#[cfg(test)]
mod accidents_test;
mod admission;
mod ask;
#[cfg(test)]
mod ask_test;
mod cluster;
#[cfg(test)]
mod cluster_test;
mod codec;
mod corrupt;
#[cfg(test)]
mod crash_test;
mod duties;
mod epoch;
mod error;
mod failpoint;
mod fatal;
#[cfg(test)]
mod faults_test;
mod forward;
mod groups;
mod identity;
mod leadership;
mod leases;
mod log;
mod members;
#[cfg(test)]
mod members_test;
mod metrics;
mod options;
mod peer;
mod reads;
mod rebuild;
mod recover;
mod restore;
mod rocks;
#[cfg(test)]
mod simulation;
mod space;
mod start;
mod state;
mod storage;
mod store;
mod sweep;
mod timers;
mod torn;
mod trim;
mod types;
mod waiters;
#[cfg(test)]
mod writes_test;

pub use error::RaftStoreError;
pub use failpoint::Defect;
pub use options::{AutoCompaction, InitialMember, Options, PeerListen};
pub use rebuild::rebuild;
pub use recover::{Survivor, recover};
pub use restore::{SnapshotInfo, restore, verify};
pub use space::wait_for_disk_space;
pub use store::RaftStore;
