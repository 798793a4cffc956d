//! Simulated hosts: [`Hosts`] runs the machines of a cluster on the local one. Each host is a
//! network namespace with its own address on a bridge, its own Docker daemon, and a link that can
//! be cut.
//!
//! Masters run on the local loopback interface, or on hosts too (see [`crate::installed`]). A host
//! dials the addresses that masters advertise. Its packets are redirected over its link to the
//! bridge, where the fault-injection proxy also listens and identifies the host by its address (see
//! [`crate::links`]).
//!
//! Every resource of a host is named after its cluster's port range, which stays locked while the
//! cluster exists. A resource named after an unlocked range was left by a killed process, and the
//! next run removes it.

pub(crate) mod cleanup;
mod docker;
mod limits;
mod mounts;
mod network;

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::net::Ipv4Addr;
use std::path::PathBuf;

use anyhow::{Context as _, Result, ensure};
use tokio::process::Command;

use crate::process;
use docker::Engine;
pub use limits::HostLimits;

/// What it takes, and which package of Debian has it.
const PROGRAMS: [(&str, &str); 7] = [
    ("ip", "iproute2"),
    ("iptables", "iptables"),
    ("nsenter", "util-linux"),
    ("sysctl", "procps"),
    ("containerd", "containerd"),
    ("dockerd", "docker.io"),
    ("docker", "docker-cli"),
];

/// The hosts of one cluster. Dropping it removes them with all that runs there.
#[derive(Debug)]
pub struct Hosts {
    bridge: String,
    gateway: Ipv4Addr,
    limits: Option<HostLimits>,
    by_node: BTreeMap<String, Host>,
    /// Hosts that are not nodes.
    others: BTreeMap<String, Host>,
}

impl Hosts {
    /// Makes a host for each node and starts its daemon. `base` is the cluster's range of ports,
    /// `ports` are those of masters that hosts must reach.
    ///
    /// # Errors
    /// When a program is missing, or this process may not do it.
    pub async fn start(base: u16, nodes: &[String], ports: &[u16]) -> Result<Self> {
        Self::start_limited(base, nodes, ports, None).await
    }

    /// [`Self::start`], optionally with hosts of a limited size.
    pub(crate) async fn start_limited(
        base: u16,
        nodes: &[String],
        ports: &[u16],
        limits: Option<HostLimits>,
    ) -> Result<Self> {
        check_programs()?;
        let bridge = network::bridge(base);
        let stale = tokio::task::spawn_blocking(move || cleanup::remove_stale(base)).await??;
        for name in stale {
            eprintln!("removed the host {name}, which an earlier run left behind");
        }
        let gateway = network::gateway(base);
        // From here on, dropping it cleans up.
        let mut hosts =
            Self { bridge, gateway, limits, by_node: BTreeMap::new(), others: BTreeMap::new() };
        network::make_bridge(&hosts.bridge, gateway).await?;
        for node in nodes {
            let host = hosts.make(node, true, ports).await?;
            hosts.by_node.insert(node.clone(), host);
        }
        Ok(hosts)
    }

    /// Adds a host that is not a node, with or without a Docker daemon.
    pub(crate) async fn add(&mut self, name: &str, has_docker: bool) -> Result<()> {
        let host = self.make(name, has_docker, &[]).await?;
        self.others.insert(name.to_owned(), host);
        Ok(())
    }

    async fn make(&self, name: &str, has_docker: bool, ports: &[u16]) -> Result<Host> {
        let number = u8::try_from(self.every().count() + 1).context("too many hosts")?;
        let name = format!("{}-{name}", self.bridge);
        let host = Host {
            link: format!("{}.{number}", self.bridge),
            address: network::address(self.gateway, number),
            // By turns, so that both ways of Docker to come back are met.
            engine: Engine::new(&name, number % 2 == 0)?,
            has_docker,
            limited: self.limits.is_some(),
            name,
        };
        std::fs::create_dir_all(limits::cgroup(&host.name))
            .context("failed to create a host's cgroup")?;
        if let Some(limits) = self.limits {
            limits.apply(&host.name).await?;
        }
        network::make(&host, &self.bridge, self.gateway, ports).await?;
        host.create_mounts().await?;
        host.start_docker().await?;
        Ok(host)
    }

    /// Sends what all other hosts send to a port of the host `name` to a port of this machine.
    pub(crate) async fn redirect(&self, name: &str, port: u16, to_port: u16) -> Result<()> {
        let address = self.get(name).with_context(|| format!("no host {name}"))?.address;
        for (_, host) in self.every().filter(|(other, _)| *other != name) {
            network::redirect(host, (address, port), (self.gateway, to_port)).await?;
        }
        Ok(())
    }

    /// A host by its name.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&Host> {
        self.by_node.get(name).or_else(|| self.others.get(name))
    }

    /// All hosts by name, of nodes or not.
    pub(crate) fn every(&self) -> impl Iterator<Item = (&str, &Host)> {
        self.by_node.iter().chain(&self.others).map(|(name, host)| (name.as_str(), host))
    }

    /// All hosts by node.
    pub fn all(&self) -> impl Iterator<Item = (&str, &Host)> {
        self.by_node.iter().map(|(node, host)| (node.as_str(), host))
    }

    /// This machine, as hosts see it.
    #[must_use]
    pub fn gateway(&self) -> Ipv4Addr {
        self.gateway
    }
}

