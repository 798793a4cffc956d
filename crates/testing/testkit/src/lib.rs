// Included for rustdoc only, so that editing it triggers no rebuild.
#![cfg_attr(doc, doc = include_str!("../OVERVIEW.md"))]
#![cfg_attr(not(doc), doc = "See OVERVIEW.md.")]

pub mod cluster;
pub mod docker;
mod external;
pub mod host;
pub mod image;
pub mod load;
pub mod machines;
pub mod net;
pub mod process;
pub mod wait;
pub mod writer;

pub use cluster::{Options, TestCluster, installed, membership};
pub use external::certificates::Certificates;
pub use external::daemon::Daemon;
pub use external::helm::Helm;
pub use external::kube_apiserver::KubeApiserver;
pub use external::kubectl::Kubectl;
pub use external::pebble::Pebble;
pub use external::{etcd, etcdctl, helm, kube_apiserver, kubectl, pinned, traefik};
pub use net::{http, links, ports};
pub use wait::wait_for;
