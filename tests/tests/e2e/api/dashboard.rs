//! End-to-end tests of the dashboard in Chromium. The tests themselves are in `tests/browser`,
//! written with Playwright and pytest; this starts the cluster that they share.

use std::path::absolute;
use std::process::Stdio;

use crate::cases;
use crate::suite::Case;
use anyhow::{Context as _, Result, ensure};
use quorate_test_programs::pinned;
use quorate_testkit::TestCluster;
use quorate_testkit::image::{WEB_IMAGE_2, build_web_image};
use tokio::process::Command;

/// The exit code of pytest when it has selected no test.
const NO_TESTS: i32 = 5;

// Several cases, because a busy machine needs more than the time limit of one.
pub(super) fn cases() -> Vec<Case> {
    cases![the_same_codes_are_shown_everywhere, the_other_pages_work]
}

pub(super) fn workload_cases() -> Vec<Case> {
    cases![logs_and_terminal_work, faults_are_explained, projects_are_shown]
}

async fn logs_and_terminal_work(cluster: &TestCluster) -> Result<()> {
    pytest(cluster, &["test_console.py"]).await
}

async fn faults_are_explained(cluster: &TestCluster) -> Result<()> {
    pytest(cluster, &["test_faults.py"]).await
}

async fn projects_are_shown(cluster: &TestCluster) -> Result<()> {
    pytest(cluster, &["test_projects.py"]).await
}

async fn the_same_codes_are_shown_everywhere(cluster: &TestCluster) -> Result<()> {
    pytest(cluster, &["test_health.py"]).await
}

async fn the_other_pages_work(cluster: &TestCluster) -> Result<()> {
    let others = [
        "--ignore=test_console.py",
        "--ignore=test_faults.py",
        "--ignore=test_health.py",
        "--ignore=test_projects.py",
    ];
    pytest(cluster, &others).await
}

async fn pytest(cluster: &TestCluster, selection: &[&str]) -> Result<()> {
    build_web_image(WEB_IMAGE_2).await?;
    let status = Command::new(pinned::program("python-browser")?)
        .args(["-B", "-m", "pytest"])
        .args(selection)
        .current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/browser"))
        .env("QUORATE_BIN", absolute(cluster.binary())?)
        .env("QUORATE_CLUSTER", absolute(cluster.dir())?)
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .status()
        .await
        .context("failed to run pytest")?;
    let deselected =
        status.code() == Some(NO_TESTS) && std::env::var_os("PYTEST_ADDOPTS").is_some();
    ensure!(status.success() || deselected, "pytest failed ({status}); its report is above");
    Ok(())
}
