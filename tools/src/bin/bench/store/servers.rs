//! Three-member cluster of etcd or Quorate as local processes with mTLS, and their resource use.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use quorate_proto::etcd::etcdserverpb::StatusRequest;
use quorate_proto::etcd::etcdserverpb::maintenance_client::MaintenanceClient;
use quorate_testkit::etcd::EtcdCluster;
use quorate_testkit::{Certificates, TestCluster, wait_for};
use quorate_tools::hardware::Hardware;
use quorate_tools::masters;
use quorate_tools::processes::Processes;
use tempfile::TempDir;

use super::client::{self, Kv, Server};
use super::workload::{self, Workload};

/// Timeout for a server to start serving.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(60);
const MEGABYTE: f64 = 1e6;

/// The system under test.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
pub enum System {
    Etcd,
    /// The other Quorate binary.
    #[value(skip)]
    Versus,
    Quorate,
}

impl std::fmt::Display for System {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Etcd => "etcd",
            Self::Versus => "versus",
            Self::Quorate => "quorate",
        })
    }
}

enum Cluster {
    Etcd { etcd: Box<EtcdCluster>, _pki: TempDir },
    Quorate(Box<TestCluster>),
}

/// Throughput, latency and CPU cost of one load.
pub struct LoadStats {
    /// Operations a second.
    pub rate: f64,
    /// Times of an operation in milliseconds: the median, and the 99th percentile.
    pub median: f64,
    pub p99: f64,
    /// Microseconds of the three servers' processor time for each operation.
    pub cpu: f64,
}

/// Three servers.
pub struct Servers {
    pub kind: System,
    pub all: Vec<Server>,
    _hardware: Hardware,
    cluster: Cluster,
}

impl Servers {
    /// Starts three members of etcd, and waits until each answers a linearizable read.
    pub async fn start_etcd(mut hardware: Hardware) -> Result<Self> {
        let pki = tempfile::Builder::new().prefix("quorate-etcd-pki-").tempdir()?;
        let certificates = Certificates::issue(pki.path(), "127.0.0.1").await?;
        let etcd = Box::new(hardware.start_etcd(certificates.clone())?);
        let urls = etcd.servers().into_iter().map(|(_, url)| url).collect();
        Self::serving(
            System::Etcd,
            urls,
            &certificates,
            hardware,
            Cluster::Etcd { etcd, _pki: pki },
        )
        .await
    }

    /// The same for three masters of `binary`.
    pub async fn start_quorate(
        kind: System,
        binary: &Path,
        mut hardware: Hardware,
    ) -> Result<Self> {
        let cluster = masters::start(binary, &mut hardware).await?;
        let (urls, certificates) = (masters::urls(&cluster)?, masters::certificates(&cluster));
        Self::serving(kind, urls, &certificates, hardware, Cluster::Quorate(Box::new(cluster)))
            .await
    }

    async fn serving(
        kind: System,
        urls: Vec<String>,
        certificates: &Certificates,
        hardware: Hardware,
        cluster: Cluster,
    ) -> Result<Self> {
        let all = urls.into_iter().map(|url| Server::new(url, certificates));
        let servers = Self { kind, all: all.collect::<Result<_>>()?, _hardware: hardware, cluster };
        servers.wait_serving().await?;
        Ok(servers)
    }

    /// All three, the leader first: a single client uses the leader, in both systems.
    pub async fn leader_first(&self) -> Result<Vec<Server>> {
        let mut all = self.all.clone();
        for _ in 0..all.len() {
            let mut server = MaintenanceClient::new(all[0].connect().await?);
            let status = server.status(StatusRequest {}).await?.into_inner();
            if status.header.is_some_and(|header| header.member_id == status.leader) {
                return Ok(all);
            }
            all.rotate_left(1);
        }
        bail!("no {} server is the leader", self.kind)
    }

    async fn wait_serving(&self) -> Result<()> {
        for server in &self.all {
            wait_for(&format!("{} at {}", self.kind, server.url), STARTUP_TIMEOUT, async || {
                Kv::new(server.connect().await?).range(client::get(0, false)).await?;
                Ok(())
            })
            .await?;
        }
        Ok(())
    }

    /// Kills all, starts them again on their data, and waits until they serve.
    pub async fn restart(&mut self) -> Result<()> {
        match &mut self.cluster {
            Cluster::Etcd { etcd, .. } => etcd.restart()?,
            Cluster::Quorate(cluster) => {
                let names: Vec<String> =
                    cluster.file()?.masters.into_iter().map(|master| master.name).collect();
                for name in names {
                    cluster.kill(&name).await?;
                }
                cluster.heal().await?;
            }
        }
        self.wait_serving().await
    }

    /// Removes the last member, and adds one without data in its place, which it returns.
    pub async fn replace_one(&mut self) -> Result<Server> {
        let server = self.all.last().context("no servers")?.clone();
        match &mut self.cluster {
            Cluster::Etcd { etcd, .. } => etcd.replace_last().await?,
            Cluster::Quorate(cluster) => {
                let last = cluster.file()?.masters.pop().context("no masters")?.name;
                let slot = cluster.remove_master(&last).await?;
                cluster.add_master(slot, |_| Ok(())).await?;
            }
        }
        Ok(server)
    }

    /// The three server processes.
    pub fn processes(&self) -> Result<Processes> {
        Ok(Processes(match &self.cluster {
            Cluster::Etcd { etcd, .. } => etcd.pids().into_values().collect(),
            Cluster::Quorate(cluster) => masters::pids(cluster)?,
        }))
    }

    /// Runs a load, and measures what it costs the three.
    pub async fn load(&self, what: Workload, clients: usize, time: Duration) -> Result<LoadStats> {
        let (servers, processes) = (self.leader_first().await?, self.processes()?);
        let before = processes.cpu_seconds()?;
        let done = workload::run(&servers, what, clients, time).await?;
        let cpu = processes.cpu_seconds()? - before;
        Ok(LoadStats {
            rate: done.latencies.per_second(),
            median: done.latencies.percentile(0.5),
            p99: done.latencies.percentile(0.99),
            cpu: cpu / done.all as f64 * 1e6,
        })
    }

    /// Files of all three, in MB.
    pub fn disk_mb(&self) -> f64 {
        let dir = match &self.cluster {
            Cluster::Etcd { etcd, .. } => etcd.dir(),
            Cluster::Quorate(cluster) => cluster.dir(),
        };
        size(dir) / MEGABYTE
    }

    pub fn stop(self) -> Result<()> {
        match &self.cluster {
            Cluster::Etcd { etcd, .. } => etcd.kill(),
            // Dropping it stops it.
            Cluster::Quorate(_) => Ok(()),
        }
    }
}

fn size(dir: &Path) -> f64 {
    use std::os::unix::fs::MetadataExt as _;
    let Ok(entries) = std::fs::read_dir(dir) else { return 0.0 };
    let of = |path: PathBuf| match path.symlink_metadata() {
        Ok(meta) if meta.is_dir() => size(&path),
        // What is allocated: both systems reserve space ahead.
        Ok(meta) => meta.blocks() as f64 * 512.0,
        Err(_) => 0.0,
    };
    entries.flatten().map(|entry| of(entry.path())).sum()
}
