//! End-to-end tests of the dashboard in Chromium. The tests themselves are in `tests/browser`,
//! written with Playwright and pytest; this starts the cluster that they share.

use std::path::PathBuf;
use std::process::{ExitCode, Stdio};
use std::sync::Arc;

use anyhow::{Context as _, Result, ensure};
use quorate_testkit::image::{WEB_IMAGE, WEB_IMAGE_2, build_web_image};
use quorate_testkit::{Options, TestCluster};
use quorate_tests::{cases, suite};
use tokio::process::Command;

fn main() -> ExitCode {
    suite::main(Options::default(), cases![the_browser_tests_pass])
}

/// The interpreter that `deploy/install-browser.sh` installs.
fn python() -> Result<PathBuf> {
    let dir = match std::env::var_os("QUORATE_BROWSER_DIR") {
        Some(dir) => PathBuf::from(dir),
        None => std::env::home_dir().context("no home directory")?.join(".cache/quorate-browser"),
    };
    let python = dir.join("bin/python");
    ensure!(python.exists(), "{} is missing; run deploy/install-browser.sh", python.display());
    Ok(python)
}

async fn the_browser_tests_pass(cluster: Arc<TestCluster>) -> Result<()> {
    build_web_image(WEB_IMAGE).await?;
    build_web_image(WEB_IMAGE_2).await?;
    let status = Command::new(python()?)
        .args(["-B", "-m", "pytest", concat!(env!("CARGO_MANIFEST_DIR"), "/browser")])
        .env("QUORATE_BIN", cluster.binary())
        .env("QUORATE_CLUSTER", cluster.dir())
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .status()
        .await
        .context("failed to run pytest")?;
    ensure!(status.success(), "pytest failed ({status}); its report is above");
    Ok(())
}
