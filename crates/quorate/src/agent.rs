//! `quorate agent`: flags and startup of the node agent.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV4};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail};
use clap::{Args, ValueEnum};
use k8s_openapi::api::core::v1::Taint;
use quorate_agent::{
    AgentOptions, AvoidedMasters, DEFAULT_DOCKER, DEFAULT_LOG_DIR, DEFAULT_SHUTDOWN_GRACE_PERIOD,
    EvictionOptions, Reservation, Thresholds, parse_taint,
};
use quorate_objects::fault::Scope;
use quorate_objects::net::Ipv4Net;
use quorate_objects::quantity::Quantity;
use quorate_pki::LiveTls;
use quorate_workstation::{logging, shutdown};
use tokio::sync::watch;

use crate::{endpoint, systemd};

/// Runs a node's agent in the foreground. Its containers keep running when it exits.
#[derive(Args, Debug)]
pub struct AgentArgs {
    /// Name of the node, unique in the cluster
    #[arg(long)]
    name: String,
    /// URLs of the masters; the agent discovers the others from them
    #[arg(long, value_delimiter = ',', required = true)]
    masters: Vec<String>,
    /// Directory for the agent's assignments and the pods' volumes
    #[arg(long)]
    data_dir: Option<PathBuf>,
    /// IP address at which other machines reach this node
    #[arg(long)]
    address: Option<IpAddr>,
    /// Behind 1:1 NAT: the address that other machines use, which is translated to --address
    #[arg(long, value_name = "IP", requires = "address")]
    advertise_address: Option<Ipv4Addr>,
    /// MTU of the pods [default: that of the machine, at most 1500, less 60 for the tunnel]
    #[arg(long, value_parser = clap::value_parser!(u32).range(576..=9000))]
    mtu: Option<u32>,
    /// Beside --address, NodePorts and load balancers answer only at the machine's addresses in these
    /// CIDRs [default: at all]
    #[arg(long, value_name = "CIDR,...", value_delimiter = ',')]
    nodeport_addresses: Vec<Ipv4Net>,
    /// Container runtime
    #[arg(long, default_value = "docker")]
    runtime: RuntimeName,
    /// Number of hollow (simulated) nodes in this process, named NAME-0, NAME-1, …
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=20_000), default_value_t = 1)]
    count: u32,
    /// Cluster ID [default: from the data directory, or from the first master that answers]
    #[arg(long)]
    cluster_id: Option<String>,
    /// Docker Engine: unix:///PATH or tcp://HOST:PORT
    #[arg(long, env = "DOCKER_HOST", default_value = DEFAULT_DOCKER)]
    docker: String,
    /// Label of the node; may be given several times
    #[arg(long = "label", value_name = "KEY=VALUE", value_parser = parse_label)]
    labels: Vec<(String, String)>,
    /// Taint of the node, KEY[=VALUE]:EFFECT; may be given several times
    #[arg(long = "taint", value_name = "TAINT", value_parser = parse_taint)]
    taints: Vec<Taint>,
    /// CPU that pods may request, for instance 2 or 1500m [default: all that is not reserved]
    #[arg(long)]
    cpu: Option<String>,
    /// Memory that pods may request, for instance 4Gi [default: all that is not reserved]
    #[arg(long)]
    memory: Option<String>,
    /// Maximum number of pods [default: 110]
    #[arg(long, value_parser = clap::value_parser!(i64).range(1..=10_000))]
    pods: Option<i64>,
    /// Resources kept from pods for the system, Docker and the agent. A resource that is named here
    /// is also subtracted from --cpu or --memory [default:
    /// cpu=100m,memory=256Mi,ephemeral-storage=1Gi,pid=1000, each at most 10% of the machine]
    #[arg(long, value_name = "RESOURCE=QUANTITY,...")]
    system_reserved: Option<Reservation>,
    /// Resources kept from pods for a master on this machine [default where `init` or `join` set
    /// one up: cpu=500m,memory=1Gi,ephemeral-storage=10Gi, each at most 25% of the machine]
    #[arg(long, value_name = "RESOURCE=QUANTITY,...")]
    master_reserved: Option<Reservation>,
    /// Maximum number of processes and threads in a pod; 0 or -1: no limit [default: half of what
    /// all pods may have, at most 32768]
    #[arg(long, value_name = "COUNT", allow_negative_numbers = true, value_parser = clap::value_parser!(i64).range(-1..=4_194_304))]
    pod_max_pids: Option<i64>,
    /// Existing cgroup to run pods below, such as /pods or /pods.slice. Its memory and pid limits
    /// become the node's capacity [default: /]
    #[arg(long, value_name = "CGROUP", env = "QUORATE_CGROUP_ROOT")]
    cgroup_root: Option<String>,
    /// Evict pods when a resource falls below its threshold, a quantity or a percentage. Of two
    /// thresholds for one signal, the smaller applies
    #[arg(long, value_name = "THRESHOLDS", default_value_t = Thresholds::default())]
    eviction_hard: Thresholds,
    /// Disk usage at which unused images that the agent pulled are removed
    #[arg(long, value_name = "PERCENT", default_value_t = EvictionOptions::default().image_gc_high_percent)]
    image_gc_high_threshold: u8,
    /// Disk usage at which the removal of images stops
    #[arg(long, value_name = "PERCENT", default_value_t = EvictionOptions::default().image_gc_low_percent)]
    image_gc_low_threshold: u8,
    /// Limit for a graceful node shutdown, including the wait for replacements; at most 20m
    /// [default: 5m]
    #[arg(long, value_name = "DURATION", value_parser = parse_shutdown_grace_period)]
    shutdown_grace_period: Option<Duration>,
    /// Watchdog that resets the machine if a fenced pod outlives its lease, or `none`; the systemd
    /// unit sets /dev/watchdog0
    #[arg(long, value_name = "DEVICE", env = "QUORATE_WATCHDOG")]
    watchdog: Option<PathBuf>,
    /// Let `quorate chaos drill` cut off and drain this node (`node`), and kill, pause and cut off a
    /// master on its machine (`master`) [default: neither]
    #[arg(long, value_name = "TARGETS", env = "QUORATE_ALLOW_FAULTS", value_delimiter = ',', value_parser = parse_fault_scope)]
    allow_faults: Vec<Scope>,
    /// Directory in which containers/ and pods/ link to the containers' logs
    #[arg(long, value_name = "DIR", default_value = DEFAULT_LOG_DIR)]
    log_dir: PathBuf,
    /// Directory for the sockets and mounts of CSI drivers and device plugins [default:
    /// /var/lib/kubelet if --data-dir is /var/lib/quorate/agent, otherwise kubelet/ in the data
    /// directory]
    #[arg(long, value_name = "DIR")]
    kubelet_dir: Option<PathBuf>,
    /// Also serve a local API load balancer for kubectl at this address, usually on loopback
    #[arg(long, value_name = "ADDRESS")]
    endpoint: Option<SocketAddr>,
    /// Port of the failover proxy on 127.0.0.1; 0 turns it off [default: that of --endpoint plus 100]
    #[arg(long, value_name = "PORT", requires = "endpoint")]
    failover_port: Option<u16>,
    /// Directory with ca.crt, and node-NAME.crt and node-NAME.key (or node.crt and node.key). The
    /// certificate's common name is system:node:NAME, its organisation system:nodes. The agent
    /// renews the files, so the directory must be writable
    #[arg(long, required_unless_present = "insecure", conflicts_with = "insecure")]
    tls_dir: Option<PathBuf>,
    /// Use plain HTTP; the masters must be on loopback addresses
    #[arg(long)]
    insecure: bool,
    #[command(flatten)]
    pub log: logging::LogArgs,
}

