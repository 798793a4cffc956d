//! The node's resources: QoS settings of containers, pod cgroups and storage measurement.

mod budget;
mod cgroups;
pub mod qos;
pub mod storage;

pub use budget::{Amounts, Budget, NodeResources};
pub use cgroups::{
    Cgroup, CgroupError, CgroupUsage, Cgroups, MachineUsage, PodCgroups, TreeSettings,
    remove_unused_cgroups,
};
