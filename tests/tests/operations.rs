//! Follows `docs/operations.md`, and runs the Ansible role, on machines with real systemd and Docker.

#[path = "operations/lab.rs"]
mod lab;
#[path = "operations/manual.rs"]
mod manual;
#[path = "operations/walk.rs"]
mod walk;

use std::ffi::OsStr;

use anyhow::{Result, ensure};
use quorate_testkit::process;

use lab::{Lab, TIMEOUT, source};

const MACHINES: [&str; 3] = ["m1", "m2", "m3"];

#[tokio::test]
async fn the_manual_works_as_written() -> Result<()> {
    let lab = Box::pin(Lab::start()).await?;
    let result = Box::pin(walk::run(&lab)).await;
    if result.is_err() {
        lab.print_logs().await;
    }
    result
}

#[tokio::test]
async fn the_ansible_role_builds_a_cluster_and_then_changes_nothing() -> Result<()> {
    let lab = Box::pin(Lab::start()).await?;
    lab.boot(&MACHINES).await?;
    let first = playbook(&lab).await?;
    ensure!(!first.contains("quorate-join-"), "a join token was logged:\n{first}");
    lab.healthy(&MACHINES).await?;

    let second = playbook(&lab).await?;
    ensure!(second.matches(" changed=0 ").count() == MACHINES.len(), "{second}");
    Ok(())
}

/// Runs the example playbook, and returns its log with the results of all tasks.
async fn playbook(lab: &Lab) -> Result<String> {
    let program = lab::tool("install-ansible.sh").await?;
    let args = [
        "--verbose".to_owned(),
        format!("--inventory={}", source("tests/tests/operations/inventory.yml").display()),
        format!("--extra-vars=quorate_package={}", lab.tarball().display()),
        source("deploy/ansible/site.yml").display().to_string(),
    ];
    let env = [
        ("QUORATE_LAB", OsStr::new(&lab.id)),
        ("ANSIBLE_HOME", lab.scratch.path().as_os_str()),
        ("LC_ALL", OsStr::new("C.UTF-8")),
    ];
    Box::pin(process::run_within(TIMEOUT, program, &args, &env, None)).await?.ok()
}
