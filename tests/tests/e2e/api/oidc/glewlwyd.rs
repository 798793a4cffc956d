//! Single sign-on with a real provider, which `tests/oidc/glewlwyd.py` runs.

use std::process::Stdio;

use anyhow::{Context as _, Result};
use quorate_testkit::cluster::WAIT_TIMEOUT;
use quorate_testkit::process::has;
use quorate_testkit::{Options, TestCluster};
use serde_json::Value;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::Command;

use super::login::Workstation;
use super::{configure, issuer};
use crate::support::{ClusterExt as _, free_port};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "downloads glewlwyd; part of the suite `slow`"]
async fn glewlwyd_logs_in() -> Result<()> {
    let cluster = TestCluster::start(Options { nodes: 0, ..Options::default() }).await?;
    let (user, port) = (Workstation::new(&cluster)?, free_port()?);
    // It stops glewlwyd and exits when its input closes.
    let mut script = Command::new("python3")
        .args([concat!(env!("CARGO_MANIFEST_DIR"), "/oidc/glewlwyd.py"), &port.to_string()])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()?;
    let mut input = script.stdin.take().context("no stdin")?;
    let mut lines = BufReader::new(script.stdout.take().context("no stdout")?).lines();
    let mut ask = async |line: String| -> Result<String> {
        input.write_all(format!("{line}\n").as_bytes()).await?;
        lines.next_line().await?.context("the script has failed")
    };
    let settings: Value = serde_json::from_str(&ask("settings".to_owned()).await?)?;
    let provider = settings["url"].as_str().zip(settings["ca"].as_str()).context("no settings")?;
    configure(&cluster, &[issuer(provider.0, provider.1)]).await?;
    let keys = ["get", "clusterconfig", "cluster", "-o", "jsonpath={.status.issuers}"];
    cluster.wait_prints(&keys, &["RS256"]).await?;
    let works = async || has(&user.run(&["get", "namespaces"]).await?.ok()?, &["kube-system"]);
    user.login(provider, "--device", &mut ask).await?;
    works().await?;

    let kid = ask("rotate".to_owned()).await?;
    let rotated = async || has(&cluster.ok(&keys).await?, &[&kid]);
    cluster.wait_within("masters fetch the new key", 2 * WAIT_TIMEOUT, rotated).await?;
    user.run(&["get", "namespaces"]).await?.fails_with(&["signing key is unknown"])?;
    user.login(provider, &format!("--port={port}"), &mut ask).await?;

    drop(input);
    script.wait().await?;
    cluster.fail_over().await?;
    cluster.wait("the login works without the provider and the leader", works).await
}
