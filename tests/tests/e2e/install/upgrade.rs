//! A cluster that the previous release installed is upgraded, rolled back, upgraded again and
//! finalized, with running pods and under write load. `make suite NAME=upgrade` runs it.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Instant;

use anyhow::{Context as _, Result, ensure};
use nix::sys::signal::Signal;
use quorate_test_programs::writer::{self, Writers};
use quorate_testkit::docker::Container;
use quorate_testkit::image::WEB_IMAGE;
use quorate_testkit::process::has;
use quorate_testkit::{Options, TestCluster};
use serde_json::Value;

/// Names the binary of the previous release.
const OLD_BINARY: &str = "QUORATE_OLD_BIN";
/// The newest cluster version of the binary under test.
const NEW_CLUSTER_VERSION: u64 = 5;
const MASTERS: [&str; 3] = ["m1", "m2", "m3"];
const NODES: [&str; 2] = ["n1", "n2"];
/// Pods that must run untouched from beginning to end.
const PODS: usize = 4;

struct Upgrade {
    cluster: TestCluster,
    writers: Writers,
    old: PathBuf,
    new: PathBuf,
    /// Containers as the old release started them.
    containers: Vec<Container>,
}

impl Upgrade {
    async fn install(old: PathBuf) -> Result<Self> {
        let options =
            Options { installed: true, first_binary: Some(old.clone()), ..Options::default() };
        let cluster = TestCluster::start(options).await?;
        cluster.build_web_image(WEB_IMAGE).await?;
        cluster.apply(&deployment("web", PODS)).await?;
        cluster.wait_pods_ready("app=web", PODS).await?;
        let containers = cluster.containers().await?;
        ensure!(containers.len() >= PODS && containers.iter().all(|c| c.running), "{containers:?}");
        let writers = Writers::start("upgrade", vec![cluster.client()?, cluster.client()?]);
        Ok(Self { new: cluster.binary().to_owned(), cluster, writers, old, containers })
    }

    async fn status(&self) -> Result<Value> {
        self.cluster.quorate(&["status", "-o", "json"]).await?.json()
    }

    /// Waits as docs/reference/upgrades.md says, and until `done` accepts the status.
    async fn wait_healthy(&self, what: &str, done: impl Fn(&Value) -> bool) -> Result<Value> {
        let look = async || {
            let status = self.status().await?;
            let healthy = status["health"] == "healthy" && status["tolerance"] == 1;
            ensure!(healthy && done(&status), "{status:#}");
            Ok(status)
        };
        self.cluster.wait(what, look).await
    }

    async fn stop(&self, name: &str) -> Result<()> {
        self.cluster.signal(name, Signal::SIGTERM)?;
        self.cluster.wait_exited(name).await
    }

    /// Restarts processes one by one with the same command and another binary.
    async fn switch(&self, names: &[&str], binary: &Path) -> Result<()> {
        for name in names {
            self.wait_healthy("a healthy cluster", |_| true).await?;
            self.stop(name).await?;
            self.cluster.start_with(name, binary)?;
            // Both binaries may report the same release.
            let running = format!("/proc/{}/exe", self.cluster.pid(name)?);
            let inode = |path: &Path| path.metadata().map(|file| file.ino()).ok();
            let has_switched = |_: &Value| inode(Path::new(&running)) == inode(binary);
            self.wait_healthy(&format!("{name} runs {}", binary.display()), has_switched).await?;
            self.writers.wait_acknowledged_after(Instant::now()).await?;
            println!("{name} runs {}", binary.display());
        }
        Ok(())
    }

    /// Checks the cluster version, and that masters and agents still start and remove pods.
    async fn check(&self, phase: &str, cluster_version: u64) -> Result<()> {
        let what = format!("cluster version {cluster_version}");
        self.wait_healthy(&what, |status| status["clusterVersion"] == cluster_version).await?;
        for replicas in [NODES.len(), 0] {
            self.cluster.apply(&deployment("probe", replicas)).await?;
            self.cluster.wait_pods_ready("app=probe", replicas).await?;
        }
        println!("{phase}: healthy at {what}");
        Ok(())
    }

    /// The old binary must exit on a finalized directory, and leave it usable.
    async fn check_no_way_back(&self, master: &str) -> Result<()> {
        // A linearizable read through it: it has applied the new cluster version then.
        let client = self.cluster.client_of(master, quorate_testkit::cluster::WAIT_TIMEOUT)?;
        client.get_as::<k8s_openapi::api::core::v1::Namespace>("", "default").await?;
        self.stop(master).await?;
        let refusal = self
            .cluster
            .run_to_exit(master, &self.old)
            .await?
            .fails_with(&["cluster version 5", "use a newer release"])?;
        println!("old binary on a finalized directory: {}", last_line(&refusal));
        self.cluster.start_with(master, &self.new)
    }

