//! End-to-end test of a workstation's kubeconfig, whose failover proxy starts on demand.

use std::fs;
use std::net::TcpListener;

use anyhow::{Context as _, Result, ensure};
use futures::future::try_join_all;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use quorate_client::{Client, ClientOptions, ClusterFile, Config};
use quorate_objects::kinds;
use quorate_test_programs::Kubectl;
use quorate_testkit::process::has;
use quorate_testkit::{Options, TestCluster};
use serde_json::Value;

use crate::support::ClusterExt as _;

#[tokio::test(flavor = "multi_thread")]
async fn kubectl_starts_its_failover_proxy() -> Result<()> {
    let cluster = TestCluster::start(Options { nodes: 0, ..Options::default() }).await?;
    let home = tempfile::tempdir()?;
    let dir = home.path().join("my cluster");
    let name = dir.to_str().context("not UTF-8")?;
    let add = ["user", "add", "ann", "--role", "edit", "-n", "kube-public", "--output-dir", name];
    cluster.ok(&add).await?;
    let text = cluster.ok(&["--cluster", name, "kubeconfig", "--failover"]).await?;
    let kubectl = Kubectl::newest(&cluster).await?.with_kubeconfig(&text)?;
    let server = ["config", "view", "--minify", "-o", "jsonpath={.clusters[0].cluster.server}"];
    let port: u16 = kubectl.ok(&server).await?.rsplit(':').next().context("no port")?.parse()?;
    let pid = || -> Result<i32> {
        Ok(fs::read_to_string(dir.join(format!("proxy/{port}.pid")))?.trim().parse()?)
    };

    // As if two masters had joined since the directory was written.
    let path = dir.join(ClusterFile::FILE_NAME);
    let mut file: Value = serde_json::from_slice(&fs::read(&path)?)?;
    file["masters"].as_array_mut().context("no masters")?.truncate(1);
    fs::write(&path, file.to_string())?;
    try_join_all((0..10).map(|_| kubectl.ok(&["get", "--raw", "/api"]))).await?;
    let first = pid()?;
    let has_all = async || {
        ensure!(ClusterFile::load(&path)?.masters.len() == 3);
        Ok(())
    };
    cluster.wait("the proxy stores the new masters", has_all).await?;

    cluster.ok(&["user", "revoke", "ann"]).await?;
    cluster.ok(&add).await?;
    cluster.wait("the new credential works", async || kubectl.ok(&["get", "cm"]).await).await?;
    ensure!(pid()? == first, "the proxy has restarted");

    kill(Pid::from_raw(first), Signal::SIGKILL)?;
    cluster.signal("m1", Signal::SIGSTOP)?;
    let created = kubectl.ok(&["create", "configmap", "note"]).await;
    cluster.signal("m1", Signal::SIGCONT)?;
    has(&created?, &["created"])?;
    ensure!(pid()? != first, "no new proxy has started");

    kubectl.ok(&["--context", "quorate-m2", "get", "configmap", "note"]).await?;
    let kubeconfig = home.path().join("config");
    fs::write(&kubeconfig, text)?;
    let config = Config::from_kubeconfig_files(&[kubeconfig], None)?;
    let client = Client::from_config(&config, ClientOptions::default())?;
    client.get(&kinds::CONFIG_MAP, config.default_namespace(), "note").await?;

    fs::remove_dir_all(&dir)?;
    let is_free = async || Ok(TcpListener::bind(("127.0.0.1", port)).map(drop)?);
    cluster.wait("the proxy exits with its directory", is_free).await
}
