//! Installed clusters: a [`TestCluster`] set up as in production. Runs `quorate init` on one
//! simulated host and `quorate join` on the others, each with `--no-start`, and then the commands
//! that they print.
//!
//! Every master and node has its own host. Its configuration is in `NAME/etc` under the cluster's
//! directory, and its data in `NAME/master` or `NAME/agent`. `admin/` is an administrator's copy of
//! a master's configuration, which the CLI uses and may change. The `cluster.json` next to these is
//! the test's own record.

use std::ffi::OsStr;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use quorate_client::ClusterFile;
use quorate_fs_util::replace_file;
use serde_json::{Value, json};

use crate::cluster::membership::number;
use crate::cluster::nodes;
use crate::cluster::{Options, TestCluster, WAIT_TIMEOUT};
use crate::host::{Host, Hosts};
use crate::net::ports::PROXY_PORT_OFFSET;
use crate::process::{self, Output};
use crate::wait::wait_for;

/// The port at which an installed master serves clients and agents.
pub const CLIENT_PORT: u16 = 7001;
/// The port at which it serves the other masters.
pub const PEER_PORT: u16 = 7101;
/// The host that belongs to no master and no node: see [`Options::spare_host`].
pub const SPARE_HOST: &str = "spare";
/// Directory of the administrator's settings.
const ADMIN: &str = "admin";

/// Makes the hosts of an installed cluster with `slots` masters at most.
pub(crate) async fn start_hosts(port_base: u16, slots: u16, options: &Options) -> Result<Hosts> {
    ensure!(
        !options.insecure && options.hollow == 0 && options.rebalance_max_moves == 0,
        "a cluster made by init and join uses TLS, real nodes and the default settings"
    );
    let mut hosts = Hosts::start(port_base, &nodes::names(options.nodes), &[]).await?;
    for slot in 1..=slots {
        hosts.add(&format!("m{slot}"), false).await?;
    }
    if options.spare_host {
        hosts.add(SPARE_HOST, options.nodes > 0).await?;
    }
    if options.links {
        for slot in 1..=slots {
            let name = format!("m{slot}");
            let proxy = port_base + PROXY_PORT_OFFSET + slot;
            hosts.redirect(&name, CLIENT_PORT, proxy).await?;
            hosts.redirect(&name, PEER_PORT, proxy + 100).await?;
        }
    }
    Ok(hosts)
}

impl TestCluster {
    /// Was it made by `init` and `join`?
    #[must_use]
    pub fn is_installed(&self) -> bool {
        self.installed
    }

    /// What the command line gets as `QUORATE_CLUSTER`.
    #[must_use]
    pub fn cli_dir(&self) -> PathBuf {
        if self.installed { self.dir.join(ADMIN) } else { self.dir.clone() }
    }

    /// Installs all masters and nodes with `binary`. The first node joins while there is one master
    /// only, as the agent on the first machine does.
    pub(crate) async fn install(&mut self, binary: &Path, options: &Options) -> Result<()> {
        std::fs::create_dir_all(self.cli_dir())?;
        let printed = self.set_up(binary, "m1", "m1", &["init", "--no-agent"]).await?.ok()?;
        let settings = self.dir.join("m1/etc");
        self.cluster_id = ClusterFile::load(&settings)?.cluster_id;
        for copy in [&self.dir, &self.cli_dir()] {
            symlink(settings.join("pki"), copy.join("pki"))?;
        }
        let file = json!({"cluster_id": self.cluster_id, "masters": [], "nodes": []});
        std::fs::write(self.dir.join(ClusterFile::FILE_NAME), file.to_string())?;
        self.record_master("m1", &printed).await?;
        self.start_with("m1", binary)?;
        self.wait_leader("").await?;
        let nodes = nodes::names(options.nodes);
        let (first, others) = nodes.split_at(nodes.len().min(1));
        for node in first {
            self.join_node(binary, node).await?;
        }
        for slot in 2..=options.masters {
            let name = format!("m{slot}");
            self.join_master(binary, &name).await?;
            self.start_with(&name, binary)?;
            self.wait_voter(&name).await?;
        }
        for node in others {
            self.join_node(binary, node).await?;
        }
        Ok(())
    }

    /// Runs `quorate join` for a master on the host of its slot, and does not start it.
    pub(crate) async fn join_master(&self, binary: &Path, name: &str) -> Result<()> {
        let printed = self.join(binary, name, &["--no-agent"], "master").await?;
        self.record_master(name, &printed).await
    }

    async fn join_node(&self, binary: &Path, name: &str) -> Result<()> {
        let printed = self.join(binary, name, &[], "node").await?;
        self.remember_printed(name, &printed).await?;
        let address = self.host(name)?.address().to_string();
        let entry =
            json!({"name": name, "pid": 0, "data_dir": self.data_dir(name), "address": address});
        self.append("nodes", entry)?;
        self.start_with(name, binary)
    }

    /// Returns what `quorate join` printed. It is repeated when it fails, as during an election.
    async fn join(&self, binary: &Path, name: &str, flags: &[&str], role: &str) -> Result<String> {
        let token = self.join_token(binary, role).await?;
        let args = [&["join", token.as_str()], flags].concat();
        let join = async || self.set_up(binary, name, name, &args).await?.ok();
        Ok(wait_for(&format!("{name} joins"), WAIT_TIMEOUT, join).await?.0)
    }

