// Included for rustdoc only, so that editing it triggers no rebuild.
#![cfg_attr(doc, doc = include_str!("../OVERVIEW.md"))]
#![cfg_attr(not(doc), doc = "See OVERVIEW.md.")]

mod disk;
mod error;
mod failpoint;
mod fatal;
mod leases;
mod log;
mod maintenance;
mod membership;
mod metrics;
mod options;
mod peer;
mod raft;
mod reads;
mod recovery;
mod sign;
mod state;
mod store;
#[cfg(test)]
mod tests;
mod waiters;
mod write;

pub use error::RaftStoreError;
pub use failpoint::Defect;
pub use maintenance::quota::wait_for_disk_space;
pub use membership::outdated::check_peers;
pub use membership::voters::{ChooseSuccessor, VoterChange};
pub use options::{AutoCompaction, FindBackup, InitialMember, Options, PeerListen};
pub use peer::presence::Starting;
pub use recovery::quorum_loss::{Survivor, recover};
pub use recovery::repair::refill::rebuild;
pub use recovery::restore::{SnapshotInfo, restore, verify};
pub use recovery::trial::trial_restore;
pub use store::RaftStore;
