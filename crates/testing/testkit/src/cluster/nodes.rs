//! Nodes of a [`TestCluster`] and their containers. Nodes share the local Docker daemon, or each
//! runs on a simulated host.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use futures::future::join_all;
use k8s_openapi::api::core::v1::{Node, Pod};
use quorate_client::ListOptions;
use serde_json::json;
use tokio::time::timeout;

use crate::cluster::installed;
use crate::cluster::membership::slot;
use crate::cluster::{Options, TestCluster};
use crate::docker::{Container, Daemon};
use crate::host::{Host, Hosts};
use crate::image;
use crate::net::ports::PROXY_PORT_OFFSET;

/// Label on each container: the cluster's id.
pub(crate) const CLUSTER_LABEL: &str = "quorate.dev/cluster";
/// Label on each container: the node's name.
const NODE_LABEL: &str = "quorate.dev/node";
/// Label on each container of a pod: the pod's UID.
const POD_UID_LABEL: &str = "quorate.dev/pod-uid";
/// Timeout of a best-effort container listing.
const LIST_TIMEOUT: Duration = Duration::from_secs(2);

/// The names that `quorate up` gives to nodes.
pub(crate) fn names(nodes: u16) -> Vec<String> {
    (1..=nodes).map(|number| format!("n{number}")).collect()
}

/// Where clients and agents reach the masters of a cluster with links.
fn public_ports(port_base: u16, masters: u16) -> Vec<u16> {
    (1..=masters).map(|number| port_base + PROXY_PORT_OFFSET + number).collect()
}

/// The hosts that a cluster asks for, before any of its processes runs.
pub(crate) async fn start_hosts(
    port_base: u16,
    slots: u16,
    options: &Options,
) -> Result<Option<Hosts>> {
    if options.installed {
        return installed::start_hosts(port_base, slots, options).await.map(Some);
    }
    if !options.own_docker || options.nodes == 0 {
        return Ok(None);
    }
    ensure!(
        options.links && options.insecure,
        "nodes on simulated hosts need the proxy (`links`) and plain HTTP (`insecure`)"
    );
    let ports = public_ports(port_base, slots);
    Hosts::start_limited(port_base, &names(options.nodes), &ports, options.host_limits)
        .await
        .map(Some)
}

impl TestCluster {
    /// All containers of the cluster, sandboxes too, running or not.
    pub async fn containers(&self) -> Result<Vec<Container>> {
        let label = [self.label()];
        let mut all = Vec::new();
        for daemon in self.daemons() {
            all.extend(daemon.containers(&label).await?);
        }
        Ok(all)
    }

    /// The same of those daemons that answer soon: one may be killed or paused.
    pub async fn visible_containers(&self) -> Vec<Container> {
        let label = [self.label()];
        let daemons = self.daemons();
        let looks = daemons.iter().map(|daemon| timeout(LIST_TIMEOUT, daemon.containers(&label)));
        // Past the timeout and the listing's own error.
        join_all(looks).await.into_iter().flatten().flatten().flatten().collect()
    }

    /// Waits until no container of a deleted or terminating pod is left. Call it before listing
    /// containers for a later comparison: they can outlive their pod's object.
    pub async fn wait_no_leftover_containers(&self) -> Result<()> {
        let removed = async || {
            let mut pods: Vec<Pod> = self.client()?.list_as(&ListOptions::default()).await?;
            pods.retain(|pod| pod.metadata.deletion_timestamp.is_none());
            let uids: Vec<String> = pods.into_iter().filter_map(|pod| pod.metadata.uid).collect();
            for container in self.containers().await? {
                let uid = container.labels.get(POD_UID_LABEL);
                ensure!(uid.is_none_or(|uid| uids.contains(uid)), "{} is left", container.name);
            }
            Ok(())
        };
        Box::pin(self.wait("the containers of deleted pods are removed", removed)).await
    }

    /// All containers of one node.
    pub async fn containers_of(&self, node: &str) -> Result<Vec<Container>> {
        let labels = [self.label(), format!("{NODE_LABEL}={node}")];
        self.daemon_of(node).containers(&labels).await
    }

    fn label(&self) -> String {
        format!("{CLUSTER_LABEL}={}", self.cluster_id)
    }

