//! Pod networking: the node's bridge, pod IP allocation, the VXLAN overlay between machines,
//! cluster DNS, Services, floating addresses and NetworkPolicy.

pub mod bridge;
mod command;
pub mod dns;
pub mod floating;
mod health_check;
pub mod ipam;
pub mod iptables;
pub mod manager;
mod netlink;
pub mod netns;
pub mod overlay;
pub mod policy;
pub mod proxy;
mod quarantine;
pub mod services;
