// Included for rustdoc only, so that editing it triggers no rebuild.
#![cfg_attr(doc, doc = include_str!("../OVERVIEW.md"))]
#![cfg_attr(not(doc), doc = "See OVERVIEW.md.")]

mod breaking;
#[cfg(test)]
mod closed;
pub mod cluster;
pub mod docker;
pub mod etcd;
pub mod etcdctl;
pub mod helm;
pub mod host;
pub mod http;
pub mod image;
pub mod installed;
pub mod kube_apiserver;
pub mod kubectl;
pub mod links;
pub mod load;
pub mod membership;
mod nodes;
pub mod ports;
pub mod process;
mod sockets;
mod state;
pub mod wait;
pub mod writer;

pub use cluster::{Options, TestCluster};
pub use helm::Helm;
pub use kube_apiserver::KubeApiserver;
pub use kubectl::Kubectl;
pub use wait::wait_for;
