// Included for rustdoc only, so that editing it triggers no rebuild.
#![cfg_attr(doc, doc = include_str!("../OVERVIEW.md"))]
#![cfg_attr(not(doc), doc = "See OVERVIEW.md.")]

mod agent;
mod allocatable;
mod backups;
mod credentials;
mod data_dir;
mod error;
mod eviction;
mod eviction_monitor;
mod faults;
mod fence;
mod host_files;
mod images;
mod log_links;
mod machine;
mod metrics;
mod node;
mod pods;
mod session;
mod shutdown;
mod stats;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::Taint;
use quorate_csi::{Csi, KubeletDir};
use quorate_devices::DevicePlugins;
use quorate_network::inputs::NetworkOptions;
use quorate_objects::fault::Scope;
use quorate_objects::net::Ipv4Net;
use quorate_resources::{Cgroups, NodeResources, PodCgroups, TreeSettings};
use quorate_runtime::docker::Docker;
use quorate_runtime::hollow::Hollow;
use quorate_runtime::metered::Metered;
use quorate_runtime::{Runtime, RuntimeInfo};
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

pub use allocatable::Reservation;
pub use data_dir::{known_masters, save_masters};
pub use error::AgentError;
pub use eviction::EvictionOptions;
pub use faults::{FaultMode, run_fault};
pub use fence::{FenceOptions, run_fence};
pub use host_files::{clean_up_node, purge};
pub use log_links::remove_dangling as remove_dangling_log_links;
pub use node::parse_taint;
pub use pods::volumes::remove_all as remove_pod_files;
pub use quorate_network::dns::{DnsOptions, run_dns};
pub use quorate_network::edge::run_edge;
pub use quorate_network::inputs::AvoidedMasters;
pub use quorate_node_fs::safe_path::remove as remove_tree;
pub use quorate_resources::eviction::thresholds::Thresholds;
pub use quorate_runtime::docker::{Purged, Subnet, subnets};
pub use shutdown::{DEFAULT_SHUTDOWN_GRACE_PERIOD, ShutdownRequest, request_shutdown};

use agent::{Agent, Machine};
use data_dir::DataDir;
use machine::MachineId;
use session::connections::Connections;
use session::{Hello, SessionEvent, Sessions};

pub const DEFAULT_DOCKER: &str = "unix:///var/run/docker.sock";

/// The default parent of the `containers/` and `pods/` directories, which hold links to container
/// logs.
pub const DEFAULT_LOG_DIR: &str = "/var/log";

/// Label of hollow (simulated) nodes.
pub const HOLLOW_LABEL: &str = "quorate.dev/hollow";

