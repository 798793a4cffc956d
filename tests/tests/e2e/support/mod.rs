//! Helpers that tests in several folders share.

mod cluster;
pub mod manifests;

use std::net::{SocketAddr, TcpListener};
use std::time::Duration;

use anyhow::{Context as _, Result};
use kube::config::{KubeConfigOptions, Kubeconfig};
use quorate_testkit::cluster::WAIT_TIMEOUT;
use quorate_testkit::process::has;
use quorate_testkit::{http, wait_for};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::Child;

pub use cluster::ClusterExt;

pub fn free_port() -> Result<u16> {
    Ok(TcpListener::bind("127.0.0.1:0")?.local_addr()?.port())
}

pub async fn kube_client(kubeconfig: &str) -> Result<kube::Client> {
    let file = Kubeconfig::from_yaml(kubeconfig)?;
    let config = kube::Config::from_custom_kubeconfig(file, &KubeConfigOptions::default()).await?;
    Ok(kube::Client::try_from(config)?)
}

/// Gets the web image's page through a running `port-forward`, and then kills that.
pub async fn forwards_the_page(mut forward: Child) -> Result<()> {
    let mut lines = BufReader::new(forward.stdout.take().context("no output")?).lines();
    let line = tokio::time::timeout(WAIT_TIMEOUT, lines.next_line()).await.context("no port")??;
    let line = line.context("port-forward has ended")?;
    let local = line.split_whitespace().find(|word| word.starts_with("127.0.0.1:"));
    let local: SocketAddr = local.with_context(|| line.clone())?.parse()?;
    let page = async || has(&http::get(local, "/", Duration::from_secs(5)).await?, &["it works"]);
    wait_for("the page comes through the forwarded port", WAIT_TIMEOUT, page).await?;
    Ok(forward.kill().await?)
}
