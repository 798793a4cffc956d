// Included for rustdoc only, so that editing it triggers no rebuild.
#![cfg_attr(doc, doc = include_str!("../OVERVIEW.md"))]
#![cfg_attr(not(doc), doc = "See OVERVIEW.md.")]

mod certificates;
pub mod cluster;
pub mod docker;
pub mod etcd;
pub mod host;
pub mod image;
pub mod load;
pub mod machines;
pub mod net;
pub mod process;
pub mod wait;

pub use certificates::Certificates;
pub use cluster::{Options, TestCluster, installed, membership};
pub use net::{http, links, ports};
pub use wait::wait_for;