    fn daemons(&self) -> Vec<Daemon> {
        match &self.hosts {
            Some(hosts) => hosts.all().map(|(_, host)| host.daemon()).collect(),
            None => vec![Daemon::default()],
        }
    }

    fn daemon_of(&self, node: &str) -> Daemon {
        self.own_host(node).map(Host::daemon).unwrap_or_default()
    }

    /// Kills a node as a power cut would: its agent, its daemon if it has one, and all its
    /// containers.
    pub async fn kill_node(&self, name: &str) -> Result<()> {
        self.kill(name).await?;
        match self.own_host(name) {
            Some(host) => host.cut_power().await,
            None => self.daemon_of(name).kill(&self.containers_of(name).await?).await,
        }
    }

    /// The hosts of the nodes, when [`crate::Options::own_docker`] asked for them.
    #[must_use]
    pub fn hosts(&self) -> Option<&Hosts> {
        self.hosts.as_ref()
    }

    /// The host of a node, or of a master of an installed cluster.
    ///
    /// # Errors
    /// When it has none of its own.
    pub fn host(&self, node: &str) -> Result<&Host> {
        self.own_host(node).with_context(|| format!("{node} does not run on a simulated host"))
    }

    pub(crate) fn own_host(&self, node: &str) -> Option<&Host> {
        self.hosts.as_ref()?.get(slot(node))
    }

    /// Builds the web image for every daemon.
    pub async fn build_web_image(&self, tag: &str) -> Result<()> {
        for daemon in self.daemons() {
            image::build_web_image_for(&daemon, tag).await?;
        }
        Ok(())
    }

    /// Adds nodes to a cluster that was started without any: an agent on each host.
    pub(crate) async fn start_on_hosts(&self) -> Result<()> {
        let Some(hosts) = &self.hosts else { return Ok(()) };
        let masters: Vec<String> = self.file()?.masters.into_iter().map(|m| m.url).collect();
        let masters = masters.join(",");
        for (node, host) in hosts.all() {
            // The agent's log and process id are kept here, wherever its data is.
            std::fs::create_dir_all(self.dir.join(node))?;
            let data = self.dir.join(node).join("data");
            // A link, because processes are recognised by this directory in their command line.
            if let Some(elsewhere) = host.agent_dir() {
                std::fs::create_dir_all(&elsewhere)?;
                std::os::unix::fs::symlink(elsewhere, &data)?;
            }
            std::fs::create_dir_all(&data)?;
            let (data, address) = (data.display().to_string(), host.address().to_string());
            let socket = format!("unix://{}", host.socket().display());
            self.remember_command(
                node,
                ["agent", "--name", node, "--masters", &masters, "--data-dir", &data]
                    .into_iter()
                    .chain(["--address", &address, "--cluster-id", &self.cluster_id])
                    .chain(["--docker", &socket, "--insecure"]),
            );
            let entry = json!({"name": node, "pid": 0, "data_dir": data, "address": address});
            self.change_file(|file| {
                file["nodes"].as_array_mut().context("nodes")?.push(entry);
                Ok(())
            })?;
            self.start_again(node)?;
        }
        self.wait("every node has a pod CIDR", async || {
            let ranges = self.pod_ranges().await?;
            ensure!(ranges.len() == hosts.all().count(), "{ranges:?}");
            Ok(())
        })
        .await
    }

    async fn pod_ranges(&self) -> Result<Vec<String>> {
        let nodes: Vec<Node> = self.client()?.list_as(&ListOptions::default()).await?;
        Ok(nodes.into_iter().filter_map(|node| node.spec?.pod_cidr).collect())
    }

    /// Starts the daemon of a node's own host again if it does not run. Does nothing for a node
    /// without one.
    pub async fn start_docker(&self, node: &str) -> Result<()> {
        match self.own_host(node) {
            Some(host) => host.start_docker().await,
            None => Ok(()),
        }
    }

    /// Daemons and agents of hosts run again.
    pub(crate) async fn heal_hosts(&self) -> Result<()> {
        for (node, host) in self.hosts.iter().flat_map(Hosts::all) {
            host.plug().await?;
            host.start_docker().await?;
            self.start_again(node)?;
        }
        Ok(())
    }
}
