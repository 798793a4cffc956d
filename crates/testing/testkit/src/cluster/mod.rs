//! Test cluster: [`TestCluster`] starts a local cluster of real processes, heals it after injected
//! faults, and removes it when dropped.

mod faults;
pub mod installed;
mod leftovers;
pub mod membership;
mod nodes;
mod state;

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use k8s_openapi::api::core::v1::Node;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use parking_lot::Mutex;
use quorate_client::{ClusterFile, ListOptions};
use quorate_objects::node;

use crate::host::{HostLimits, Hosts};
use crate::net::links::Links;
use crate::net::ports::{PROXY_PORT_OFFSET, PortBase};
use crate::process::{self, Output};
use faults::{CLOCK_FILE, links_of};
use nodes::CLUSTER_LABEL;
pub use state::{is_serving, name, node_of};

/// Timeout of waits on a healthy cluster. It is generous, so that a busy machine does not fail a
/// test.
pub const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

/// What to start.
#[derive(Debug, Clone)]
pub struct Options {
    /// Number of masters.
    pub masters: u16,
    /// Number of nodes.
    pub nodes: u16,
    /// Give each node a host of its own, with a Docker daemon, instead of this machine's: see
    /// [`crate::host`]. Needs root, `links` and `insecure`.
    pub own_docker: bool,
    /// With `own_docker`: the disk and memory of each host.
    pub host_limits: Option<HostLimits>,
    /// Build it with `quorate init` and `quorate join`, every master and node on a host of its own:
    /// see [`crate::installed`]. Needs root.
    pub installed: bool,
    /// With `installed`: one more host, for machines that should not be there.
    pub spare_host: bool,
    /// Number of hollow nodes, all of one process.
    pub hollow: u32,
    /// The pod CIDR of `quorate up`, whose default has room for 256 nodes.
    pub pod_cidr: Option<&'static str>,
    /// Plain HTTP instead of mutual TLS.
    pub insecure: bool,
    /// Pods that may be moving at the same time to even out nodes; 0: none is ever moved.
    pub rebalance_max_moves: u16,
    /// Put a proxy in front of every master: see [`TestCluster::links`].
    pub links: bool,
    /// Keep ports for one more master: see [`TestCluster::new_slot`].
    pub spare_slot: bool,
    /// Processes built with fault injection have clocks that can be skewed: see
    /// [`TestCluster::skew_clock`].
    pub clocks: bool,
    /// The binary under test, when not [`process::binary`].
    pub binary: Option<PathBuf>,
    /// The binary that starts the cluster, when not the one under test: every process that is
    /// started again afterwards is of the latter. An upgrade, that is.
    pub first_binary: Option<PathBuf>,
    /// Environment of the processes, beyond what this one has.
    pub environment: Vec<(String, String)>,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            masters: 3,
            nodes: 2,
            own_docker: false,
            host_limits: None,
            installed: false,
            spare_host: false,
            hollow: 0,
            pod_cidr: None,
            insecure: false,
            rebalance_max_moves: 0,
            links: false,
            spare_slot: false,
            clocks: false,
            binary: None,
            first_binary: None,
            environment: Vec::new(),
        }
    }
}

/// A running cluster. Dropping it stops it and removes its containers.
#[derive(Debug)]
pub struct TestCluster {
    pub(crate) binary: PathBuf,
    pub(crate) dir: PathBuf,
    pub(crate) cluster_id: String,
    pub(crate) environment: Vec<(String, String)>,
    pub(crate) links: Option<Links>,
    /// Before the directory: what runs there ends first.
    pub(crate) hosts: Option<Hosts>,
    pub(crate) installed: bool,
    pub(crate) port_base: u16,
    /// Number of masters at the start.
    pub(crate) first_masters: u16,
    pub(crate) spare_slot: bool,
    /// Somebody else's is neither stopped nor removed.
    owned: bool,
    /// Command lines of the processes as they were started.
    pub(crate) commands: Mutex<BTreeMap<String, Vec<String>>>,
    _ports: Option<PortBase>,
    _temp: Option<tempfile::TempDir>,
}

