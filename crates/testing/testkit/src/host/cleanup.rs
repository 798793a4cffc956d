//! Cleanup of simulated hosts: processes, containers, mounts, directories, cgroups, network
//! namespaces and links. Resources are found by name alone, so those of a killed run are removed
//! too.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use nix::mount::{MntFlags, umount2};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use quorate_node_fs::mount_table::MountTable;

use super::{limits, network};
use crate::net::ports;
use crate::process;

const NAMESPACES: &str = "/var/run/netns";
const LINKS: &str = "/sys/class/net";
pub(super) const CGROUP_ROOT: &str = "/sys/fs/cgroup";
/// Timeout for killed processes to exit.
const EXIT_TIMEOUT: Duration = Duration::from_secs(20);
/// Interval between checks whether they have exited.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A host's network namespace, as a file.
pub(super) fn namespace(name: &str) -> PathBuf {
    Path::new(NAMESPACES).join(name)
}

/// A host's directory.
pub(super) fn dir(name: &str) -> PathBuf {
    dirs().join(name)
}

fn dirs() -> PathBuf {
    std::env::temp_dir().join("quorate-hosts")
}

/// Removes the hosts of clusters whose process is gone, and what is left of this very one's
/// range of ports. Returns their names.
pub(super) fn remove_stale(own: u16) -> Result<Vec<String>> {
    let mut removed = Vec::new();
    let links = entries(Path::new(LINKS));
    let all = links.into_iter().chain(all_hosts());
    let bases: BTreeSet<u16> = all.filter_map(|name| network::base_of(&name)).collect();
    for base in bases {
        if base == own || !ports::is_reserved(base)? {
            let bridge = network::bridge(base);
            removed.extend(hosts_of(&bridge));
            remove(&bridge)?;
        }
    }
    Ok(removed)
}

/// Removes a bridge with all its hosts.
pub(super) fn remove(bridge: &str) -> Result<()> {
    let hosts = hosts_of(bridge);
    for name in &hosts {
        kill_all(name)?;
        let dir = dir(name);
        unmount_under(&dir, None)?;
        if dir.exists() {
            fs::remove_dir_all(&dir)
                .with_context(|| format!("failed to remove {}", dir.display()))?;
        }
        remove_cgroup(name);
    }
    // Before the namespaces: the kernel removes their links only later, when the next cluster
    // may already need the names.
    let prefix = format!("{bridge}.");
    for link in entries(Path::new(LINKS)) {
        if link == bridge || link.starts_with(&prefix) {
            run(&["ip", "link", "delete", &link])?;
        }
    }
    for name in hosts.iter().filter(|name| namespace(name).exists()) {
        run(&["ip", "netns", "delete", name])?;
    }
    let delete = [&["iptables", "-w", "5", "-D"], &network::accept(bridge)[..]].concat();
    while network::is_filtered() && run(&delete).is_ok() {}
    Ok(())
}

fn hosts_of(bridge: &str) -> Vec<String> {
    let prefix = format!("{bridge}-");
    all_hosts().into_iter().filter(|name| name.starts_with(&prefix)).collect()
}

fn all_hosts() -> BTreeSet<String> {
    let names = entries(Path::new(NAMESPACES)).into_iter().chain(entries(&dirs()));
    names.filter(|name| network::base_of(name).is_some()).collect()
}

fn entries(dir: &Path) -> Vec<String> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().into_string().ok()).collect()
}

/// Ends every process and container of a host, and unmounts what they had mounted.
pub(super) fn kill_all(name: &str) -> Result<()> {
    let started = Instant::now();
    loop {
        let alive = processes(name);
        if alive.is_empty() {
            break;
        }
        ensure!(
            started.elapsed() < EXIT_TIMEOUT,
            "processes {alive:?} on host {name} did not exit"
        );
        for pid in alive {
            // It may have ended meanwhile.
            let _ = kill(Pid::from_raw(pid), Signal::SIGKILL);
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    unmount_under(&dir(name), Some(&limits::disk(name)))
}

fn unmount_under(dir: &Path, except: Option<&Path>) -> Result<()> {
    let table = MountTable::own().context("failed to read the mount table")?;
    for at in table.below(dir).into_iter().filter(|at| Some(at.as_path()) != except) {
        umount2(&at, MntFlags::MNT_DETACH)
            .with_context(|| format!("failed to unmount {}", at.display()))?;
    }
    Ok(())
}

/// Processes of the host's network (daemons, agent), and those of its control group
/// (containers, which have networks of their own).
fn processes(name: &str) -> Vec<i32> {
    let network = fs::metadata(namespace(name)).ok().map(|file| file.ino());
    let is_of_host = |pid: &i32| {
        let own = fs::metadata(format!("/proc/{pid}/ns/net")).ok().map(|file| file.ino());
        let groups = fs::read_to_string(format!("/proc/{pid}/cgroup")).unwrap_or_default();
        (own.is_some() && own == network) || is_in_group(&groups, name)
    };
    let all = entries(Path::new("/proc")).into_iter().filter_map(|pid| pid.parse().ok());
    all.filter(is_of_host).filter(|pid| !process::has_exited(*pid)).collect()
}

/// Lines like `8:pids:/qrh21000-n1/0123456789ab`.
pub(super) fn is_in_group(groups: &str, name: &str) -> bool {
    groups.lines().any(|line| line.split('/').nth(1) == Some(name))
}

/// Removes a top-level cgroup and its descendants from every hierarchy.
pub(crate) fn remove_cgroup(name: &str) {
    for hierarchy in entries(Path::new(CGROUP_ROOT)).into_iter().chain([String::new()]) {
        remove_groups(&Path::new(CGROUP_ROOT).join(hierarchy).join(name));
    }
}

/// From the leaves to the root: the kernel removes empty groups only.
fn remove_groups(group: &Path) {
    for child in entries(group) {
        let child = group.join(child);
        if child.is_dir() {
            remove_groups(&child);
        }
    }
    // A group that is not there, or busy a moment longer, harms nobody.
    let _ = fs::remove_dir(group);
}

fn run(args: &[&str]) -> Result<()> {
    let output = Command::new(args[0]).args(&args[1..]).stdin(Stdio::null()).output();
    let output = output.with_context(|| format!("failed to run {}", args.join(" ")))?;
    if !output.status.success() {
        bail!("{}: {}", args.join(" "), String::from_utf8_lossy(&output.stderr).trim());
    }
    Ok(())
}
