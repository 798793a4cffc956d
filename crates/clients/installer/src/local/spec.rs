//! Cluster file (`cluster.json`) of a local cluster, with all the fields that `quorate up` writes.
//! Clients read only the subset in [`quorate_client::ClusterFile`].

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use quorate_cli::error::{CliError, Result};
use quorate_cli::local::file::{FILE, write_atomically};
use serde::{Deserialize, Serialize};

use crate::files::cannot;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterSpec {
    /// Identity of the cluster; data of another one is refused by the daemons.
    #[serde(default)]
    pub cluster_id: String,
    /// Masters listen on this port + 1, 2, …; their peers on + 101, 102, …
    #[serde(default)]
    pub port_base: u16,
    /// Plain HTTP?
    #[serde(default)]
    pub insecure: bool,
    /// Address of the Docker daemon; empty: the default.
    #[serde(default)]
    pub docker: String,
    #[serde(default)]
    pub pod_cidr: String,
    #[serde(default)]
    pub service_cidr: String,
    /// Pods that may be moving at the same time to even out nodes; 0: none is ever moved.
    #[serde(default)]
    pub rebalance_max_moves: u16,
    pub masters: Vec<MasterSpec>,
    /// Masters that the cluster has removed: nobody starts them again, but `down` removes what they
    /// have left.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub removed: Vec<MasterSpec>,
    pub nodes: Vec<NodeSpec>,
    /// For clients that know one server only; clusters of older versions have none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub endpoint: Option<EndpointSpec>,
}

/// The process that passes connections to a master that lives.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndpointSpec {
    /// Process id; 0 before the first start.
    pub pid: u32,
    /// For clients.
    pub url: String,
    /// Only its name counts: it tells the process from others.
    pub data_dir: PathBuf,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MasterSpec {
    /// `m1`, …
    pub name: String,
    /// Process id; 0 before the first start.
    #[serde(default)]
    pub pid: u32,
    /// For clients.
    pub url: String,
    /// For the other masters.
    pub peer_url: String,
    /// Where it listens for clients, when others reach it by way of a proxy at `url`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub listen: Option<SocketAddr>,
    /// The same for `peer_url`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub peer_listen: Option<SocketAddr>,
    /// Its log and state; empty for one that somebody has started himself, after `members add`.
    #[serde(default)]
    pub data_dir: PathBuf,
}

impl MasterSpec {
    /// Is it for `up` and `down` to start and stop it?
    #[must_use]
    pub fn is_ours(&self) -> bool {
        !self.data_dir.as_os_str().is_empty()
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeSpec {
    /// `n1`, …
    pub name: String,
    /// Process id; 0 before the first start.
    pub pid: u32,
    /// Its assignments and volumes.
    pub data_dir: PathBuf,
    /// Where node ports listen.
    #[serde(default)]
    pub address: String,
    /// 0: one node, with Docker. Else a process of so many hollow nodes, `NAME-0`, `NAME-1`, …
    #[serde(default, skip_serializing_if = "is_zero")]
    pub hollow: u32,
}

fn is_zero(number: &u32) -> bool {
    *number == 0
}

impl ClusterSpec {
    pub fn load(dir: &Path) -> Result<Self> {
        let path = dir.join(FILE);
        let text = fs::read_to_string(&path).map_err(cannot("read", &path))?;
        serde_json::from_str(&text).map_err(|e| {
            let path = path.display();
            CliError::local(format!("{path} is not a cluster file written by `quorate up`: {e}"))
        })
    }

    /// Replaces the file atomically: readers see the old or the new one.
    pub fn save(&self, dir: &Path) -> Result<()> {
        let text = serde_json::to_string_pretty(self)? + "\n";
        write_atomically(&dir.join(FILE), text.as_bytes(), 0o644)
    }
}
