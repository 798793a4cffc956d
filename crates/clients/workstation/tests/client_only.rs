//! End-to-end test of what the client-only binary does differently from the full one.

use std::fs;

use anyhow::Result;
use quorate_testkit::{Options, TestCluster, process};

#[tokio::test(flavor = "multi_thread")]
async fn restores_without_reading_snapshots() -> Result<()> {
    let cluster =
        TestCluster::start(Options { masters: 1, nodes: 0, ..Options::default() }).await?;
    let selection = format!("--cluster={}", cluster.dir().display());
    let client = async |args: &[&str]| {
        let args = [&[selection.as_str()][..], args].concat();
        process::run(env!("CARGO_BIN_EXE_quorate-client"), &args, &[], None).await
    };
    let dir = tempfile::tempdir()?;
    let file = dir.path().join("snapshot").display().to_string();

    client(&["restore", &file]).await?.fails_with(&["cannot read", &file])?;
    client(&["snapshot", "save", &file]).await?.ok()?;
    client(&["snapshot", "verify", &file]).await?.fails_with(&["client-only"])?;
    client(&["doctor"]).await?.fails_with(&["client-only"])?;
    client(&["create", "namespace", "later"]).await?.ok()?;

    let intact = fs::read(&file)?;
    fs::write(&file, &intact[..intact.len() - 1])?;
    client(&["restore", &file]).await?.fails_with(&["from server"])?;
    client(&["get", "namespace", "later"]).await?.ok()?;

    fs::write(&file, intact)?;
    process::has(&client(&["restore", &file]).await?.ok()?, &["restored the snapshot"])
}