/// What runs the pods of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum RuntimeName {
    /// Docker Engine
    Docker,
    /// Simulated pods, for tests of large clusters; needs --insecure or an admin certificate
    Hollow,
}

/// What a hollow node offers unless told otherwise: like a small server.
const HOLLOW_CPU_MILLIS: i64 = 8_000;
const HOLLOW_MEMORY_BYTES: i64 = 32 << 30;

fn parse_shutdown_grace_period(text: &str) -> Result<Duration, String> {
    let period = quorate_objects::duration::parse(text)?;
    if period < Duration::from_secs(1) || period > Duration::from_mins(20) {
        return Err("must be between 1s and 20m; systemd forces a reboot after 30m".into());
    }
    Ok(period)
}

/// An empty variable allows only what needs no consent.
fn parse_fault_scope(text: &str) -> Result<Scope, String> {
    match text.trim() {
        "" => Ok(Scope::Pod),
        "node" => Ok(Scope::Node),
        "master" => Ok(Scope::Master),
        _ => Err("this flag and QUORATE_ALLOW_FAULTS take node, master or node,master".into()),
    }
}

fn parse_label(text: &str) -> Result<(String, String), String> {
    let (key, value) =
        text.split_once('=').ok_or_else(|| format!("{text:?}: expected KEY=VALUE"))?;
    Ok((key.to_owned(), value.to_owned()))
}

/// The certificate of this very node; where only one node is set up it may be called `node`.
fn load_tls(folder: &Path, name: &str) -> std::io::Result<LiveTls> {
    let own = format!("node-{name}");
    let file = if folder.join(format!("{own}.crt")).exists() { own.as_str() } else { "node" };
    LiveTls::load(folder, file)
}

/// Starts the health checks that the API load balancer and the `kubernetes` Service share, and that
/// load balancer. Returns the masters to avoid. The tasks end with the process, and cannot fail.
fn monitor_masters(
    args: &AgentArgs,
    tls: Option<LiveTls>,
) -> anyhow::Result<watch::Receiver<AvoidedMasters>> {
    let (sender, avoided) = watch::channel(AvoidedMasters::default());
    if args.endpoint.is_none() && args.runtime == RuntimeName::Hollow {
        return Ok(avoided);
    }
    let monitor = endpoint::monitor(args.masters.clone(), tls.clone())?;
    let checks = Arc::clone(&monitor);
    if let Some(listen) = args.endpoint {
        let serve =
            endpoint::prepare(listen, "--endpoint", args.failover_port, checks, tls, |_| {})?;
        tokio::spawn(serve);
    } else {
        tokio::spawn(async move { Box::pin(checks.run(|_| {})).await });
    }
    // A master with a hostname is no endpoint of the Service.
    let parse = |masters: &[String]| -> BTreeSet<SocketAddrV4> {
        masters.iter().filter_map(|address| address.parse().ok()).collect()
    };
    let publish = move |lost: &[String], outranked: &[String]| {
        sender.send_replace(AvoidedMasters { lost: parse(lost), outranked: parse(outranked) });
    };
    tokio::spawn(async move { monitor.report_avoided(publish).await });
    Ok(avoided)
}

