//! The files through which this machine finds a cluster: `cluster.json` and the kubeconfig beside it.

pub mod file;
pub mod kubeconfig;
mod sec1;
