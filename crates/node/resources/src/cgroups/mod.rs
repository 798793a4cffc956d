//! The node's cgroup tree, on cgroup v1 and v2, for Docker's cgroupfs and systemd drivers.
//!
//! The layout matches the kubelet's. Guaranteed pods are direct children of the top-level cgroup;
//! other pods are in one cgroup per QoS class. The engine creates each container's cgroup below its
//! pod's.

mod cgroup;
mod driver;
mod error;
mod machine;
mod pods;
mod sandboxes;
mod systemd;
mod tree;

pub use cgroup::{Cgroup, CgroupUsage};
pub use error::CgroupError;
pub use machine::{Cgroups, MachineUsage};
pub use pods::PodCgroups;
pub use tree::{TreeSettings, remove_unused_cgroups};
