//! Pod networking: the node's bridge, pod IP allocation, the VXLAN overlay between machines,
//! cluster DNS and Services.

pub mod bridge;
mod command;
pub mod dns;
pub mod ipam;
pub mod iptables;
pub mod manager;
pub mod netns;
pub mod overlay;
pub mod policy;
mod proxy;
pub mod services;