impl TestCluster {
    /// Starts a cluster in a temporary directory, on ports of its own, and waits until a master
    /// leads and all nodes are ready.
    ///
    /// # Errors
    /// When it does not come up; the error carries what `quorate up` and the logs say.
    pub async fn start(options: Options) -> Result<Self> {
        let temp = tempfile::Builder::new().prefix("quorate-test-").tempdir()?;
        let ports = PortBase::reserve(options.masters + u16::from(options.spare_slot))?;
        let dir = temp.path().join("cluster");
        let mut cluster = Self::start_in(&dir, ports.number(), options).await?;
        cluster._ports = Some(ports);
        cluster._temp = Some(temp);
        Ok(cluster)
    }

    /// Starts a cluster in `dir` on `port_base`, and waits until it is ready.
    pub async fn start_in(dir: &Path, port_base: u16, options: Options) -> Result<Self> {
        let binary = options.binary.clone().map_or_else(process::binary, Ok)?;
        let first = options.first_binary.as_ref().unwrap_or(&binary).clone();
        let slots = options.masters + u16::from(options.spare_slot);
        let mut environment = options.environment.clone();
        if options.clocks {
            environment.push((CLOCK_FILE.0.to_owned(), CLOCK_FILE.1.to_owned()));
        }
        let hosts = nodes::start_hosts(port_base, slots, &options).await?;
        let mut cluster = Self {
            binary,
            dir: dir.to_owned(),
            cluster_id: String::new(),
            links: options.links.then(|| links_of(dir, port_base, slots, hosts.as_ref())),
            hosts,
            installed: options.installed,
            port_base,
            first_masters: options.masters,
            spare_slot: options.spare_slot,
            owned: true,
            environment,
            commands: Mutex::default(),
            _ports: None,
            _temp: None,
        };
        // From here on, dropping `cluster` cleans up.
        if options.installed {
            let installed = Box::pin(cluster.install(&first, &options)).await;
            installed.with_context(|| cluster.logs())?;
        } else {
            cluster.first_up(&first, &options).await?;
        }
        cluster.wait_ready().await?;
        Ok(cluster)
    }

    /// Makes the cluster with `quorate up` of `binary`.
    async fn first_up(&mut self, binary: &Path, options: &Options) -> Result<()> {
        let port_base = self.port_base;
        // `up` starts agents on this machine only.
        let nodes = if options.own_docker { 0 } else { options.nodes };
        let numbers = [options.masters, nodes, port_base, port_base + PROXY_PORT_OFFSET]
            .map(|n| n.to_string());
        let [masters, nodes, base, public] = numbers.each_ref().map(String::as_str);
        let hollow = options.hollow.to_string();
        let mut args = vec!["--masters", masters, "--nodes", nodes, "--port-base", base];
        if options.hollow > 0 {
            args.extend(["--hollow", &hollow, "--wait", "300s"]);
        }
        if let Some(cidr) = options.pod_cidr {
            args.extend(["--pod-cidr", cidr]);
        }
        if options.insecure {
            args.push("--insecure");
        }
        let moves = options.rebalance_max_moves.to_string();
        if options.rebalance_max_moves > 0 {
            args.extend(["--rebalance-max-moves", &moves]);
        }
        if options.links {
            args.extend(["--advertise-base", public]);
        }
        let up = self.up(binary, &args).await;
        self.cluster_id = self.file().map(|file| file.cluster_id).unwrap_or_default();
        up?;
        self.remember_commands()?;
        self.start_on_hosts().await
    }