/// Runs until a signal.
///
/// # Errors
/// What keeps the agent from starting or going on, in words for an operator.
pub async fn run(mut args: AgentArgs) -> anyhow::Result<()> {
    let cancel = shutdown::on_signal(systemd::stopping)?;
    if let Some(data_dir) = &args.data_dir {
        #[cfg(feature = "fault-injection")]
        crate::fault_injection::from_environment(data_dir)?;
        endpoint::add_known_masters(&mut args.masters, data_dir);
    }
    let tls = args.tls_dir.as_deref().map(|folder| load_tls(folder, &args.name)).transpose()?;
    if let Some(tls) = &tls {
        // Task "certificate files": it ends with the process, and logs what it cannot read.
        tokio::spawn(tls.clone().follow_files());
    }
    let avoided_masters = monitor_masters(&args, tls.clone())?;
    let quantity = |text: Option<String>| text.map(|text| Quantity::parse(&text)).transpose();
    let cpu_millis = quantity(args.cpu).context("--cpu")?.map(Quantity::millis);
    let memory_bytes = quantity(args.memory).context("--memory")?.map(Quantity::units);
    let hollow = args.runtime == RuntimeName::Hollow;
    let address = args.address.or(hollow.then_some(IpAddr::V4(Ipv4Addr::LOCALHOST)));
    let address = address
        .context("--address is required: the IP address at which other machines reach this node")?;
    let data_dir = args.data_dir.clone().unwrap_or_default();
    let has_master = args.tls_dir.as_deref().is_some_and(quorate_installer::has_installed_master);
    let options = AgentOptions {
        node_address: args.advertise_address.map_or(address, IpAddr::V4),
        listen_address: args.advertise_address.and(Some(address)),
        mtu: args.mtu,
        nodeport_addresses: args.nodeport_addresses,
        docker: args.docker,
        labels: BTreeMap::from_iter(args.labels),
        taints: args.taints,
        cpu_millis,
        memory_bytes,
        pods: args.pods,
        system_reserved: args.system_reserved.unwrap_or_default(),
        master_reserved: args.master_reserved.or_else(|| has_master.then(Reservation::default)),
        pod_max_pids: args.pod_max_pids,
        cgroup_root: args.cgroup_root,
        eviction: EvictionOptions {
            hard: args.eviction_hard,
            image_gc_high_percent: args.image_gc_high_threshold,
            image_gc_low_percent: args.image_gc_low_threshold,
        },
        shutdown_grace_period: args.shutdown_grace_period.unwrap_or(DEFAULT_SHUTDOWN_GRACE_PERIOD),
        log_dir: args.log_dir,
        kubelet_dir: args.kubelet_dir,
        cluster_id: args.cluster_id,
        avoided_masters,
        tls,
        // This binary, even after an upgrade has replaced or deleted the file.
        dns_program: Some("/proc/self/exe".into()),
        watchdog: args.watchdog.filter(|device| device != Path::new("none")),
        allowed_faults: args.allow_faults,
        on_ready: systemd::ready,
        restart: crate::restart::agent,
        ..AgentOptions::new(&args.name, args.masters, data_dir, address)
    };
    if hollow {
        let count = usize::try_from(args.count).context("--count")?;
        return Ok(
            quorate_agent::run_hollow(for_hollow(options), args.data_dir, count, cancel).await?
        );
    }
    if args.data_dir.is_none() {
        bail!(
            "--data-dir is required: the directory for the agent's assignments and the pods' volumes"
        );
    }
    if args.count != 1 {
        bail!("--count requires --runtime hollow: an agent with Docker is one node");
    }
    Ok(quorate_agent::run(options, cancel).await?)
}

fn for_hollow(options: AgentOptions) -> AgentOptions {
    if options.cgroup_root.is_some() || options.pod_max_pids.is_some() {
        tracing::warn!("--cgroup-root and --pod-max-pids have no effect on hollow nodes");
    }
    if options.mtu.is_some() || !options.nodeport_addresses.is_empty() {
        tracing::warn!("--mtu and --nodeport-addresses have no effect on hollow nodes");
    }
    AgentOptions {
        cpu_millis: options.cpu_millis.or(Some(HOLLOW_CPU_MILLIS)),
        memory_bytes: options.memory_bytes.or(Some(HOLLOW_MEMORY_BYTES)),
        restart: quorate_objects::restart::unsupported,
        ..options
    }
}