/// After a reboot, how long the agent waits for a master to admit it before it starts the pods of
/// its stored assignments. A cloned disk looks like a reboot.
const ADMISSION_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, Clone)]
pub struct AgentOptions {
    /// Name of the node, unique in the cluster.
    pub node_name: String,
    /// Initial master URLs. URLs that a master advertises in its Welcome are added.
    pub masters: Vec<String>,
    /// The masters that the `kubernetes` Service avoids.
    pub avoided_masters: watch::Receiver<AvoidedMasters>,
    /// Directory for the node's identity, assignments and volumes.
    pub data_dir: PathBuf,
    /// Docker endpoint: "unix:///path" or "tcp://host:port".
    pub docker: String,
    /// The address at which other machines reach this node.
    pub node_address: IpAddr,
    /// The local address to which 1:1 NAT translates `node_address`; `None` without NAT.
    pub listen_address: Option<IpAddr>,
    /// MTU of pod interfaces; `None` derives it from the host's.
    pub mtu: Option<u32>,
    /// CIDRs that restrict which of the host's other addresses serve NodePorts and load balancers.
    pub nodeport_addresses: Vec<Ipv4Net>,
    /// Node labels, in addition to those that the agent sets itself.
    pub labels: BTreeMap<String, String>,
    pub taints: Vec<Taint>,
    /// CPU capacity in millicores; `None` detects it.
    pub cpu_millis: Option<i64>,
    /// Memory capacity; `None` detects it.
    pub memory_bytes: Option<i64>,
    /// Maximum number of pods; `None` means 110.
    pub pods: Option<i64>,
    /// Resources reserved for the operating system, the container engine and the agent.
    pub system_reserved: Reservation,
    /// Resources reserved for a master; `None` if the machine runs no master.
    pub master_reserved: Option<Reservation>,
    /// Maximum processes and threads per pod. `None` uses the default; zero or less means no limit.
    pub pod_max_pids: Option<i64>,
    /// An existing cgroup to use as the parent of the pod cgroups; `None` uses the root cgroup.
    pub cgroup_root: Option<String>,
    /// Thresholds for eviction and garbage collection.
    pub eviction: EvictionOptions,
    /// Time limit for a graceful node shutdown.
    pub shutdown_grace_period: Duration,
    /// See [`DEFAULT_LOG_DIR`].
    pub log_dir: PathBuf,
    /// Directory for the sockets and mounts of CSI drivers and device plugins. `None` means
    /// /var/lib/kubelet for an installed agent, and otherwise `kubelet` in the data directory.
    pub kubelet_dir: Option<PathBuf>,
    /// The expected cluster id; `None` takes it from the data directory or the first master that
    /// responds.
    pub cluster_id: Option<String>,
    /// TLS certificates; `None` means plain HTTP, which is allowed only to masters on loopback. The
    /// agent renews its own node certificate; the caller runs
    /// [`quorate_pki::LiveTls::follow_files`].
    pub tls: Option<quorate_pki::LiveTls>,
    /// The `quorate` binary, whose commands `dns` and `fence` call [`run_dns`] and [`run_fence`].
    /// With `None` there is no DNS server, and fenced pods do not start.
    pub dns_program: Option<PathBuf>,
    /// The watchdog device for fencing.
    pub watchdog: Option<PathBuf>,
    /// Whether drills may fault this node, and a master on its machine. Pods need no entry.
    pub allowed_faults: Vec<Scope>,
    /// Called once the runtime has responded and the data directory is open. Does not wait for a
    /// master.
    pub on_ready: fn(),
    /// Restarts the agent for an upgrade.
    pub restart: quorate_objects::restart::Handler,
}

impl AgentOptions {
    /// Creates options with defaults for all other fields.
    #[must_use]
    pub fn new(node_name: &str, masters: Vec<String>, data_dir: PathBuf, address: IpAddr) -> Self {
        Self {
            node_name: node_name.to_owned(),
            masters,
            avoided_masters: watch::Sender::default().subscribe(),
            data_dir,
            docker: DEFAULT_DOCKER.to_owned(),
            node_address: address,
            listen_address: None,
            mtu: None,
            nodeport_addresses: Vec::new(),
            labels: BTreeMap::new(),
            taints: Vec::new(),
            cpu_millis: None,
            memory_bytes: None,
            pods: None,
            system_reserved: Reservation::default(),
            master_reserved: None,
            pod_max_pids: None,
            cgroup_root: None,
            eviction: EvictionOptions::default(),
            shutdown_grace_period: DEFAULT_SHUTDOWN_GRACE_PERIOD,
            log_dir: DEFAULT_LOG_DIR.into(),
            kubelet_dir: None,
            cluster_id: None,
            tls: None,
            dns_program: None,
            watchdog: None,
            allowed_faults: Vec::new(),
            on_ready: || {},
            restart: quorate_objects::restart::unsupported,
        }
    }

    /// The node's address on the machine's interface, where host ports listen.
    fn local_address(&self) -> IpAddr {
        self.listen_address.unwrap_or(self.node_address)
    }

    fn network(&self) -> NetworkOptions {
        NetworkOptions {
            node_name: self.node_name.clone(),
            masters: self.masters.clone(),
            avoided_masters: self.avoided_masters.clone(),
            data_dir: self.data_dir.clone(),
            node_address: self.node_address,
            local_address: self.local_address(),
            mtu: self.mtu,
            nodeport_addresses: self.nodeport_addresses.clone(),
            dns_program: self.dns_program.clone(),
        }
    }

    fn kubelet_directory(&self) -> KubeletDir {
        KubeletDir::new(self.kubelet_dir.as_deref(), &self.data_dir)
    }

