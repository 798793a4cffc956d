//! Quorate: three masters, and one process of hollow agents, which send heartbeats and report their
//! pods as running.

use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, Result};
use quorate_test_programs::Daemon;
use quorate_testkit::TestCluster;
use quorate_tools::hardware::Hardware;
use quorate_tools::masters;

use super::http::Client;
use super::interface::{ControlPlane, Master, NODE_CPUS, NODE_MEMORY_MIB, NODE_PODS, Stage};
use super::rest;

pub struct Quorate {
    masters: Vec<Master>,
    agents: Option<Daemon>,
    cluster: TestCluster,
}

impl Quorate {
    pub async fn start(binary: &Path, hardware: &mut Hardware) -> Result<Self> {
        Self::new(masters::start(binary, hardware).await?)
    }

    pub fn new(cluster: TestCluster) -> Result<Self> {
        let certificates = masters::certificates(&cluster);
        let mut all = Vec::new();
        for (url, pid) in masters::urls(&cluster)?.into_iter().zip(masters::pids(&cluster)?) {
            all.push(Master { api: Client::new(url, &certificates)?, pids: vec![pid] });
        }
        Ok(Self { masters: all, agents: None, cluster })
    }
}

impl ControlPlane for Quorate {
    type Pods = rest::Pods;
    const STAGES: &[Stage] = &[Stage::Bound, Stage::Running];

    fn masters(&self) -> &[Master] {
        &self.masters
    }

    async fn wait_ready(&mut self) -> Result<()> {
        self.cluster.leader().await.map(drop)
    }

    async fn add_nodes(&mut self, count: usize) -> Result<()> {
        // One certificate stands for all hollow nodes, so it must be an administrator's.
        let dir = self.cluster.dir().join("hollow");
        std::fs::create_dir(&dir)?;
        let admin = masters::certificates(&self.cluster);
        for (from, to) in [(admin.ca, "ca.crt"), (admin.cert, "node.crt"), (admin.key, "node.key")]
        {
            std::fs::copy(from, dir.join(to))?;
        }
        let args = [
            "agent".to_owned(),
            "--name=node".to_owned(),
            "--runtime=hollow".to_owned(),
            "--address=127.0.0.1".to_owned(),
            format!("--count={count}"),
            format!("--cpu={NODE_CPUS}"),
            format!("--memory={NODE_MEMORY_MIB}Mi"),
            format!("--pods={NODE_PODS}"),
            format!("--masters={}", masters::urls(&self.cluster)?.join(",")),
            format!("--tls-dir={}", dir.display()),
        ];
        self.agents = Some(Daemon::start(self.cluster.binary(), &args, dir.join("log"))?);
        rest::wait_for_nodes(&self.masters[0].api, count).await
    }

    fn renice_nodes(&self, nice: i32) -> Result<()> {
        let Some(agents) = &self.agents else { return Ok(()) };
        let threads = std::fs::read_dir(format!("/proc/{}/task", agents.pid()))?;
        let threads = threads.flatten().map(|thread| thread.file_name());
        let mut renice = Command::new("renice");
        let output = renice.args(["--priority", &nice.to_string()]).args(threads).output();
        // It fails without root, and for a thread that has just exited.
        eprint!("{}", String::from_utf8_lossy(&output.context("failed to run renice")?.stderr));
        Ok(())
    }

    async fn leader(&self) -> Result<usize> {
        masters::leader(&self.cluster).await
    }

    async fn logs(&self) -> String {
        self.cluster.describe().await
    }
}