    /// A local cluster that runs already, started by `quorate up --dir`. Dropping this value
    /// leaves it running.
    ///
    /// # Errors
    /// When the directory has no cluster, or one of its processes does not run.
    pub fn attach(dir: &Path) -> Result<Self> {
        let dir = std::fs::canonicalize(dir)
            .with_context(|| format!("failed to open the cluster directory {}", dir.display()))?;
        let cluster = Self {
            binary: process::binary()?,
            cluster_id: ClusterFile::load(&dir)?.cluster_id,
            dir,
            links: None,
            hosts: None,
            installed: false,
            port_base: 0,
            first_masters: 0,
            spare_slot: false,
            owned: false,
            environment: Vec::new(),
            commands: Mutex::default(),
            _ports: None,
            _temp: None,
        };
        let mut idle = cluster.pids()?;
        idle.retain(|_, pid| !cluster.is_alive(*pid));
        let idle: Vec<String> = idle.into_keys().collect();
        let dir = cluster.dir.display();
        ensure!(
            idle.is_empty(),
            "the cluster in {dir} has stopped processes: {}; start them with `quorate up --dir \
             {dir}`",
            idle.join(", ")
        );
        cluster.remember_commands()?;
        Ok(cluster)
    }

    /// Was it started for the purpose, and is it removed in the end?
    #[must_use]
    pub fn is_owned(&self) -> bool {
        self.owned
    }

    async fn up(&self, binary: &Path, more: &[&str]) -> Result<()> {
        let dir = self.dir.display().to_string();
        let args = [&["up", "--dir", &dir], more].concat();
        let up = self.run(binary, &args, None).await?;
        ensure!(up.code == Some(0), "{up}\n{}", self.logs());
        Ok(())
    }

    /// Starts what is not running, and waits until all is ready.
    pub async fn heal(&self) -> Result<()> {
        for (_, pid) in self.pids()? {
            // A paused process would take the signal only later; one that is gone needs none.
            let _ = kill(Pid::from_raw(pid), Signal::SIGCONT);
        }
        self.heal_hosts().await?;
        if self.installed {
            self.file()?.masters.iter().try_for_each(|master| self.start_again(&master.name))?;
            return self.wait_ready().await;
        }
        // `quorate up` refuses a cluster that runs already.
        let alive = self.pids()?.into_values().filter(|pid| self.is_alive(*pid)).count();
        let file = self.file()?;
        if alive < file.masters.len() + file.nodes.len() + usize::from(file.endpoint.is_some()) {
            self.up(&self.binary, &[]).await?;
        }
        self.wait_ready().await
    }

    /// Waits until a master leads with all masters caught up, and all nodes are ready.
    pub async fn wait_ready(&self) -> Result<()> {
        self.wait("every master follows a leader and every node is ready", async || {
            let file = self.file()?;
            for master in &file.masters {
                let status = self.status_of(&master.name).await?;
                ensure!(!status.leader.is_empty(), "{} has no leader", master.name);
            }
            let nodes: Vec<Node> = self.client()?.list_as(&ListOptions::default()).await?;
            let ready = nodes.iter().filter(|node| node::is_ready(node)).count();
            ensure!(ready >= file.nodes.len(), "{ready} of {} nodes are ready", file.nodes.len());
            Ok(())
        })
        .await
    }

    /// The cluster's directory.
    #[must_use]
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// The administrator's kubeconfig that `quorate up` writes. It points at the failover proxy.
    #[must_use]
    pub fn kubeconfig(&self) -> PathBuf {
        self.dir.join("kubeconfig")
    }

    /// The text of an administrator's kubeconfig for the TCP pass-through, whose clients see the
    /// masters' own certificates and failures.
    pub async fn passthrough_kubeconfig(&self) -> Result<String> {
        self.quorate(&["kubeconfig"]).await?.ok()
    }

    /// The binary under test.
    #[must_use]
    pub fn binary(&self) -> &Path {
        &self.binary
    }

    /// `cluster.json` as it is now.
    pub fn file(&self) -> Result<ClusterFile> {
        Ok(ClusterFile::load(&self.dir)?)
    }

    /// Runs `quorate` with these arguments against this cluster.
    ///
    /// # Errors
    /// When it cannot be run, or does not end; not when it fails.
    pub async fn quorate(&self, args: &[&str]) -> Result<Output> {
        self.quorate_with(args, None).await
    }

