//! The Puppet module, and the exit codes that the manual documents for other tools.

use std::path::PathBuf;

use anyhow::{Result, ensure};
use quorate_testkit::machines::{Lab, TARBALL, TIMEOUT, address};
use quorate_testkit::process::{self, Output};

use super::{BREAK_MASTER, MACHINES, REPAIR_MASTER, source, start_lab};

/// Exit codes of `puppet apply --detailed-exitcodes`.
const UNCHANGED: i32 = 0;
const CHANGED: i32 = 2;
const FAILED: i32 = 4;

const BOOTSTRAP: &str = "bootstrap => true";
const JOIN: &str = "join_token => Sensitive(file('/srv/shared/token'))";

#[tokio::test]
#[ignore = "takes minutes: run `make suite NAME=slow`"]
async fn the_puppet_module_builds_a_cluster_and_changes_nothing() -> Result<()> {
    let lab = Box::pin(start_lab()).await?;
    Box::pin(boot_with_puppet(&lab)).await?;
    Box::pin(failed_init_fails_until_repaired(&lab)).await?;
    let refused = apply(&lab, "m2", "", CHANGED | FAILED).await?;
    ensure!(refused.stderr.contains("set join_token"), "{refused}");

    lab.sh("m1", "quorate token create --role master >/srv/shared/token").await?;
    Box::pin(failed_join_is_repeated(&lab)).await?;
    // As on a reinstalled first machine, the token takes precedence.
    apply(&lab, "m3", &format!("{BOOTSTRAP}, {JOIN}"), CHANGED).await?;
    lab.healthy(&MACHINES).await?;
    for machine in MACHINES {
        let logged = lab.journal(machine).await?.contains("quorate-join-");
        let stored = lab.attempt(machine, "grep -rl quorate-join- /var/cache/puppet").await?;
        ensure!(!logged && stored.code == Some(1), "{machine} has kept the join token: {stored}");
    }

    apply(&lab, "m1", BOOTSTRAP, UNCHANGED).await?;
    apply(&lab, "m2", JOIN, UNCHANGED).await?;
    apply(&lab, "m3", "", UNCHANGED).await?;

    lab.sh("m3", "systemctl stop quorate-agent quorate-master").await?;
    apply(&lab, "m3", "", CHANGED).await?;
    lab.sh("m3", "systemctl is-active quorate-master; systemctl is-active quorate-agent").await?;
    lab.healthy(&MACHINES).await?;
    Box::pin(repeated_commands_exit_as_documented(&lab)).await
}

async fn failed_init_fails_until_repaired(lab: &Lab) -> Result<()> {
    lab.sh("m1", BREAK_MASTER).await?;
    // The first run also installs the tarball.
    for expected in [CHANGED | FAILED, FAILED] {
        let failed = apply(lab, "m1", BOOTSTRAP, expected).await?;
        ensure!(failed.stderr.contains("quorate-master fails to start"), "{failed}");
    }
    // The master now creates the cluster, so `init` cannot be repeated.
    lab.sh("m1", REPAIR_MASTER).await?;
    lab.until("m1", "quorate status").await?;
    apply(lab, "m1", BOOTSTRAP, CHANGED).await.map(drop)
}

async fn failed_join_is_repeated(lab: &Lab) -> Result<()> {
    lab.sh("m2", BREAK_MASTER).await?;
    for _ in 0..2 {
        let failed = apply(lab, "m2", JOIN, FAILED).await?;
        ensure!(failed.stderr.contains("quorate-master fails to start"), "{failed}");
    }
    lab.sh("m2", REPAIR_MASTER).await?;
    apply(lab, "m2", JOIN, CHANGED).await.map(drop)
}

async fn boot_with_puppet(lab: &Lab) -> Result<()> {
    let installer = source("tools/install/debian.sh");
    let printed = process::run_within(TIMEOUT, installer, &["puppet"], &[], None).await?.ok()?;
    let puppet = PathBuf::from(printed.trim());
    for machine in MACHINES {
        lab.add_layer(machine, &puppet).await?;
    }
    let modules = lab.scratch.path().join("modules.tar");
    let (to, from) = (modules.display().to_string(), source("deploy/puppet").display().to_string());
    process::run("tar", &["-cf", to.as_str(), "-C", from.as_str(), "quorate"], &[], None)
        .await?
        .ok()?;
    lab.share(&modules, "modules.tar").await?;
    lab.boot(&MACHINES).await?;
    lab.sh("m1", "tar -xf /srv/shared/modules.tar -C /srv/shared").await.map(drop)
}

/// Applies the class with further `parameters`, at the most verbose log level, and like a service
/// without `HOME`.
async fn apply(lab: &Lab, machine: &str, parameters: &str, expected: i32) -> Result<Output> {
    let address = address(machine)?;
    let class = format!(
        "class {{ 'quorate': package => '{TARBALL}', address => '{address}', {parameters} }}"
    );
    let line = format!(
        "env -u HOME puppet apply --debug --detailed-exitcodes --modulepath /srv/shared -e \"{class}\""
    );
    let output = lab.attempt(machine, &line).await?;
    ensure!(output.code == Some(expected), "expected exit code {expected}: {output}");
    let logged = [&output.stdout, &output.stderr].iter().any(|text| text.contains("quorate-join-"));
    ensure!(!logged, "a join token was logged: {output}");
    Ok(output)
}

async fn repeated_commands_exit_as_documented(lab: &Lab) -> Result<()> {
    for (machine, line, expected) in [
        ("m1", "quorate init --address 192.0.2.1", 1),
        ("m2", "quorate join - --address 192.0.2.2 </srv/shared/token", 0),
        ("m2", "quorate join - --address 192.0.2.2 --name other </srv/shared/token", 1),
        ("m1", "quorate wait node/m3 --for condition=Ready", 0),
        ("m3", "quorate leave", 0),
        ("m3", "quorate leave", 0),
    ] {
        let output = lab.attempt(machine, line).await?;
        ensure!(output.code == Some(expected), "expected exit code {expected}: {output}");
    }
    Ok(())
}
