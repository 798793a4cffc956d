// Included for rustdoc only, so that editing it triggers no rebuild.
#![cfg_attr(doc, doc = include_str!("../OVERVIEW.md"))]
#![cfg_attr(not(doc), doc = "See OVERVIEW.md.")]

mod daemon;
pub mod etcdctl;
mod helm;
pub mod kube_apiserver;
pub mod kubectl;
mod pebble;
pub mod pinned;
pub mod prometheus;
pub mod traefik;
pub mod writer;

pub use daemon::Daemon;
pub use helm::Helm;
pub use kube_apiserver::KubeApiserver;
pub use kubectl::Kubectl;
pub use pebble::Pebble;