impl Drop for Hosts {
    fn drop(&mut self) {
        if let Err(error) = cleanup::remove(&self.bridge) {
            eprintln!("failed to remove the hosts of {}: {error:#}", self.bridge);
        }
    }
}

/// One host.
#[derive(Debug)]
pub struct Host {
    /// Of its network namespace, of its directory, and of the control group of its containers.
    name: String,
    /// This machine's end of its link.
    link: String,
    address: Ipv4Addr,
    engine: Engine,
    has_docker: bool,
    limited: bool,
}

impl Host {
    /// Its address.
    #[must_use]
    pub fn address(&self) -> Ipv4Addr {
        self.address
    }

    /// Its daemon.
    #[must_use]
    pub fn daemon(&self) -> crate::docker::Daemon {
        self.engine.client()
    }

    /// Where its daemon listens.
    #[must_use]
    pub fn socket(&self) -> PathBuf {
        self.engine.socket()
    }

    /// The data directory for its agent, if it has a disk of its own.
    pub(crate) fn agent_dir(&self) -> Option<PathBuf> {
        self.limited.then(|| limits::disk(&self.name).join("agent"))
    }

    /// Do its containers outlive its daemon (Docker's option `live-restore`)?
    #[must_use]
    pub fn keeps_containers(&self) -> bool {
        self.engine.live_restore
    }

    /// A command that runs on this host. Its process id is that of the program itself.
    #[must_use]
    pub fn command(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new("nsenter");
        // Not `ip netns exec`, which hides the mounts of control groups.
        command.arg(format!("--net={}", cleanup::namespace(&self.name).display()));
        if self.has_docker {
            command.arg(format!("--mount={}", mounts::namespace(&self.name).display()));
            // Entering a mount namespace resets the working directory.
            let dir = std::env::current_dir().unwrap_or_else(|_| PathBuf::from("/"));
            command.args(["env", "--chdir"]).arg(dir);
        }
        command.arg(program);
        // An agent keeps its pods in the host's cgroup.
        command.env("QUORATE_CGROUP_ROOT", format!("/{}", self.name));
        command
    }

    /// Runs a program on this host, like [`process::run`].
    pub async fn run(
        &self,
        program: impl AsRef<OsStr>,
        args: &[impl AsRef<OsStr>],
        env: &[(&str, &OsStr)],
        input: Option<&str>,
    ) -> Result<process::Output> {
        let mut command = self.command(program);
        let command = command.args(args).as_std();
        let args: Vec<&OsStr> = command.get_args().collect();
        process::run(command.get_program(), &args, env, input).await
    }

    /// A master's host keeps this machine's mounts, through which the chaos harness swaps its disk.
    async fn create_mounts(&self) -> Result<()> {
        if self.has_docker { mounts::create(self).await } else { Ok(()) }
    }

    /// Starts the daemon if it has one that does not run, and waits until it answers.
    pub async fn start_docker(&self) -> Result<()> {
        if self.has_docker { self.engine.start(self).await } else { Ok(()) }
    }

    /// Adds a firewall rule that answers this host's packets to a port of `to` with a TCP reset.
    pub async fn reject(&self, to: &Self, port: u16) -> Result<()> {
        network::reject(self, "-A", (to.address, port)).await
    }

    /// Removes that rule.
    pub async fn stop_rejecting(&self, to: &Self, port: u16) -> Result<()> {
        network::reject(self, "-D", (to.address, port)).await
    }

    /// SIGKILL of the daemon and of containerd; containers run on meanwhile.
    pub async fn kill_docker(&self) -> Result<()> {
        self.engine.kill().await
    }

    /// SIGSTOP of the daemon and of containerd: connections are taken, and nothing answers.
    pub fn pause_docker(&self) -> Result<()> {
        self.engine.pause()
    }

    /// SIGCONT. Does nothing when it runs, or not at all.
    pub fn continue_docker(&self) {
        self.engine.resume();
    }

    /// Everything on it ends at once, as when the power fails: all processes and containers, and
    /// what would be in memory only.
    pub async fn cut_power(&self) -> Result<()> {
        let name = self.name.clone();
        tokio::task::spawn_blocking(move || cleanup::kill_all(&name)).await??;
        self.engine.clear_runtime_state()?;
        self.create_mounts().await
    }

    /// Cuts its link, as pulling the cable would.
    pub async fn unplug(&self) -> Result<()> {
        network::set_link(&self.link, "down").await
    }

    /// Heals its link.
    pub async fn plug(&self) -> Result<()> {
        network::set_link(&self.link, "up").await
    }
}

fn check_programs() -> Result<()> {
    ensure!(
        nix::unistd::geteuid().is_root(),
        "simulated hosts need root to create network namespaces and start Docker daemons"
    );
    let path = std::env::var_os("PATH").unwrap_or_default();
    let is_there =
        |program: &str| std::env::split_paths(&path).any(|dir| dir.join(program).is_file());
    let missing = PROGRAMS.iter().find(|(program, _)| !is_there(program));
    if let Some((program, package)) = missing {
        anyhow::bail!("simulated hosts need {program}, which is not in PATH (package {package})");
    }
    Ok(())
}

/// Runs a tool of the system that must succeed.
async fn tool(args: &[&str]) -> Result<()> {
    let (program, args) = args.split_first().context("no program")?;
    process::run(program, args, &[], None).await?.ok().map(drop)
}

#[cfg(test)]
#[path = "host_test.rs"]
mod tests;