    async fn join_token(&self, binary: &Path, role: &str) -> Result<String> {
        let args = ["token", "create", "--role", role];
        let create = async || self.run(binary, &args, None).await?.ok();
        Ok(wait_for("a join token", WAIT_TIMEOUT, create).await?.0.trim().to_owned())
    }

    /// Runs `quorate join` once on the spare host, with a token for `role`, and starts nothing.
    ///
    /// # Errors
    /// When there is no token or no spare host; not when the join is refused.
    pub async fn join_from_spare_host(&self, role: &str, name: &str) -> Result<Output> {
        let token = self.join_token(&self.binary, role).await?;
        self.clear_spare_host()?;
        self.set_up(&self.binary, SPARE_HOST, name, &["join", &token]).await
    }

    /// Starts a copy of a node's machine on the spare host: the same name, certificates and data at
    /// another address. Its agent is killed when the result is dropped.
    pub async fn clone_node(&self, node: &str) -> Result<tokio::process::Child> {
        let (original, spare) = (self.host(node)?, self.host(SPARE_HOST)?);
        let (from, to) = (self.dir.join(node), self.clear_spare_host()?);
        for part in ["etc", "agent"] {
            self.copy_files_of(node, &from.join(part), &to.join(part)).await?;
        }
        let (old, new) = (original.address().to_string(), spare.address().to_string());
        let (from, to) = (from.display().to_string(), to.display().to_string());
        let moved = |arg: String| if arg == old { new.clone() } else { arg.replace(&from, &to) };
        let args: Vec<String> = self.command_of(node)?.into_iter().map(moved).collect();
        let mut command = self.command(SPARE_HOST, &self.binary, &args)?;
        command
            .kill_on_drop(true)
            .spawn()
            .with_context(|| format!("failed to start a clone of {node}"))
    }

    /// Removes the settings and data of whatever ran on the spare host; returns its directory.
    fn clear_spare_host(&self) -> Result<PathBuf> {
        let home = self.dir.join(SPARE_HOST);
        for part in ["etc", "agent", "master"].map(|part| home.join(part)) {
            if part.exists() {
                std::fs::remove_dir_all(part)?;
            }
        }
        std::fs::create_dir_all(&home)?;
        Ok(home)
    }

    /// `quorate init` or `quorate join` under `name`, with the host and the directory of `machine`.
    async fn set_up(
        &self,
        binary: &Path,
        machine: &str,
        name: &str,
        verb: &[&str],
    ) -> Result<Output> {
        let (host, home) = (self.host(machine)?, self.dir.join(machine));
        std::fs::create_dir_all(&home)?;
        let address = host.address().to_string();
        let (config, data) = (home.join("etc").display().to_string(), home.display().to_string());
        let identity = ["--address", &address, "--name", name, "--no-start"];
        let directories = ["--config-dir", &config, "--data-dir", &data];
        self.run_on(host, binary, &[verb, &identity, &directories].concat()).await
    }

    /// Runs a stopped process's command with another binary, and waits until it exits.
    pub async fn run_to_exit(&self, name: &str, binary: &Path) -> Result<Output> {
        self.run_on(self.host(name)?, binary, &self.command_of(name)?).await
    }

    async fn run_on(
        &self,
        host: &Host,
        binary: &Path,
        args: &[impl AsRef<OsStr>],
    ) -> Result<Output> {
        let state = self.dir.with_extension("state");
        let env = [("XDG_STATE_HOME", state.as_os_str())];
        host.run(binary, args, &env, None).await
    }

    /// Takes the one command that `init` or `join` printed as the command line of `name`.
    async fn remember_printed(&self, name: &str, printed: &str) -> Result<()> {
        let lines: Vec<&str> = printed.lines().filter_map(|line| line.strip_prefix("  ")).collect();
        ensure!(lines.len() == 1, "expected one command for {name} in {printed:?}");
        // It is quoted for a shell.
        let split = format!("printf '%s\\0' {}", lines[0]);
        let words = process::run("sh", &["-c", &split], &[], None).await?.ok()?;
        self.remember_command(name, words.split_terminator('\0').skip(1));
        Ok(())
    }

    async fn record_master(&self, name: &str, printed: &str) -> Result<()> {
        self.remember_printed(name, printed).await?;
        let newest = std::fs::read(self.dir.join(name).join("etc").join(ClusterFile::FILE_NAME))?;
        replace_file(&self.cli_dir().join(ClusterFile::FILE_NAME), &newest, 0o644)?;
        let address = self.host(name)?.address();
        let url = match self.links {
            Some(_) => SocketAddr::from((
                Ipv4Addr::LOCALHOST,
                self.port_base + PROXY_PORT_OFFSET + number(name),
            )),
            None => SocketAddr::from((address, CLIENT_PORT)),
        };
        let entry = json!({
            "name": name,
            "pid": 0,
            "url": format!("https://{url}"),
            "peer_url": format!("https://{address}:{PEER_PORT}"),
            "data_dir": self.data_dir(name),
        });
        self.append("masters", entry)
    }

    fn append(&self, list: &str, entry: Value) -> Result<()> {
        self.change_file(|file| {
            let entries = file[list].as_array_mut().with_context(|| list.to_owned())?;
            entries.push(entry);
            entries.sort_by_key(|entry| entry["name"].as_str().map(str::to_owned));
            Ok(())
        })
    }
}
