//! State queries for a [`TestCluster`]: master status, the leader, pods and log tails.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Result, anyhow, bail, ensure};
use k8s_openapi::api::core::v1::Pod;
use quorate_client::v1::StatusResponse;
use quorate_client::{Client, ClientOptions, ListOptions};

use crate::cluster::{TestCluster, WAIT_TIMEOUT};
use crate::wait::wait_paced;

/// Lines of each log in a description of the cluster.
const LOG_TAIL: usize = 25;
/// A wait pauses this many times as long as its last check took.
const PAUSE_FACTOR: u32 = 3;

impl TestCluster {
    /// A client of all masters.
    pub fn client(&self) -> Result<Client> {
        Ok(Client::from_cluster_file(&self.file()?, ClientOptions::default())?)
    }

    /// A client of one master only.
    pub fn client_of(&self, master: &str, timeout: Duration) -> Result<Client> {
        let mut file = self.file()?;
        file.masters.retain(|m| m.name == master);
        let options = ClientOptions { timeout, ..ClientOptions::default() };
        Ok(Client::from_cluster_file(&file, options)?)
    }

    /// What one master says of itself.
    pub async fn status_of(&self, master: &str) -> Result<StatusResponse> {
        Ok(self.client_of(master, Duration::from_secs(2))?.status().await?)
    }

    /// What the first master that answers says.
    pub async fn status(&self) -> Result<StatusResponse> {
        Ok(self.client()?.status().await?)
    }

    /// The name of the leader, from a master that leads itself with its work running. Waits for
    /// one: there may be an election.
    pub async fn leader(&self) -> Result<String> {
        self.wait_leader("").await
    }

    /// The same at this moment.
    async fn leader_now(&self) -> Result<String> {
        for master in self.file()?.masters {
            if let Ok(status) = self.status_of(&master.name).await
                && status.leader == master.name
                && status.leader_work_running
            {
                return Ok(master.name);
            }
        }
        bail!("no master is the leader")
    }

    /// Waits until a master other than `not` leads.
    pub async fn wait_leader(&self, not: &str) -> Result<String> {
        self.wait("a (new) leader", async || {
            let leader = self.leader_now().await?;
            ensure!(leader != not, "{not} is still the leader");
            Ok(leader)
        })
        .await
    }

    /// Waits for `check` to return `Ok`; on failure the error shows the cluster's state.
    pub async fn wait<T>(&self, what: &str, check: impl AsyncFnMut() -> Result<T>) -> Result<T> {
        self.wait_within(what, WAIT_TIMEOUT, check).await
    }

    /// The same with a deadline of its own.
    pub async fn wait_within<T>(
        &self,
        what: &str,
        deadline: Duration,
        check: impl AsyncFnMut() -> Result<T>,
    ) -> Result<T> {
        match wait_paced(what, deadline, PAUSE_FACTOR, check).await {
            Ok((value, _)) => Ok(value),
            Err(error) => Err(anyhow!("{error:#}\n{}", self.describe().await)),
        }
    }

    /// Pods that match a label selector, in namespace `default`.
    pub async fn pods(&self, selector: &str) -> Result<Vec<Pod>> {
        let options = ListOptions {
            namespace: "default".to_owned(),
            labels: selector.to_owned(),
            ..ListOptions::default()
        };
        Ok(self.client()?.list_as(&options).await?)
    }

    /// Waits until exactly `count` pods match, all ready and none being deleted.
    pub async fn wait_pods_ready(&self, selector: &str, count: usize) -> Result<Vec<Pod>> {
        self.wait(&format!("{count} ready pods with {selector}"), async || {
            let pods = self.pods(selector).await?;
            let ready = pods.iter().filter(|pod| is_serving(pod)).count();
            ensure!(ready == count && pods.len() == count, "{ready} ready of {}", pods.len());
            Ok(pods)
        })
        .await
    }

    /// Where node ports of each node are reached.
    pub fn node_addresses(&self, port: u16) -> Result<Vec<SocketAddr>> {
        let parse = |text: &str| Ok(SocketAddr::new(text.parse::<IpAddr>()?, port));
        self.file()?.nodes.iter().map(|node| parse(&node.address)).collect()
    }

    /// State and ends of logs, for error messages.
    pub async fn describe(&self) -> String {
        let mut text = String::from("--- cluster state at the time of the failure");
        for args in [&["status"][..], &["get", "pods", "-A", "-o", "wide"], &["get", "nodes"]] {
            match self.quorate(args).await {
                Ok(output) => text.push_str(&format!("\n{output}")),
                Err(error) => text.push_str(&format!("\n{error:#}")),
            }
        }
        text + "\n" + &self.logs()
    }

    pub(crate) fn logs(&self) -> String {
        let mut text = String::new();
        let mut dirs: Vec<PathBuf> = std::fs::read_dir(&self.dir)
            .map(|entries| entries.filter_map(|entry| Some(entry.ok()?.path())).collect())
            .unwrap_or_default();
        dirs.sort();
        for dir in dirs {
            let Ok(log) = std::fs::read_to_string(dir.join("log")) else { continue };
            let lines: Vec<&str> = log.lines().collect();
            let tail = &lines[lines.len().saturating_sub(LOG_TAIL)..];
            text.push_str(&format!("--- end of {}/log\n{}\n", dir.display(), tail.join("\n")));
        }
        text
    }
}

/// Is a pod ready and meant to stay?
#[must_use]
pub fn is_serving(pod: &Pod) -> bool {
    pod.metadata.deletion_timestamp.is_none() && quorate_objects::pod::is_ready(pod)
}

/// Name of an object.
#[must_use]
pub fn name(pod: &Pod) -> &str {
    pod.metadata.name.as_deref().unwrap_or_default()
}

/// Name of the node that a pod is bound to; empty when to none.
#[must_use]
pub fn node_of(pod: &Pod) -> &str {
    pod.spec.as_ref().and_then(|spec| spec.node_name.as_deref()).unwrap_or_default()
}
