//! Common interface to the two systems that the failover benchmark measures, Quorate and etcd.

use std::path::PathBuf;

use anyhow::{Context as _, Result, bail};
use nix::sys::signal::Signal;
use quorate_testkit::etcd::EtcdCluster;
use quorate_testkit::links::{CLIENTS, Links, Rule};
use quorate_testkit::{Options, wait_for};

use super::{FailureMode, QUORATE, VERSUS, WAIT_TIMEOUT};
use crate::etcd::Etcd;
use crate::target::Target;

/// Hollow nodes for pods to be bound to.
const HOLLOW: u32 = 5;
/// The name of the API load balancer's process.
const ENDPOINT: &str = "endpoint";

/// A cluster that is measured.
#[derive(Debug)]
pub(super) enum System {
    Quorate { name: &'static str, target: Box<Target>, pods: bool },
    Etcd(EtcdCluster),
}

impl System {
    /// A cluster of the binary under test, or of another one.
    pub(super) async fn quorate(binary: Option<PathBuf>, links: bool, pods: bool) -> Result<Self> {
        let name = if binary.is_some() { VERSUS } else { QUORATE };
        let hollow = if pods { HOLLOW } else { 0 };
        let options =
            Options { nodes: 0, hollow, insecure: true, links, binary, ..Options::default() };
        Ok(Self::Quorate { name, target: Box::new(Target::start(options, None).await?), pods })
    }

    pub(super) async fn etcd(links: bool) -> Result<Self> {
        let system = Self::Etcd(EtcdCluster::start(links)?);
        system.wait_ready().await?;
        Ok(system)
    }

    pub(super) fn name(&self) -> &'static str {
        match self {
            Self::Quorate { name, .. } => name,
            Self::Etcd(_) => "etcd",
        }
    }

    /// The cluster, unless it is etcd.
    pub(super) fn target(&self) -> Option<&Target> {
        match self {
            Self::Quorate { target, .. } => Some(target),
            Self::Etcd(_) => None,
        }
    }

    /// The cluster whose pods are watched.
    pub(super) fn pods(&self) -> Option<&Target> {
        match self {
            Self::Quorate { target, pods: true, .. } => Some(target),
            _ => None,
        }
    }

    /// Where clients reach the servers.
    pub(super) fn urls(&self) -> Result<Vec<String>> {
        Ok(match self {
            Self::Quorate { target, .. } => target.cluster().file()?.urls(),
            Self::Etcd(cluster) => cluster.urls(),
        })
    }

    /// Name and URL of all servers, past the proxy.
    fn servers(&self) -> Result<Vec<(String, String)>> {
        Ok(match self {
            Self::Quorate { target, .. } => {
                let file = target.cluster().file_behind_links()?;
                file.masters.into_iter().map(|master| (master.name, master.url)).collect()
            }
            Self::Etcd(cluster) => cluster.servers(),
        })
    }

    /// Who leads, by what the servers say themselves.
    pub(super) async fn leader(&self) -> Result<String> {
        for (name, url) in self.servers()? {
            if let Ok(status) = Etcd::status(&url).await
                && status.leader != 0
                && status.header.unwrap_or_default().member_id == status.leader
            {
                return Ok(name);
            }
        }
        bail!("no server is the leader")
    }

    /// Waits until all servers follow one leader and have applied what it has.
    pub(super) async fn wait_ready(&self) -> Result<()> {
        wait_for("all servers follow one leader", WAIT_TIMEOUT, async || {
            let mut applied = Vec::new();
            for (name, url) in self.servers()? {
                let status = Etcd::status(&url).await.with_context(|| name.clone())?;
                anyhow::ensure!(status.leader != 0, "{name} has no leader");
                applied.push((status.leader, status.raft_term, status.raft_applied_index));
            }
            let (leader, term, most) =
                applied.iter().copied().max_by_key(|a| a.2).unwrap_or_default();
            let same = applied.iter().all(|a| (a.0, a.1) == (leader, term) && a.2 + 500 >= most);
            anyhow::ensure!(same, "{applied:?}");
            Ok(())
        })
        .await
        .map(drop)
    }

    pub(super) fn inject(&self, name: &str, how: FailureMode) -> Result<()> {
        match how {
            FailureMode::Kill => self.signal(name, Signal::SIGKILL)?,
            FailureMode::Terminate => self.signal(name, Signal::SIGTERM)?,
            FailureMode::Freeze => self.signal(name, Signal::SIGSTOP)?,
            FailureMode::Cut => self.cut(name, Rule { cut: true, ..Rule::default() }),
        }
        Ok(())
    }

    pub(super) async fn heal(&mut self, name: &str, how: FailureMode) -> Result<()> {
        match how {
            FailureMode::Kill | FailureMode::Terminate => self.start_again(name).await?,
            FailureMode::Freeze => self.signal(name, Signal::SIGCONT)?,
            FailureMode::Cut => self.cut(name, Rule::default()),
        }
        Ok(())
    }

    fn signal(&self, name: &str, signal: Signal) -> Result<()> {
        match self {
            Self::Quorate { target, .. } => target.cluster().signal(name, signal),
            Self::Etcd(cluster) => cluster.signal(name, signal),
        }
    }

    async fn start_again(&mut self, name: &str) -> Result<()> {
        match self {
            Self::Quorate { target, .. } => {
                target.cluster().wait_exited(name).await?;
                target.cluster().start_again(name)
            }
            Self::Etcd(cluster) => cluster.start_again(name).await,
        }
    }

    /// Both directions, to all servers, nodes and clients.
    fn cut(&self, name: &str, rule: Rule) {
        let (links, others): (Option<&Links>, Vec<String>) = match self {
            Self::Quorate { target, .. } => {
                let others =
                    [target.masters(), target.nodes.clone(), vec![ENDPOINT.to_owned()]].concat();
                (target.cluster().links(), others)
            }
            Self::Etcd(cluster) => (cluster.links(), cluster.names()),
        };
        let Some(links) = links else { return };
        for other in others.iter().map(String::as_str).chain([CLIENTS]).filter(|o| *o != name) {
            links.set_both(name, other, rule);
        }
    }
}
