//! Cluster status, as `quorate status -o json` prints it on a master.

use std::time::Duration;

use quorate_cli::error::{CliError, Result};
use serde::Deserialize;
use tokio::time::{Instant, sleep};

use super::ssh::Ssh;

const WAIT_TIMEOUT: Duration = Duration::from_secs(90);
const POLL_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Status {
    pub cluster_id: String,
    pub cluster_version: u32,
    pub quorum: bool,
    pub health: String,
    pub tolerance: usize,
    pub masters: Vec<Master>,
    pub nodes: Vec<Node>,
    pub problems: Vec<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Master {
    pub name: String,
    pub url: String,
    pub learner: bool,
    pub standby: bool,
    pub reachable: bool,
    pub serving: bool,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Node {
    pub name: String,
    pub status: String,
    pub network_check: String,
}

impl Status {
    pub async fn read(master: &Ssh) -> Result<Self> {
        let text = master.query("read the cluster's status", &["status"]).await?;
        serde_json::from_str(&text).map_err(|error| {
            CliError::local(format!("{}: invalid status: {error}", master.destination))
        })
    }

    /// Polls until `holds`. `what` completes "timed out waiting for".
    pub async fn wait(master: &Ssh, what: &str, holds: impl Fn(&Self) -> bool) -> Result<Self> {
        let deadline = Instant::now() + WAIT_TIMEOUT;
        loop {
            let status = Self::read(master).await?;
            if holds(&status) {
                return Ok(status);
            }
            if Instant::now() >= deadline {
                let lines = [vec![format!("timed out waiting for {what}")], status.problems];
                return Err(CliError::local(lines.concat().join("\n  ")));
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    pub fn master(&self, name: &str) -> Option<&Master> {
        self.masters.iter().find(|master| master.name == name)
    }

    pub fn node(&self, name: &str) -> Option<&Node> {
        self.nodes.iter().find(|node| node.name == name)
    }

    /// Whether this master serves, as a voter or a standby.
    pub fn is_serving(&self, name: &str) -> bool {
        self.master(name).is_some_and(|it| it.serving && (!it.learner || it.standby))
    }

    pub fn is_ready(&self, name: &str) -> bool {
        self.node(name).is_some_and(|node| node.status.starts_with("Ready"))
    }
}
