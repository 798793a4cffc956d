//! Process faults for a [`TestCluster`]: signals, kills and restarts individual masters and agents,
//! skews their clocks, and sets up the proxy for network faults.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use quorate_client::ClusterFile;
use quorate_fs_util::replace_file;
use tokio::process::Command;

use crate::cluster::installed::{CLIENT_PORT, PEER_PORT};
use crate::cluster::membership::slot;
use crate::cluster::{TestCluster, WAIT_TIMEOUT};
use crate::host::Hosts;
use crate::net::links::{Destination, Links};
use crate::net::ports::PROXY_PORT_OFFSET;
use crate::process;
use crate::wait::wait_for;

/// Environment of a process whose clock can be turned: a file beside its data directory.
pub(crate) const CLOCK_FILE: (&str, &str) = ("QUORATE_CLOCK_FILE", "clock");

impl TestCluster {
    /// Process ids by name of master or node.
    pub fn pids(&self) -> Result<BTreeMap<String, i32>> {
        Ok(pids(self.file()?))
    }

    /// The last recorded process id of a master or an agent.
    pub fn pid(&self, name: &str) -> Result<i32> {
        self.pids()?.remove(name).with_context(|| format!("no {name} in this cluster"))
    }

    /// Sends a signal to a master or an agent.
    pub fn signal(&self, name: &str, signal: Signal) -> Result<()> {
        let pid = self.pid(name)?;
        ensure!(self.is_alive(pid), "{name} (process {pid}) is not running");
        kill(Pid::from_raw(pid), signal)
            .with_context(|| format!("failed to send {signal} to {name} ({pid})"))
    }

    /// Does a process run?
    pub fn runs(&self, name: &str) -> Result<bool> {
        Ok(self.pids()?.get(name).is_some_and(|pid| self.is_alive(*pid)))
    }

    /// SIGKILL, and waits until the process is gone.
    pub async fn kill(&self, name: &str) -> Result<()> {
        let pid = self.pid(name)?;
        self.signal(name, Signal::SIGKILL)?;
        self.wait_pid_exited(name, pid).await
    }

    /// Waits until a process has ended.
    pub async fn wait_exited(&self, name: &str) -> Result<()> {
        self.wait_pid_exited(name, self.pid(name)?).await
    }

    async fn wait_pid_exited(&self, name: &str, pid: i32) -> Result<()> {
        wait_for(&format!("exit of {name}"), WAIT_TIMEOUT, async || {
            ensure!(self.is_gone(pid), "process {pid} is still running");
            Ok(())
        })
        .await
        .map(drop)
    }

    /// Can the clock of a process be skewed? That needs the feature `fault-injection`.
    #[must_use]
    pub fn has_clock(&self, name: &str) -> bool {
        self.clock(name).exists()
    }

    /// Turns the wall clock of a process, and of those that are started in its place later:
    /// forward, or backward when the number is negative; with 0 it is right again.
    ///
    /// # Errors
    /// When the binary lacks the feature `fault-injection`.
    pub fn skew_clock(&self, name: &str, by_seconds: i64) -> Result<()> {
        let path = self.clock(name);
        ensure!(path.exists(), "cannot skew the clock of {name}: its binary lacks fault injection");
        Ok(replace_file(&path, format!("{by_seconds}\n").as_bytes(), 0o644)?)
    }

    fn clock(&self, name: &str) -> PathBuf {
        self.dir.join(name).join(CLOCK_FILE.1)
    }

    /// The proxy in front of the masters, when [`crate::Options::links`] asked for it.
    #[must_use]
    pub fn links(&self) -> Option<&Links> {
        self.links.as_ref()
    }

    /// The cluster as it is behind the proxy: what the processes themselves listen on.
    pub fn file_behind_links(&self) -> Result<ClusterFile> {
        let mut file = self.file()?;
        if self.installed {
            for master in &mut file.masters {
                master.url =
                    format!("https://{}:{CLIENT_PORT}", self.host(&master.name)?.address());
            }
        } else if self.links.is_some() {
            for master in &mut file.masters {
                let port = address(&master.url)?.port() - PROXY_PORT_OFFSET;
                let scheme = master.url.split("://").next().unwrap_or("http");
                master.url = format!("{scheme}://127.0.0.1:{port}");
            }
        }
        Ok(file)
    }

