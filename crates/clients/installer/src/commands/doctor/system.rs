//! Operating system checks: Docker, programs, kernel features and clock synchronization.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use quorate_objects::docker_snap;
use tokio::process::Command;
use tokio::time::timeout;

use super::finding::{Finding, Level};
use crate::local::docker;
use crate::machine::SHUTDOWN_UNIT;

/// Keeps the preflight checks under a second.
const TIMEDATECTL_TIMEOUT: Duration = Duration::from_millis(700);
/// Programs that the agent runs, with their Debian packages.
const PROGRAMS: [(&str, &str); 2] = [("nft", "nftables"), ("iptables", "iptables")];
/// Programs that only some features need, with those features. Each is its own Debian package.
const OPTIONAL_PROGRAMS: [(&str, &str); 2] =
    [("restic", "volume backups and restores"), ("rsync", "volume moves")];
/// Kernel modules, with what needs them.
const MODULES: [(&str, &str); 4] = [
    ("br_netfilter", "Services and NetworkPolicies between pods on one node"),
    ("nf_tables", "Services and NetworkPolicies"),
    // It stands for the other xt modules, which are in the same package.
    ("xt_conntrack", "the iptables rules of Docker and the agent"),
    ("vxlan", "pod traffic between nodes"),
];

/// Runs a program, and returns its standard output if it succeeds in time.
pub async fn output(program: &str, args: &[&str], limit: Duration) -> Option<String> {
    let mut command = Command::new(program);
    command.args(args).stdin(Stdio::null()).kill_on_drop(true);
    let output = timeout(limit, command.output()).await.ok()?.ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Checks that systemd will let the agent stop the pods before a reboot.
pub async fn graceful_shutdown() -> Finding {
    let holds = async |query, unit| {
        output("systemctl", &[query, unit], Duration::from_secs(5)).await.is_some()
    };
    if !holds("is-active", "docker.service").await {
        return Finding::skipped("shutdown", "docker.service is not running");
    }
    for query in ["is-active", "is-enabled"] {
        if !holds(query, SHUTDOWN_UNIT).await {
            return Finding::warning(
                "shutdown",
                format!(
                    "{SHUTDOWN_UNIT} is off, so a reboot may fail requests and skip preStop hooks"
                ),
                format!(
                    "install this release's units (\"Upgrade\" in docs/operations.md), and run \
                     `systemctl enable --now {SHUTDOWN_UNIT}`"
                ),
            );
        }
    }
    Finding::ok("shutdown", "pods stop gracefully before a reboot or a restart of Docker")
}

/// Checks that the Docker daemon answers and is not the snap; it is a failure if the daemon is
/// `required` now.
pub async fn docker(address: &str, required: bool) -> Finding {
    const CHECK: &str = "docker";
    let Some(socket) = address.strip_prefix("unix://") else {
        return Finding::skipped(CHECK, "the daemon is not on a local socket");
    };
    let level = if required { Level::Failure } else { Level::Warning };
    if let Some(message) = docker::unavailable(address).await {
        let remedy =
            "install and start Docker, or pass --no-agent to `init` or `join` to run only a master";
        return Finding::new(CHECK, level, message, remedy);
    }
    let info = docker::info(socket).await;
    let field = |name: &str| info[name].as_str().unwrap_or_default();
    if docker_snap::is_snap(field("DockerRootDir"), field("OperatingSystem")) {
        return Finding::new(CHECK, level, docker_snap::PROBLEM, docker_snap::REMEDY);
    }
    Finding::ok(CHECK, format!("Docker answers at {address}"))
}

/// Whether the program is on the `PATH` or in a system directory.
pub fn has_program(name: &str) -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let system = ["/usr/sbin", "/sbin"].map(PathBuf::from);
    let dirs: Vec<PathBuf> = std::env::split_paths(&path).chain(system).collect();
    dirs.iter().any(|dir| dir.join(name).is_file())
}

/// Checks the programs and kernel features that pod networking and volumes need.
pub fn node_requirements() -> Vec<Finding> {
    const CHECK: &str = "programs";
    let required = PROGRAMS.map(|(name, package)| {
        let message = format!("{name} is not installed, and pod networking needs it");
        (name, Finding::warning(CHECK, message, format!("install the package {package}")))
    });
    let optional = OPTIONAL_PROGRAMS.map(|(name, purpose)| {
        (name, Finding::skipped(CHECK, format!("{name} is not installed; {purpose} need it")))
    });
    let programs = required.into_iter().chain(optional).map(|(name, missing)| {
        if has_program(name) { Finding::ok(CHECK, format!("{name} is installed")) } else { missing }
    });
    programs.chain(kernel(Path::new("/"))).collect()
}

/// The lists of the running kernel's built-in and loadable modules; empty if there are none.
fn module_index(root: &Path) -> String {
    let read = |path: &str| fs::read_to_string(root.join(path)).unwrap_or_default();
    let release = read("proc/sys/kernel/osrelease");
    let index = |name: &str| read(&format!("lib/modules/{}/{name}", release.trim()));
    [index("modules.builtin"), index("modules.dep")].concat()
}

/// Whether the kernel has WireGuard, or can load it.
pub fn has_wireguard_module(root: &Path) -> bool {
    root.join("sys/module/wireguard").exists() || module_index(root).contains("/wireguard.ko")
}

/// `root` is the root of the file system.
fn kernel(root: &Path) -> Vec<Finding> {
    const CHECK: &str = "kernel";
    let read = |path: &str| fs::read_to_string(root.join(path)).unwrap_or_default();
    let available = module_index(root);
    let module = |(name, purpose): (&str, &str)| {
        let loaded = root.join("sys/module").join(name).exists()
            || (name == "br_netfilter" && root.join("proc/sys/net/bridge").exists());
        if loaded || available.contains(&format!("/{name}.ko")) {
            Finding::ok(CHECK, format!("{name} is available"))
        } else if available.is_empty() {
            Finding::skipped(CHECK, format!("{name} may be built in: there is no module index"))
        } else {
            let message = format!("the module {name} is missing; it is needed for {purpose}");
            let remedy = "install the module package of the running kernel: kernel-modules-extra on \
                          RHEL and its relatives, linux-modules-extra on Ubuntu";
            Finding::warning(CHECK, message, remedy)
        }
    };
    let mut findings = MODULES.map(module).to_vec();
    if read("proc/sys/net/ipv4/ip_forward").trim() == "0" {
        findings.push(Finding::warning(
            CHECK,
            "IP forwarding is off, so pods cannot reach other machines",
            "set net.ipv4.ip_forward=1 with sysctl, and in /etc/sysctl.d",
        ));
    }
    findings
}

/// Asks systemd whether the clock is synchronized.
pub async fn clock() -> Finding {
    const CHECK: &str = "clock";
    let args = ["show", "--property=NTPSynchronized", "--value"];
    match output("timedatectl", &args, TIMEDATECTL_TIMEOUT).await.as_deref().map(str::trim) {
        Some("yes") => Finding::ok(CHECK, "the clock is synchronized"),
        Some("no") => Finding::warning(
            CHECK,
            "the clock is not synchronized, and certificates and tokens have validity periods",
            "run `timedatectl set-ntp true`, or install chrony",
        ),
        _ => Finding::skipped(CHECK, "timedatectl does not report the synchronization state"),
    }
}

#[cfg(test)]
#[path = "system_test.rs"]
mod tests;
