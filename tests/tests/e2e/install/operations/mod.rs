//! Follows the manual, and runs the Ansible role and the Puppet module, on machines with real systemd
//! and Docker.

mod manual;
mod puppet;
mod walk;

use std::ffi::OsStr;
use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};
use quorate_test_programs::pinned;
use quorate_testkit::machines::{Lab, TIMEOUT};
use quorate_testkit::process;

const MACHINES: [&str; 3] = ["m1", "m2", "m3"];

/// Makes a machine's master fail at every start, also if its unit is not installed yet.
const BREAK_MASTER: &str = "cd /etc/systemd/system; mkdir quorate-master.service.d; \
    printf '%s\\n' '[Service]' ExecStartPre=/bin/false >quorate-master.service.d/broken.conf";
const REPAIR_MASTER: &str =
    "rm -r /etc/systemd/system/quorate-master.service.d; systemctl daemon-reload";

/// A path in the repository.
fn source(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path)
}

/// A lab with a release tarball of the binary under test.
async fn start_lab() -> Result<Lab> {
    let lab = Lab::start(&source(""))?;
    lab.share_release(&process::binary()?).await?;
    Ok(lab)
}

#[tokio::test]
#[ignore = "takes minutes: run `make suite NAME=slow`"]
async fn the_manual_works_as_written() -> Result<()> {
    let lab = Box::pin(start_lab()).await?;
    let result = Box::pin(walk::run(&lab)).await;
    if result.is_err() {
        lab.print_logs().await;
    }
    result
}

#[tokio::test]
#[ignore = "takes minutes: run `make suite NAME=slow`"]
async fn the_ansible_role_builds_a_cluster_changes_nothing_and_reboots() -> Result<()> {
    let lab = Box::pin(start_lab()).await?;
    lab.boot(&MACHINES).await?;
    lab.sh("m3", BREAK_MASTER).await?;
    for _ in 0..2 {
        let failed = playbook(&lab, "site.yml").await?;
        let reported = failed.stdout.contains("quorate-master fails to start");
        ensure!(failed.code != Some(0) && reported, "{failed}");
        ensure!(!failed.stdout.contains("quorate-join-"), "a join token was logged: {failed}");
    }
    lab.sh("m3", REPAIR_MASTER).await?;
    lab.sh("m2", "systemctl stop quorate-agent").await?;
    let first = playbook(&lab, "site.yml").await?.ok()?;
    ensure!(!first.contains("quorate-join-"), "a join token was logged:\n{first}");
    lab.healthy(&MACHINES).await?;

    let second = playbook(&lab, "site.yml").await?.ok()?;
    ensure!(second.matches(" changed=0 ").count() == MACHINES.len(), "{second}");
    Box::pin(only_a_healthy_cluster_reboots_the_machine_that_is_due(&lab)).await
}

async fn only_a_healthy_cluster_reboots_the_machine_that_is_due(lab: &Lab) -> Result<()> {
    let boot_ids = async || {
        let read = |machine| lab.sh(machine, "cat /proc/sys/kernel/random/boot_id");
        futures::future::try_join_all(MACHINES.map(read)).await
    };
    let before = boot_ids().await?;
    lab.sh("m1", "touch /var/run/reboot-required").await?;
    lab.sh("m3", "systemctl stop quorate-master").await?;
    let refused = playbook(lab, "reboot.yml").await?;
    ensure!(refused.code != Some(0) && refused.stdout.contains("m1 was not rebooted"), "{refused}");
    ensure!(boot_ids().await? == before);

    lab.sh("m3", "systemctl start quorate-master").await?;
    lab.healthy(&MACHINES).await?;
    playbook(lab, "reboot.yml").await?.ok()?;
    let status = lab.attempt("m1", "quorate status -o json").await?.json()?;
    ensure!(status["health"] == "healthy", "the playbook did not wait: {status}");
    let after = boot_ids().await?;
    ensure!(after[0] != before[0] && after[1..] == before[1..], "{before:?}, then {after:?}");
    Ok(())
}

/// Runs an example playbook. Its output has the results of all tasks.
async fn playbook(lab: &Lab, name: &str) -> Result<process::Output> {
    let program = pinned::program("ansible")?;
    let args = [
        "--verbose".to_owned(),
        format!(
            "--inventory={}",
            source("tests/tests/e2e/install/operations/inventory.yml").display()
        ),
        format!("--extra-vars=quorate_package={}", lab.tarball().display()),
        source("deploy/ansible").join(name).display().to_string(),
    ];
    let env = [
        ("QUORATE_LAB", OsStr::new(&lab.id)),
        ("ANSIBLE_HOME", lab.scratch.path().as_os_str()),
        ("LC_ALL", OsStr::new("C.UTF-8")),
    ];
    Box::pin(process::run_within(TIMEOUT, program, &args, &env, None)).await
}