    /// The arguments with which [`TestCluster::start_again`] starts a process.
    pub fn command_of(&self, name: &str) -> Result<Vec<String>> {
        self.commands
            .lock()
            .get(name)
            .cloned()
            .with_context(|| format!("no {name} in this cluster"))
    }

    /// Sets them.
    pub fn remember_command<'a>(&self, name: &str, args: impl IntoIterator<Item = &'a str>) {
        self.commands.lock().insert(name.to_owned(), args.into_iter().map(str::to_owned).collect());
    }

    pub(crate) fn remember_commands(&self) -> Result<()> {
        let mut commands = self.commands.lock();
        for (name, pid) in self.pids()? {
            let line = std::fs::read_to_string(format!("/proc/{pid}/cmdline"))?;
            let args = line.split_terminator('\0').skip(1).map(str::to_owned);
            commands.insert(name, args.collect());
        }
        Ok(())
    }

    /// Starts one process again with the command line it had; [`TestCluster::heal`] starts all
    /// that do not run, and waits. Does nothing when it runs.
    pub fn start_again(&self, name: &str) -> Result<()> {
        self.start_with(name, &self.binary)
    }

    /// The same with another binary.
    pub fn start_with(&self, name: &str, binary: &Path) -> Result<()> {
        if self.runs(name)? {
            return Ok(());
        }
        let mut command = self.command(name, binary, &self.command_of(name)?)?;
        let mut child = command.spawn().with_context(|| format!("failed to start {name}"))?;
        let pid = child.id().with_context(|| format!("{name} exited immediately"))?;
        // Task "reaper": without it a killed process would stay as a zombie.
        tokio::spawn(async move { child.wait().await });
        std::fs::write(self.dir.join(name).join("pid"), format!("{pid}\n"))?;
        self.record_pid(name, pid)
    }

    /// A command that runs on the host of `name`, if it has one, and appends to its log.
    pub(crate) fn command(&self, name: &str, binary: &Path, args: &[String]) -> Result<Command> {
        let log = self.dir.join(name).join("log");
        let log = std::fs::OpenOptions::new().append(true).create(true).open(log)?;
        let mut command = match self.own_host(name) {
            Some(host) => {
                let mut command = host.command(binary);
                command.env("DOCKER_HOST", format!("unix://{}", host.socket().display()));
                command
            }
            None => Command::new(binary),
        };
        command
            .args(args)
            .envs(self.environment.iter().cloned())
            .stdin(std::process::Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .process_group(0);
        Ok(command)
    }

    /// Is a process stopped by SIGSTOP?
    #[must_use]
    pub fn is_paused(&self, name: &str) -> bool {
        self.pids().is_ok_and(|pids| pids.get(name).copied().is_some_and(process::is_stopped))
    }

    /// Copies the contents of a directory as they are at one moment, like a snapshot of a virtual
    /// machine: the process `name` that writes them is paused meanwhile, if it runs.
    pub async fn copy_files_of(&self, name: &str, from: &Path, to: &Path) -> Result<()> {
        let paused = self.signal(name, Signal::SIGSTOP).is_ok();
        let copied = async {
            wait_for(&format!("{name} is paused"), WAIT_TIMEOUT, async || {
                ensure!(self.is_paused(name) || !self.runs(name)?, "it is still running");
                Ok(())
            })
            .await?;
            let args = [OsStr::new("-RT"), "--preserve=mode".as_ref(), from.as_ref(), to.as_ref()];
            process::run("cp", &args, &[], None).await?.ok().map(drop)
        };
        let copied = copied.await;
        if paused {
            self.signal(name, Signal::SIGCONT)?;
        }
        copied
    }

    /// Writes a process id into `cluster.json`.
    fn record_pid(&self, name: &str, pid: u32) -> Result<()> {
        self.change_file(|file| {
            for list in ["masters", "nodes"] {
                let entries = file.get_mut(list).and_then(serde_json::Value::as_array_mut);
                for entry in entries.into_iter().flatten().filter(|entry| entry["name"] == name) {
                    entry["pid"] = pid.into();
                }
            }
            Ok(())
        })
    }

    /// Changes `cluster.json`, and keeps everything else of the file.
    pub(crate) fn change_file(
        &self,
        change: impl FnOnce(&mut serde_json::Value) -> Result<()>,
    ) -> Result<()> {
        let path = self.dir.join("cluster.json");
        let mut file: serde_json::Value = serde_json::from_slice(&std::fs::read(&path)?)?;
        change(&mut file)?;
        Ok(replace_file(&path, &serde_json::to_vec_pretty(&file)?, 0o644)?)
    }

    /// A process whose command line names this cluster's directory.
    pub(crate) fn is_alive(&self, pid: i32) -> bool {
        process::command_line(pid).contains(&*self.dir.to_string_lossy())
    }

    fn is_gone(&self, pid: i32) -> bool {
        let line = process::command_line(pid);
        // Somebody else's has its id by now, or it may be ending.
        let is_other = !line.is_empty() && !line.contains(&*self.dir.to_string_lossy());
        is_other || process::has_exited(pid)
    }
}

