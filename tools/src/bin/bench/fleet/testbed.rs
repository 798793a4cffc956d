//! Three masters, and the simulated nodes that are connected to them.

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use parking_lot::Mutex;
use quorate_pki::{CertificateAuthority, Profile};
use quorate_testkit::{Options, TestCluster};
use quorate_tools::masters;
use serde_json::Value;
use tokio::task::JoinSet;

use super::node::{Node, Versions};
use super::objects;
use super::session::{self, Failures, Session};
use crate::control_plane::http::Client;
use crate::control_plane::interface::ControlPlane as _;
use crate::control_plane::quorate::Quorate;
use crate::control_plane::{load, poll, rest};

/// Has a /24 for each of 8,192 nodes.
const POD_CIDR: &str = "10.32.0.0/11";
const WAIT_TIMEOUT: Duration = Duration::from_secs(90);
const JOINING_AT_ONCE: usize = 25;
const CLIENTS: usize = 32;

pub struct Testbed {
    /// Before the masters, so that the sessions end first.
    sessions: JoinSet<()>,
    pub plane: Quorate,
    /// For each master.
    pub failures: Vec<Arc<Mutex<Failures>>>,
    urls: Vec<String>,
    authority: CertificateAuthority,
    nodes: Vec<Arc<Mutex<Node>>>,
}

impl Testbed {
    pub async fn start(binary: &Path) -> Result<Self> {
        let binary = Some(binary.to_owned());
        let options = Options { nodes: 0, binary, pod_cidr: Some(POD_CIDR), ..Options::default() };
        let cluster = TestCluster::start(options).await?;
        let authority = CertificateAuthority::load(&cluster.dir().join("pki"))?;
        let urls = masters::urls(&cluster)?;
        Ok(Self {
            sessions: JoinSet::new(),
            plane: Quorate::new(cluster)?,
            failures: urls.iter().map(|_| Arc::default()).collect(),
            urls,
            authority: authority.context("the cluster has no CA key")?,
            nodes: Vec::new(),
        })
    }

    /// Creates everything, and waits until every node has its share.
    pub async fn populate(
        &mut self,
        nodes: usize,
        services: usize,
        pods_per_node: usize,
    ) -> Result<()> {
        self.create(objects::SERVICES, services, objects::service).await?;
        self.create(objects::SLICES, services, objects::slice).await?;
        let versions = Arc::default();
        for number in 0..nodes {
            self.connect(number, &versions)?;
            if (number + 1).is_multiple_of(JOINING_AT_ONCE) || number + 1 == nodes {
                self.until_all("have a pod CIDR", Node::has_pod_cidr).await?;
            }
        }
        rest::wait_for_nodes(&self.plane.masters()[0].api, nodes).await?;
        let pod = |number: usize| objects::pod(number, number % nodes);
        self.create(rest::PODS, nodes * pods_per_node, pod).await?;
        self.until_all("run their pods", |node| node.running() == pods_per_node).await?;
        self.create(objects::POLICIES, objects::APPS, objects::policy).await?;
        self.verify(0).await
    }

    async fn create(
        &self,
        path: &str,
        count: usize,
        object: impl Fn(usize) -> Value,
    ) -> Result<()> {
        let create = async |api: &Client, number: usize| api.create(path, &object(number)).await;
        load::create_all(self.plane.masters(), count, CLIENTS, create).await
    }

    fn connect(&mut self, number: usize, versions: &Arc<Versions>) -> Result<()> {
        let tls = self.authority.issue(&Profile::node(&objects::node_name(number)))?;
        let node = Arc::new(Mutex::new(Node::default()));
        for (url, failures) in self.urls.iter().zip(&self.failures) {
            let session = Session {
                number,
                endpoint: session::endpoint(url, &tls)?,
                node: Arc::clone(&node),
                versions: Arc::clone(versions),
                failures: Arc::clone(failures),
            };
            // Task "session": counts its failures and reconnects.
            self.sessions.spawn(session.keep());
        }
        self.nodes.push(node);
        Ok(())
    }

    /// Waits until every node has its routes, its policy, and the Services and EndpointSlices that
    /// `master` lists.
    pub async fn verify(&self, master: usize) -> Result<()> {
        let others = self.nodes.len() - 1;
        self.until_all("have all routes", |node| node.routes.len() >= others).await?;
        self.until_all("have a policy", |node| node.policies > 0).await?;
        for path in [objects::SERVICES, objects::SLICES] {
            self.until_received(&rest::list(&self.plane.masters()[master].api, path).await?)
                .await?;
        }
        Ok(())
    }

    /// Waits until every node has these Services or EndpointSlices.
    pub async fn until_received(&self, objects: &[Value]) -> Result<()> {
        let mut wanted = Vec::new();
        for object in objects {
            let metadata = &object["metadata"];
            let version = metadata["uid"].as_str().zip(metadata["resourceVersion"].as_str());
            let (uid, revision) = version.context("an object has no uid or resourceVersion")?;
            wanted.push((uid, revision.parse::<u64>()?));
        }
        let has_all = |node: &Node| wanted.iter().all(|(uid, revision)| node.has(uid, *revision));
        self.until_all("have the Services and EndpointSlices", has_all).await
    }

    pub async fn until_all(&self, what: &str, is_done: impl Fn(&Node) -> bool) -> Result<()> {
        let start = Instant::now();
        for (number, node) in self.nodes.iter().enumerate() {
            let is_behind = || !is_done(&node.lock());
            while is_behind() {
                ensure!(
                    start.elapsed() < WAIT_TIMEOUT,
                    "timed out waiting until all nodes {what}: node {number} is behind; first \
                     failure of a session with each master: {:?}",
                    Vec::from_iter(self.failures.iter().map(|of| of.lock().first.clone()))
                );
                poll::pause(start).await;
            }
        }
        Ok(())
    }

    /// The newest term in which a node has been in sync.
    pub fn term(&self) -> u64 {
        self.nodes.iter().map(|node| node.lock().term).max().unwrap_or_default()
    }

    /// The number of times that the first node has had to change its leader.
    pub fn leader_changes(&self) -> usize {
        self.nodes.first().map_or(0, |node| node.lock().leaders.saturating_sub(1))
    }
}
