//! The node's resources: QoS settings, pod cgroups, disk usage, reservations and eviction rules.

pub mod ballast;
mod budget;
mod cgroups;
pub mod eviction;
pub mod freezer;
pub mod qos;
pub mod reservation;
pub mod storage;

pub use budget::{Amounts, Budget, NodeResources};
pub use cgroups::{
    Cgroup, CgroupError, CgroupUsage, Cgroups, MachineUsage, PodCgroups, TreeSettings,
    remove_unused_cgroups,
};