    fn check(&self) -> Result<(), AgentError> {
        if self.node_name.is_empty() {
            return Err(AgentError::Options("the node name must not be empty".into()));
        }
        if self.masters.is_empty() {
            return Err(AgentError::Options("at least one master URL is required".into()));
        }
        self.eviction.check().map_err(AgentError::options)?;
        let loopback = |url: &String| {
            let host = url.split_once("://").map_or(url.as_str(), |(_, rest)| rest);
            ["127.", "localhost", "[::1]"].iter().any(|start| host.starts_with(start))
        };
        match self.masters.iter().find(|url| self.tls.is_none() && !loopback(url)) {
            Some(url) => Err(AgentError::Options(format!(
                "{url} is not on this machine: without TLS certificates (--tls-dir) the agent \
                 connects only to masters on loopback"
            ))),
            None => Ok(()),
        }
    }
}

/// Runs the agent until `cancel` fires. Containers keep running afterwards.
///
/// # Errors
/// If the agent cannot start, or another agent for the same node replaces it.
pub fn run(
    options: AgentOptions,
    cancel: CancellationToken,
) -> BoxFuture<'static, Result<(), AgentError>> {
    // Boxed for the same reason as `run_hollow`.
    Box::pin(run_on_docker(options, cancel))
}

async fn run_on_docker(options: AgentOptions, cancel: CancellationToken) -> Result<(), AgentError> {
    options.check()?;
    let (docker, name) = (options.docker.clone(), options.node_name.clone());
    // Connect before the cluster id is known, to describe the node and to fail fast if Docker is
    // down.
    let info = Docker::connect(&docker, "", &name).await?.describe().await?;
    let data_dir = DataDir::open(&options.data_dir)?;
    let known = data_dir.cluster(&name, options.cluster_id.as_deref())?;
    let id = Arc::new(MachineId::open(&data_dir, &quorate_host::boot_id())?);
    let cgroups = Cgroups::below(options.cgroup_root.as_deref()).map_err(AgentError::options)?;
    let budget = node::budget(&options, &cgroups, Some(data_dir.path()))?;
    host_files::record(data_dir.path(), &options);
    let hello = Hello {
        node_name: name.clone(),
        cluster_id: OnceLock::new(),
        node_json: node_json(&options, &info, budget.node),
        incarnation: data_dir.incarnation(incarnation())?,
        machine: id.clone(),
        number: 0,
        process: String::new(),
        without_services: false,
        connections: Arc::new(Connections::new(1, options.tls.clone())),
    };
    // Done early; otherwise a DNS server of release 0.4 that still runs would exit.
    if options.dns_program.is_some()
        && let Err(error) = quorate_network::dns::prepare(data_dir.path())
    {
        warn!(%error, "failed to prepare the DNS server's directory");
    }
    let machine = Machine {
        data_dir: Some(data_dir.path().to_owned()),
        csi: Some(start_csi(&options, data_dir.path(), &cancel)?),
        devices: Some(DevicePlugins::start(options.kubelet_directory().path(), &cancel)),
        network: true,
        incarnation: hello.incarnation,
        id,
        host: info.host.clone(),
        resources: budget.node,
        // Replaced once the cluster id is known, because the cgroup tree is named after it.
        cgroups: Arc::new(PodCgroups::disabled()),
        metrics: Arc::default(),
    };
    let connect = async |cluster: String| {
        data_dir.claim(&name, &cluster)?;
        let runtime = Arc::new(Docker::connect(&docker, &cluster, &name).await?);
        let settings = TreeSettings { cluster, node: name.clone(), budget };
        let cgroups = PodCgroups::open(cgroups, &info.host, settings).await;
        Ok((runtime as Arc<dyn Runtime>, Some(cgroups.map_err(AgentError::options)?)))
    };
    let known = known.or_else(|| options.cluster_id.clone());
    (options.on_ready)();
    run_node(&options, known, hello, machine, connect, cancel).await
}

fn start_csi(
    options: &AgentOptions,
    data_dir: &Path,
    cancel: &CancellationToken,
) -> Result<Arc<Csi>, AgentError> {
    Csi::start(options.kubelet_directory(), data_dir, cancel).map_err(|error| AgentError::DataDir {
        path: data_dir.join(quorate_csi::LEDGER_FILE),
        message: format!(
            "failed to read the list of CSI volumes: {error}; remove the file and reboot, so that \
             no volume stays mounted"
        ),
    })
}