    /// Containers that are gone, stopped or were started again, and restarts that pods report.
    async fn restarts(&self) -> Result<Vec<String>> {
        let now = self.cluster.containers().await?;
        let touched = self.containers.iter().filter(|container| !now.contains(container));
        let mut restarts: Vec<String> = touched.map(|container| container.name.clone()).collect();
        for pod in self.cluster.pods("app=web").await? {
            let statuses = pod.status.and_then(|status| status.container_statuses);
            let restarted = statuses.into_iter().flatten().filter(|s| s.restart_count > 0);
            restarts.extend(restarted.map(|s| format!("{:?}/{}", pod.metadata.name, s.name)));
        }
        Ok(restarts)
    }

    async fn finish(self) -> Result<()> {
        let restarts = self.restarts().await?;
        let (label, journal) = self.writers.stop().await;
        let failed: Vec<_> = journal.refused.iter().chain(&journal.unknown).collect();
        println!(
            "{} writes acknowledged, {} failed writes, {} container restarts",
            journal.acknowledged.len(),
            failed.len(),
            restarts.len()
        );
        ensure!(failed.is_empty(), "failed writes: {failed:#?}");
        ensure!(restarts.is_empty(), "restarted containers: {restarts:#?}");
        writer::check(&self.cluster.client()?, &label, &journal).await
    }
}

fn last_line(text: &str) -> &str {
    text.trim().lines().last().unwrap_or_default()
}

fn deployment(name: &str, replicas: usize) -> String {
    format!(
        "apiVersion: apps/v1\nkind: Deployment\nmetadata: {{name: {name}}}\nspec:\n  replicas: \
         {replicas}\n  selector: {{matchLabels: {{app: {name}}}}}\n  template:\n    metadata: \
         {{labels: {{app: {name}}}}}\n    spec:\n      terminationGracePeriodSeconds: 1\n      \
         containers: [{{name: web, image: '{WEB_IMAGE}'}}]\n"
    )
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the previous release's binary: run `make suite NAME=upgrade`"]
async fn upgrade_rollback_and_finalize_fail_no_write_and_restart_no_container() -> Result<()> {
    let old = std::env::var_os(OLD_BINARY)
        .with_context(|| format!("set {OLD_BINARY} to the binary of the previous release"))?;
    let old = std::fs::canonicalize(&old).with_context(|| format!("{OLD_BINARY}={old:?}"))?;
    let upgrade = Box::pin(Upgrade::install(old)).await?;
    let (old, new) = (&upgrade.old, &upgrade.new);
    let finalize = async || upgrade.cluster.quorate(&["upgrade", "finalize"]).await;
    let status = upgrade.wait_healthy("a healthy cluster", |_| true).await?;
    let old_version = status["masters"][0]["newestClusterVersion"].as_u64();
    let old_version = old_version.with_context(|| format!("no cluster version in {status:#}"))?;
    let raises_version = old_version < NEW_CLUSTER_VERSION;
    upgrade.check("installed", old_version).await?;

    upgrade.switch(&MASTERS, new).await?;
    upgrade.switch(&NODES, new).await?;
    upgrade.check("upgraded", old_version).await?;

    upgrade.switch(&NODES, old).await?;
    upgrade.switch(&MASTERS, old).await?;
    upgrade.check("rolled back", old_version).await?;

    let (first, last) = MASTERS.split_at(2);
    upgrade.switch(first, new).await?;
    if raises_version {
        let refusal = finalize().await?.fails_with(last)?;
        println!("finalize with an old master: {}", last_line(&refusal));
    } else {
        has(&finalize().await?.ok()?, &["already"])?;
    }
    upgrade.switch(last, new).await?;
    upgrade.switch(&NODES, new).await?;
    upgrade.check("upgraded again", old_version).await?;

    // The second time there is nothing to do, which is no error.
    for _ in 0..2 {
        finalize().await?.ok()?;
    }
    if raises_version {
        upgrade.check_no_way_back(last[0]).await?;
    } else {
        // Finalizing changed nothing, so a rollback must still work.
        upgrade.switch(last, old).await?;
        upgrade.switch(last, new).await?;
    }
    upgrade.check("finalized", NEW_CLUSTER_VERSION).await?;
    upgrade.finish().await
}
