//! Cluster under test: a handle to its local processes, with clients and leader lookup. The cluster
//! is either started by the harness or already running (`--cluster`).

mod disks;
mod marker;
mod nodes;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use parking_lot::Mutex;
use quorate_client::v1::StatusResponse;
use quorate_client::{Client, ClientOptions, ClusterFile};
use quorate_testkit::membership::slot;
use quorate_testkit::{Options, TestCluster, wait_for};
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;

use crate::disk::NameDurability;
use crate::etcd::Etcd;
use crate::plan::{Capabilities, Capability, Selector};
use disks::Disks;
use marker::FaultState;
pub use marker::{has_marker, marker};

/// Timeout of a client's request, retries included.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout of one attempt, after which a client tries the next master if that is safe.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(1);
const STATUS_TIMEOUT: Duration = Duration::from_millis(500);

/// How long a fault that needs a leader waits for one.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(4);

/// A cluster under test.
#[derive(Clone, Debug)]
pub struct Target {
    /// Before the cluster: its directory can be removed once they are unmounted.
    disks: Arc<Disks>,
    cluster: Arc<TestCluster>,
    /// Names of the processes of nodes.
    pub nodes: Vec<String>,
    /// Do pods of ours run in Docker? On hollow nodes they have no containers.
    pub docker: bool,
    /// In somebody else's cluster: what may be broken.
    allowed: Option<Capabilities>,
    fault_state: Arc<Mutex<FaultState>>,
}

impl Target {
    /// Starts a cluster, and waits until it is ready. With `disks`, the masters' data lies on
    /// disks that can be broken.
    pub async fn start(options: Options, disks: Option<NameDurability>) -> Result<Self> {
        let docker = options.nodes > 0;
        let cluster = TestCluster::start(options).await?;
        let file = cluster.file()?;
        let target = Self {
            disks: Arc::new(Disks::new(disks.unwrap_or(NameDurability::WithFile))),
            cluster: Arc::new(cluster),
            nodes: file.nodes.into_iter().map(|node| node.name).collect(),
            docker,
            allowed: None,
            fault_state: Arc::default(),
        };
        if disks.is_some() {
            target.move_to_disks().await?;
        }
        Ok(target)
    }

    /// A cluster that somebody has started with `quorate up`, of which only what is `allowed` may
    /// be broken.
    ///
    /// # Errors
    /// When it does not run as a whole.
    pub fn attach(dir: &Path, allowed: &Capabilities) -> Result<Self> {
        let file = ClusterFile::load(dir)?;
        if file.nodes.is_empty()
            && allowed.contains(&Capability::Pods)
            && file.masters.iter().all(|it| it.pid.is_none_or(|pid| pid == 0))
        {
            bail!(
                "the cluster in {} was not started by `quorate up`, so this command cannot fault it; use \
                 `quorate chaos drill`",
                dir.display()
            );
        }
        let cluster = TestCluster::attach(dir)?;
        let nodes = cluster.file()?.nodes.into_iter().map(|node| node.name).collect();
        Ok(Self {
            disks: Arc::new(Disks::new(NameDurability::WithFile)),
            docker: false,
            nodes,
            allowed: Some(allowed.clone()),
            fault_state: Arc::default(),
            cluster: Arc::new(cluster),
        })
    }

    /// Was it started for the purpose? Then everything in it is ours.
    #[must_use]
    pub fn is_ours(&self) -> bool {
        self.cluster.is_owned()
    }

    /// Names of the masters as they are now.
    #[must_use]
    pub fn masters(&self) -> Vec<String> {
        // The file is written by this process alone, and replaced as a whole.
        let masters = self.cluster.file().map(|file| file.masters).unwrap_or_default();
        masters.into_iter().map(|master| master.name).collect()
    }

    /// Names of all masters and nodes as they are now.
    #[must_use]
    pub fn processes(&self) -> Vec<String> {
        [self.masters(), self.nodes.clone()].concat()
    }

    #[must_use]
    pub fn cluster(&self) -> &TestCluster {
        &self.cluster
    }

    /// What can be done to it.
    #[must_use]
    pub fn capabilities(&self) -> Capabilities {
        let capabilities = [
            (Capability::Processes, true),
            (Capability::Network, self.cluster.links().is_some()),
            (Capability::Disks, !self.disks.is_empty()),
            (Capability::Members, self.is_ours() && self.masters().len() > 2),
            (Capability::Nodes, !self.nodes.is_empty()),
            (Capability::Pods, !self.nodes.is_empty()),
            (Capability::Docker, self.cluster.hosts().is_some() && self.docker),
            (Capability::Operators, self.cluster.is_installed() && self.masters().len() > 2),
            (Capability::Clock, self.masters().iter().all(|name| self.cluster.has_clock(name))),
        ];
        let able =
            capabilities.into_iter().filter(|(_, able)| *able).map(|(capability, _)| capability);
        let may = |capability: &Capability| {
            self.allowed.as_ref().is_none_or(|may| may.contains(capability))
        };
        able.filter(may).collect()
    }

