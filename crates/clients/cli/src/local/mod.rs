//! The files through which this machine finds a cluster: `cluster.json` and the kubeconfig beside it.

pub mod file;
pub mod kubeconfig;
pub mod proxy;
mod sec1;
