//! The node's cgroup tree, on cgroup v1 and v2, for Docker's cgroupfs and systemd drivers.
//!
//! The tree has the kubelet's shape. Guaranteed pods are children of its top; the others are in a
//! cgroup per QoS class. The engine creates each container's cgroup below that of its pod.

mod cgroup;
mod driver;
mod machine;
mod pods;
mod sandboxes;
mod systemd;
mod tree;

pub use cgroup::{Cgroup, CgroupUsage};
pub use machine::{Cgroups, MachineUsage};
pub use pods::PodCgroups;
pub use tree::{TreeSettings, remove_unused_cgroups};