    /// The n-th client: all have all masters, and each begins at another.
    pub fn client(&self, number: u32) -> Result<Client> {
        let mut file = self.cluster.file()?;
        let masters = file.masters.len().max(1);
        file.masters.rotate_left(number as usize % masters);
        client(&file, CALL_TIMEOUT, ATTEMPT_TIMEOUT)
    }

    /// The n-th client of etcd's API; `None` when the masters of `quorate up` speak TLS.
    pub fn etcd(&self, number: u32) -> Result<Option<Etcd>> {
        let file = self.cluster.file()?;
        let tls = file.tls()?.map(|tls| tls.client());
        if tls.is_some() && !self.cluster.is_installed() {
            return Ok(None);
        }
        Ok(Some(Etcd::new(&file.urls(), tls.as_ref(), number as usize, ATTEMPT_TIMEOUT)?))
    }

    /// A client that no rule of the proxy touches, for looking at what is.
    pub fn observer(&self) -> Result<Client> {
        client(&self.cluster.file_behind_links()?, CALL_TIMEOUT, STATUS_TIMEOUT)
    }

    /// The same of one master.
    pub fn observer_of(&self, master: &str) -> Result<Client> {
        let mut file = self.cluster.file_behind_links()?;
        file.masters.retain(|entry| entry.name == master);
        client(&file, CALL_TIMEOUT, CALL_TIMEOUT)
    }

    /// What every master that answers says of itself.
    pub async fn statuses(&self) -> Result<Vec<StatusResponse>> {
        let answers = self.observer()?.statuses().await;
        Ok(answers.into_iter().filter_map(|(_, status)| status.ok()).collect())
    }

    /// The master that leads in the newest term.
    pub async fn leader(&self) -> Result<String> {
        leader_of(&self.statuses().await?).context("no master is the leader")
    }

    /// The same once somebody does: after an earlier fault that may take a moment.
    pub async fn wait_leader(&self) -> Result<String> {
        let (leader, _) =
            wait_for("a leader", ELECTION_TIMEOUT, async || self.leader().await).await?;
        Ok(leader)
    }

    /// Which processes `who` means at this moment.
    pub async fn resolve(&self, who: &Selector, random: &mut StdRng) -> Result<Vec<String>> {
        let leader = match who {
            Selector::Leader | Selector::Follower => Some(self.wait_leader().await?),
            _ => None,
        };
        let mut masters = self.masters();
        masters.shuffle(random);
        Ok(match who {
            Selector::Leader => leader.into_iter().collect(),
            Selector::Follower => {
                masters.into_iter().filter(|name| Some(name) != leader.as_ref()).take(1).collect()
            }
            Selector::Any => masters.into_iter().take(1).collect(),
            Selector::Majority => {
                let majority = masters.len() / 2 + 1;
                masters.into_iter().take(majority).collect()
            }
            Selector::All => masters,
            Selector::Node => vec![self.any_node(random)?],
            Selector::Named(name) => {
                // A master that was replaced is meant by its slot.
                let all = self.processes();
                let found = all.iter().find(|known| *known == name || slot(known) == name);
                let unknown =
                    || format!("unknown process {name}; the cluster has {}", all.join(", "));
                vec![found.with_context(unknown)?.clone()]
            }
        })
    }

    /// Starts every process that should run and does not; returns their names.
    pub async fn restart_exited(&self) -> Result<Vec<String>> {
        let mut ended = Vec::new();
        for name in self.masters().iter().chain(&self.nodes) {
            if !self.cluster.runs(name)? {
                self.cluster.start_docker(name).await?;
                self.cluster.start_again(name)?;
                ended.push(name.clone());
            }
        }
        Ok(ended)
    }

    /// The directory with the logs of all processes.
    #[must_use]
    pub fn dir(&self) -> &Path {
        self.cluster.dir()
    }

    /// Hands leadership to another master; returns who had it.
    pub async fn transfer(&self) -> Result<String> {
        let leader = self.wait_leader().await?;
        match self.observer_of(&leader)?.transfer_leader(None).await {
            Ok(_) => Ok(leader),
            Err(error) => bail!("failed to transfer leadership from {leader}: {error}"),
        }
    }
}

fn client(file: &ClusterFile, timeout: Duration, attempt_timeout: Duration) -> Result<Client> {
    let options = ClientOptions { timeout, attempt_timeout, ..ClientOptions::default() };
    Ok(Client::from_cluster_file(file, options)?)
}

/// Does a master call itself the leader of its term?
#[must_use]
pub fn leads(status: &StatusResponse) -> bool {
    status.leader == status.name
}

/// The name of the leader of the newest term, among masters that call themselves so.
#[must_use]
pub fn leader_of(statuses: &[StatusResponse]) -> Option<String> {
    let leaders = statuses.iter().filter(|status| leads(status));
    leaders.max_by_key(|status| status.term).map(|status| status.name.clone())
}

#[cfg(test)]
#[path = "target_test.rs"]
mod tests;