/// Proxies in front of the ports that `quorate up --port-base` will use, or of those of masters on
/// hosts; for hosts, also at the address that they have for this machine.
pub(crate) fn links_of(dir: &Path, port_base: u16, masters: u16, hosts: Option<&Hosts>) -> Links {
    let local = |port: u16| SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    let all: Vec<_> = (1..=masters).map(|number| format!("m{number}")).collect();
    let ports = (1..=masters).flat_map(|i| {
        [(i, port_base + i, CLIENT_PORT, &[][..]), (i, port_base + 100 + i, PEER_PORT, &all)]
    });
    let mut destinations = Vec::new();
    for (number, port, installed_port, callers) in ports {
        let host = hosts.and_then(|hosts| hosts.get(&format!("m{number}")));
        let real = host.map_or(local(port), |host| (host.address(), installed_port).into());
        let faces = [Some(Ipv4Addr::LOCALHOST), hosts.map(Hosts::gateway)];
        destinations.extend(faces.into_iter().flatten().map(|face| Destination {
            name: format!("m{number}"),
            advertised: SocketAddr::from((face, port + PROXY_PORT_OFFSET)),
            real,
            callers: callers.to_vec(),
        }));
    }
    let dir = dir.to_owned();
    let by_slot = |file| pids(file).into_iter().map(|(name, pid)| (slot(&name).to_owned(), pid));
    let processes = move || ClusterFile::load(&dir).map(by_slot).into_iter().flatten().collect();
    let hosts = hosts.into_iter().flat_map(Hosts::every);
    let addresses = hosts.map(|(node, host)| (IpAddr::V4(host.address()), node.to_owned()));
    Links::start(destinations, Arc::new(processes), Arc::new(addresses.collect()))
}

fn pids(file: ClusterFile) -> BTreeMap<String, i32> {
    let masters = file.masters.into_iter().map(|m| (m.name, m.pid));
    let nodes = file.nodes.into_iter().map(|n| (n.name, n.pid));
    let endpoint = file.endpoint.into_iter().map(|e| ("endpoint".to_owned(), e.pid));
    let all = masters.chain(nodes).chain(endpoint);
    all.filter_map(|(name, pid)| Some((name, i32::try_from(pid.filter(|pid| *pid != 0)?).ok()?)))
        .collect()
}

/// The address in a URL of ours.
fn address(url: &str) -> Result<SocketAddr> {
    let text = url.split_once("://").map_or(url, |(_, address)| address);
    text.parse().with_context(|| format!("{url} is not http(s)://IP:PORT"))
}
