//! The node's resources: capacity and allocatable, QoS settings of containers, pod cgroups and
//! storage measurement.

mod allocatable;
mod cgroups;
pub mod qos;
pub mod storage;

pub use allocatable::{Amounts, Budget, NodeResources, Reservation};
pub use cgroups::{
    Cgroup, CgroupUsage, Cgroups, MachineUsage, PodCgroups, TreeSettings, remove_unused_cgroups,
};