/// Runs `count` hollow nodes until `cancel` fires, using `options.node_name` as their name prefix.
/// The nodes persist no state; the optional data directory only identifies this process.
///
/// # Errors
/// If the nodes cannot start, or another process replaces them.
pub fn run_hollow(
    options: AgentOptions,
    data_dir: Option<PathBuf>,
    count: usize,
    cancel: CancellationToken,
) -> BoxFuture<'static, Result<(), AgentError>> {
    // Boxed, so that the agent is compiled in this crate, and not in each program that runs one.
    Box::pin(run_hollow_nodes(options, data_dir, count, cancel))
}

async fn run_hollow_nodes(
    options: AgentOptions,
    data_dir: Option<PathBuf>,
    count: usize,
    cancel: CancellationToken,
) -> Result<(), AgentError> {
    options.check()?;
    credentials::check_hollow(&options, count)?;
    let data_dir = data_dir.map(|path| DataDir::open(&path)).transpose()?;
    if let Some(data_dir) = &data_dir {
        let known = data_dir.cluster(&options.node_name, options.cluster_id.as_deref())?;
        if let Some(cluster) = known.as_ref().or(options.cluster_id.as_ref()) {
            data_dir.claim(&options.node_name, cluster)?;
        }
    }
    let id = Arc::new(match &data_dir {
        Some(data_dir) => MachineId::open(data_dir, &quorate_host::boot_id())?,
        None => MachineId::ephemeral(),
    });
    let now = incarnation();
    let incarnation = data_dir.as_ref().map_or(Ok(now), |data_dir| data_dir.incarnation(now))?;
    let connections = Arc::new(Connections::new(count, options.tls.clone()));
    let addresses = Arc::default();
    let info = Hollow::new(Arc::clone(&addresses)).info().await?;
    let resources = node::budget(&options, &Cgroups::default(), None)?.node;
    let cgroups = Arc::new(PodCgroups::disabled());
    let stop = cancel.child_token();
    let mut nodes = tokio::task::JoinSet::new();
    for number in 0..count {
        let mut options = options.clone();
        options.labels.insert(HOLLOW_LABEL.to_owned(), "true".to_owned());
        let process = format!("{}-{incarnation}", options.node_name);
        options.node_name = format!("{}-{number}", options.node_name);
        let hello = Hello {
            node_name: options.node_name.clone(),
            cluster_id: OnceLock::new(),
            node_json: node_json(&options, &info, resources),
            incarnation,
            machine: id.clone(),
            number,
            process,
            without_services: true,
            connections: Arc::clone(&connections),
        };
        let machine = Machine {
            data_dir: None,
            csi: None,
            devices: None,
            network: false,
            incarnation,
            id: id.clone(),
            host: info.host.clone(),
            resources,
            cgroups: Arc::clone(&cgroups),
            metrics: Arc::default(),
        };
        let (runtime, known) = (Hollow::new(Arc::clone(&addresses)), options.cluster_id.clone());
        let connect = async |_| Ok((Arc::new(runtime) as Arc<dyn Runtime>, None));
        let (options, stop) = (options, stop.clone());
        // One task per hollow node. If any of them exits, all are stopped.
        nodes.spawn(async move { run_node(&options, known, hello, machine, connect, stop).await });
    }
    info!(count, prefix = options.node_name, "started hollow nodes");
    (options.on_ready)();
    let mut result = Ok(());
    while let Some(ended) = nodes.join_next().await {
        stop.cancel();
        let ended = ended
            .unwrap_or_else(|e| Err(AgentError::Options(format!("hollow node task failed: {e}"))));
        if result.is_ok() {
            result = ended;
        }
    }
    result
}

fn node_json(options: &AgentOptions, info: &RuntimeInfo, resources: NodeResources) -> Bytes {
    serde_json::to_vec(&node::object(options, info, resources)).unwrap_or_default().into()
}

/// A node's runtime, and its pod cgroups unless the pods are simulated.
type Connected = (Arc<dyn Runtime>, Option<PodCgroups>);

/// Runs one node. `connect` is called with the cluster id.
async fn run_node(
    options: &AgentOptions,
    known: Option<String>,
    hello: Hello,
    machine: Machine,
    connect: impl AsyncFnOnce(String) -> Result<Connected, AgentError>,
    cancel: CancellationToken,
) -> Result<(), AgentError> {
    let id = machine.id.clone();
    let result = Box::pin(serve_node(options, known, hello, machine, connect, cancel)).await;
    if matches!(result, Err(AgentError::Duplicate(_))) {
        id.record_duplicate();
    }
    result
}