    /// The same with text on its standard input.
    pub async fn quorate_with(&self, args: &[&str], input: Option<&str>) -> Result<Output> {
        self.run(&self.binary, args, input).await
    }

    pub(crate) async fn run(
        &self,
        binary: &Path,
        args: &[&str],
        input: Option<&str>,
    ) -> Result<Output> {
        let state = self.dir.with_extension("state");
        let settings = self.cli_dir();
        let mut env: Vec<(&str, &OsStr)> = vec![("QUORATE_CLUSTER", settings.as_os_str())];
        if self.owned {
            // It keeps `up` from becoming the user's default cluster.
            env.push(("XDG_STATE_HOME", state.as_os_str()));
        }
        env.extend(self.environment.iter().map(|(name, value)| (name.as_str(), value.as_ref())));
        process::run(binary, args, &env, input).await
    }

    /// Applies manifests.
    pub async fn apply(&self, manifests: &str) -> Result<String> {
        self.quorate_with(&["apply", "-f", "-"], Some(manifests)).await?.ok()
    }
}

impl Drop for TestCluster {
    fn drop(&mut self) {
        // `down` deletes the file that lists them.
        let nodes = self.file().map(|file| file.nodes).unwrap_or_default();
        self.shut_down();
        if !self.owned {
            return;
        }
        let hosts = self.hosts.iter().flat_map(Hosts::all);
        let mut dirs: Vec<PathBuf> = hosts.filter_map(|(_, host)| host.agent_dir()).collect();
        dirs.push(self.dir.clone());
        // Their agents must be gone first.
        self.hosts = None;
        for dir in &dirs {
            leftovers::remove_memory_dirs(dir);
        }
        if !self.cluster_id.is_empty() {
            leftovers::remove_log_links(&self.cluster_id);
            for node in &nodes {
                leftovers::remove_cgroups(&self.cluster_id, &node.name);
            }
        }
    }
}

impl TestCluster {
    /// Stops the processes and removes the containers, except those on simulated hosts.
    fn shut_down(&self) {
        let run = |program: &OsStr, args: &[&str]| {
            std::process::Command::new(program)
                .args(args)
                .env("XDG_STATE_HOME", self.dir.with_extension("state"))
                .stdin(std::process::Stdio::null())
                .output()
        };
        let dir = self.dir.to_string_lossy();
        for (_, pid) in self.pids().unwrap_or_default() {
            if self.is_alive(pid) {
                let _ = kill(Pid::from_raw(pid), Signal::SIGCONT);
            }
        }
        // Everything of an installed cluster goes with its hosts.
        if !self.owned || self.installed {
            return;
        }
        match run(self.binary.as_os_str(), &["down", "--dir", &dir]) {
            Ok(down) if down.status.success() => {}
            Ok(down) => eprintln!("quorate down: {}", String::from_utf8_lossy(&down.stderr)),
            Err(error) => eprintln!("quorate down: {error}"),
        }
        // What a failed `down` left behind.
        for (name, pid) in self.pids().unwrap_or_default() {
            if self.is_alive(pid) {
                eprintln!("{name} (process {pid}) outlived `quorate down`: killing it");
                let _ = kill(Pid::from_raw(pid), Signal::SIGKILL);
            }
        }
        // It only ever held the name of the last `up`; a missing directory is as good.
        let _ = std::fs::remove_dir_all(self.dir.with_extension("state"));
        if self.cluster_id.is_empty() {
            return;
        }
        let filter = format!("label={CLUSTER_LABEL}={}", self.cluster_id);
        for (list, remove) in [
            (&["ps", "-aq", "--filter", &filter][..], &["rm", "-f"][..]),
            (&["network", "ls", "-q", "--filter", &filter], &["network", "rm"]),
        ] {
            let Ok(output) = run(OsStr::new("docker"), list) else { continue };
            let text = String::from_utf8_lossy(&output.stdout).into_owned();
            let ids: Vec<&str> = text.lines().collect();
            if !ids.is_empty() {
                let _ = run(OsStr::new("docker"), &[remove, &ids].concat());
            }
        }
    }
}
