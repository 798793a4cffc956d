//! The node's resources: QoS settings of containers, pod cgroups, disk usage and reservations.

pub mod ballast;
mod budget;
mod cgroups;
pub mod freezer;
pub mod qos;
pub mod reservation;
pub mod storage;

pub use budget::{Amounts, Budget, NodeResources};
pub use cgroups::{
    Cgroup, CgroupError, CgroupUsage, Cgroups, MachineUsage, PodCgroups, TreeSettings,
    remove_unused_cgroups,
};
