//! A cluster on test machines: installation with `init` and `join`, health, and API access.

use anyhow::{Result, ensure};
use quorate_client::ClusterFile;
use serde_json::json;

use super::{Lab, TIMEOUT, address};
use crate::wait_for;

impl Lab {
    /// Boots machines, and makes each a master and a node with all defaults.
    pub async fn install(&self, machines: &[&str]) -> Result<()> {
        self.each("install", machines).await?;
        let timeout = TIMEOUT * u32::try_from(machines.len())?;
        self.script_within(timeout, &[&["cluster"], machines].concat()).await?.ok()?;
        self.healthy(machines).await
    }

    /// Checks that the cluster is healthy, with exactly these machines as its voters and its nodes.
    pub async fn check_health(&self, machines: &[&str]) -> Result<()> {
        let status = self.attempt(machines[0], "quorate status -o json").await?.json()?;
        ensure!(status["health"] == "healthy", "problems: {}", status["problems"]);
        for part in ["masters", "nodes"] {
            let entries = status[part].as_array().into_iter().flatten();
            let entries = entries.filter(|entry| entry["learner"] != true);
            let mut names: Vec<_> = entries.filter_map(|entry| entry["name"].as_str()).collect();
            names.sort_unstable();
            ensure!(names == machines, "the {part} are {names:?}");
        }
        Ok(())
    }

    /// Waits until [`Lab::check_health`] passes.
    pub async fn healthy(&self, machines: &[&str]) -> Result<()> {
        let check = async || self.check_health(machines).await;
        Box::pin(wait_for("a healthy cluster", TIMEOUT / 2, check)).await.map(drop)
    }

    /// Copies the administrator's credentials out of the first master. A client that uses them must
    /// run [in the lab's network](Lab::in_network).
    pub async fn cluster_file(&self, masters: &[&str]) -> Result<ClusterFile> {
        let dir = self.scratch.path().join("admin");
        std::fs::create_dir_all(dir.join("pki"))?;
        for name in ["pki/ca.crt", "pki/admin.crt", "pki/admin.key"] {
            let pem = self.sh(masters[0], &format!("cat /etc/quorate/{name}")).await?;
            std::fs::write(dir.join(name), pem + "\n")?;
        }
        let entry = |name: &&str| {
            Ok(json!({"name": name, "url": format!("https://{}:7001", address(name)?)}))
        };
        let masters = masters.iter().map(entry).collect::<Result<Vec<_>>>()?;
        std::fs::write(dir.join(ClusterFile::FILE_NAME), json!({"masters": masters}).to_string())?;
        Ok(ClusterFile::load(&dir)?)
    }

    /// Prints the end of the logs of the machines that are running.
    pub async fn print_logs(&self) {
        match self.script(&["logs"]).await {
            Ok(output) => eprintln!("{}", output.stdout),
            Err(error) => eprintln!("failed to read the logs: {error:#}"),
        }
    }
}