async fn serve_node(
    options: &AgentOptions,
    known: Option<String>,
    hello: Hello,
    mut machine: Machine,
    connect: impl AsyncFnOnce(String) -> Result<Connected, AgentError>,
    cancel: CancellationToken,
) -> Result<(), AgentError> {
    if let Some(cluster) = &known {
        let _ = hello.cluster_id.set(cluster.clone());
    }
    let hello = Arc::new(hello);
    let (sender, mut events) = mpsc::channel(256);
    // Stops the sessions and their tasks on every exit path.
    let stop = CancellationToken::new();
    let _stop = stop.clone().drop_guard();
    let mut sessions = Sessions::new(hello.clone(), sender, stop.clone());
    for url in &options.masters {
        sessions.add(url);
    }
    let mut early = Vec::new();
    let admit = await_admission(known, &machine, &mut events, &mut early);
    let Some(cluster) = cancel.run_until_cancelled(admit).await.transpose()?.flatten() else {
        return Ok(());
    };
    let _ = hello.cluster_id.set(cluster.clone());
    let (inner, cgroups) = connect(cluster.clone()).await?;
    let runtime = Arc::new(Metered { inner, metrics: Arc::clone(&machine.metrics.runtime) });
    if let Some(cgroups) = cgroups {
        machine.cgroups = Arc::new(cgroups);
    }
    debug!(node = options.node_name, cluster, "agent started");
    let serving = cancel.child_token();
    let (agent, proxy) =
        Agent::start(options, machine, &cluster, runtime, sessions, stop.clone(), serving.clone())?;
    let work = async {
        let result = Box::pin(agent.run(early, events)).await;
        stop.cancel();
        serving.cancel();
        result
    };
    // The proxy drains its connections, and the next agent cannot start until this one has exited.
    // The sessions close last, so that the node does not count as unreachable during the drain.
    let serve = async {
        serving.cancelled().await;
        if let Some(proxy) = proxy {
            let _ = proxy.await;
        }
        stop.cancel();
    };
    let (result, ()) = tokio::join!(work, serve);
    result
}

/// Returns the cluster id once the node may act on its stored assignments: immediately after an
/// agent restart, otherwise when a master admits the node or `ADMISSION_TIMEOUT` expires.
async fn await_admission(
    known: Option<String>,
    machine: &Machine,
    events: &mut mpsc::Receiver<SessionEvent>,
    early: &mut Vec<SessionEvent>,
) -> Result<Option<String>, AgentError> {
    let stored =
        machine.data_dir.as_ref().is_some_and(|dir| dir.join(quorate_assignments::FILE).exists());
    if known.is_some() && (!stored || machine.id.is_admitted()) {
        return Ok(known);
    }
    let limited = known.is_some() && !machine.id.identity().duplicate;
    let mut timeout = std::pin::pin!(tokio::time::sleep(ADMISSION_TIMEOUT));
    loop {
        let event = tokio::select! {
            () = &mut timeout, if limited => {
                info!("no master responded; starting from the stored assignments");
                return Ok(known);
            }
            event = events.recv() => event,
        };
        match event {
            None => return Ok(None),
            Some(SessionEvent::Duplicate { message }) => {
                return Err(AgentError::Duplicate(message));
            }
            Some(SessionEvent::Down { .. }) if early.is_empty() => {}
            Some(event) => {
                let cluster = match &event {
                    SessionEvent::Up { welcome, .. } if !welcome.cluster_id.is_empty() => {
                        known.clone().or_else(|| Some(welcome.cluster_id.clone()))
                    }
                    SessionEvent::Refused { message } => {
                        return Err(AgentError::Refused(message.clone()));
                    }
                    _ => None,
                };
                early.push(event);
                if cluster.is_some() {
                    return Ok(cluster);
                }
            }
        }
    }
}

/// A clock-based incarnation number, which increases with every start unless the clock is set back.
/// See [`DataDir::incarnation`].
fn incarnation() -> u64 {
    u64::try_from(quorate_objects::time::timestamp().as_nanosecond()).unwrap_or_default()
}
