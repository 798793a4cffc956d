//! Three-member cluster of etcd or Quorate as local processes, and their CPU, memory and disk use.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use quorate_proto::etcd::etcdserverpb::StatusRequest;
use quorate_proto::etcd::etcdserverpb::maintenance_client::MaintenanceClient;
use quorate_testkit::etcd::EtcdCluster;
use quorate_testkit::process::cpu_seconds;
use quorate_testkit::{Options, TestCluster, wait_for};

use crate::client::{self, Kv};
use crate::workload::{self, Workload};

/// Timeout for a server to start serving.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(60);
const MEGABYTE: f64 = 1e6;

/// The system under test.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
pub enum System {
    Etcd,
    Quorate,
}

impl std::fmt::Display for System {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Etcd => "etcd",
            Self::Quorate => "quorate",
        })
    }
}

enum Processes {
    Etcd(EtcdCluster),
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
    /// Where clients reach them.
    pub urls: Vec<String>,
    processes: Processes,
}

impl Servers {
    /// Starts three, and waits until each answers a linearizable read.
    pub async fn start(kind: System) -> Result<Self> {
        match kind {
            System::Etcd => Self::serving(kind, Processes::Etcd(EtcdCluster::start(false)?)).await,
            System::Quorate => Self::start_quorate(None).await,
        }
    }

    /// The same of Quorate: of this build, or of that of another binary.
    pub async fn start_quorate(first_binary: Option<PathBuf>) -> Result<Self> {
        let options = Options { nodes: 0, insecure: true, first_binary, ..Options::default() };
        let processes = Processes::Quorate(Box::new(TestCluster::start(options).await?));
        Self::serving(System::Quorate, processes).await
    }

    async fn serving(kind: System, processes: Processes) -> Result<Self> {
        let urls = match &processes {
            Processes::Etcd(etcd) => etcd.urls(),
            Processes::Quorate(cluster) => {
                cluster.file()?.masters.into_iter().map(|master| master.url).collect()
            }
        };
        let servers = Self { kind, urls, processes };
        servers.wait_serving().await?;
        Ok(servers)
    }

    /// Where clients reach them, the leader first: that is whom a lone client asks, in both systems.
    pub async fn leader_first(&self) -> Result<Vec<String>> {
        let mut urls = self.urls.clone();
        for _ in 0..urls.len() {
            let mut server = MaintenanceClient::new(client::connect(&urls[0]).await?);
            let status = server.status(StatusRequest {}).await?.into_inner();
            if status.header.is_some_and(|header| header.member_id == status.leader) {
                return Ok(urls);
            }
            urls.rotate_left(1);
        }
        bail!("no {} server is the leader", self.kind)
    }

    async fn wait_serving(&self) -> Result<()> {
        for url in &self.urls {
            wait_for(&format!("{} at {url}", self.kind), STARTUP_TIMEOUT, async || {
                let mut kv = Kv::new(client::connect(url).await?);
                kv.range(client::get(0, false)).await?;
                Ok(())
            })
            .await?;
        }
        Ok(())
    }

    /// Kills all, starts them again on their data, and waits until they serve.
    pub async fn restart(&mut self) -> Result<()> {
        match &mut self.processes {
            Processes::Etcd(etcd) => etcd.restart()?,
            Processes::Quorate(cluster) => {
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

    /// Removes the last member, and adds one without data in its place; returns where clients
    /// reach it.
    pub async fn replace_one(&mut self) -> Result<String> {
        let url = self.urls.last().context("no servers")?.clone();
        match &mut self.processes {
            Processes::Etcd(etcd) => etcd.replace_last().await?,
            Processes::Quorate(cluster) => {
                let last = cluster.file()?.masters.pop().context("no masters")?.name;
                let slot = cluster.remove_master(&last).await?;
                cluster.add_master(slot, |_| Ok(())).await?;
            }
        }
        Ok(url)
    }

    fn pids(&self) -> Vec<i32> {
        match &self.processes {
            Processes::Etcd(etcd) => etcd.pids().into_values().collect(),
            Processes::Quorate(cluster) => {
                cluster.pids().map(|pids| pids.into_values().collect()).unwrap_or_default()
            }
        }
    }

    /// Runs a load, and measures what it costs the three.
    pub async fn load(&self, what: Workload, clients: usize, time: Duration) -> Result<LoadStats> {
        let urls = self.leader_first().await?;
        let before = self.cpu_seconds();
        let done = workload::run(&urls, what, clients, time).await?;
        let cpu = self.cpu_seconds() - before;
        Ok(LoadStats {
            rate: done.per_second(),
            median: done.latencies.quantile(0.5),
            p99: done.latencies.quantile(0.99),
            cpu: cpu / done.all as f64 * 1e6,
        })
    }

    /// Processor time of all three so far, in seconds.
    fn cpu_seconds(&self) -> f64 {
        self.pids().into_iter().filter_map(|pid| cpu_seconds(pid).ok()).sum()
    }

    /// Resident memory of all three, in MB.
    pub fn resident_mb(&self) -> f64 {
        self.memory_mb("VmRSS:")
    }

    /// The same without the program and other mapped files, which the kernel may take back.
    pub fn anonymous_mb(&self) -> f64 {
        self.memory_mb("RssAnon:")
    }

    fn memory_mb(&self, field: &str) -> f64 {
        let all = self.pids().into_iter().filter_map(|pid| kibibytes(pid, field));
        all.sum::<f64>() * 1024.0 / MEGABYTE
    }

    /// Files of all three, in MB.
    pub fn disk_mb(&self) -> f64 {
        let dir = match &self.processes {
            Processes::Etcd(etcd) => etcd.dir(),
            Processes::Quorate(cluster) => cluster.dir(),
        };
        size(dir) / MEGABYTE
    }

    pub fn stop(self) -> Result<()> {
        match self.processes {
            Processes::Etcd(etcd) => etcd.kill(),
            // Dropping it stops it.
            Processes::Quorate(_) => Ok(()),
        }
    }
}

fn kibibytes(pid: i32, field: &str) -> Option<f64> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    status.split_once(field)?.1.split_whitespace().next()?.parse().ok()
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
