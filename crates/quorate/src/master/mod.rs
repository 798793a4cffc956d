//! `quorate master`: flags, startup and shutdown of a master (store, registry, controllers and API server).

use std::io;
use std::net::{IpAddr, SocketAddr, TcpListener};
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use anyhow::Context as _;
use clap::Args;
use quorate_api::{ApiOptions, JoinOptions, Server};
use quorate_controllers::{ApiAccess, LeaderOptions, RebalanceOptions, lead};
use quorate_objects::net::Ipv4Net;
use quorate_pki::{CertificateAuthority, Tls};
use quorate_raftstore::{AutoCompaction, InitialMember, Options, RaftStore};
use quorate_registry::{PodSecurityDefaults, Registry, RegistryOptions};
use quorate_scheduler::score::Weights;
use quorate_scheduler::{Explainer, Policy, SchedulerOptions};
use quorate_store::SharedStore;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::task::{JoinError, JoinHandle};
use tokio_util::sync::CancellationToken;

use crate::explain::explain;
use crate::founding::Founding;
use crate::listen::{bind, check_insecure};
use crate::members::{self, InitialMaster};
use crate::shutdown;
use crate::stall::Stall;
use crate::systemd;

/// Runs a master in the foreground.
#[derive(Args, Debug)]
// `quorate join` writes options into `machine.env`, and operators append theirs.
#[command(args_override_self = true)]
pub struct MasterArgs {
    /// Name of this master, as listed in --initial-masters
    #[arg(long)]
    name: String,
    /// Directory for the Raft log and the state
    #[arg(long)]
    data_dir: PathBuf,
    /// Address for clients and agents
    #[arg(long, default_value = "127.0.0.1:7001")]
    listen: SocketAddr,
    /// Address for the other masters
    #[arg(long, default_value = "127.0.0.1:7101")]
    peer_listen: SocketAddr,
    /// Cluster ID, the same on all masters and nodes
    #[arg(long)]
    cluster_id: String,
    /// All masters of a new cluster: NAME=CLIENT_URL,PEER_URL;NAME=…  (the same on each; quote
    /// it: it contains `;`)
    #[arg(long, value_delimiter = ';', required = true)]
    initial_masters: Vec<InitialMaster>,
    /// Never bootstrap a cluster. With an empty --data-dir this master joins as a new member
    /// (`quorate members add`); --initial-masters lists the existing masters and this one
    #[arg(long)]
    join: bool,
    /// Replace this master's state with a copy from a peer before starting (after a CORRUPT alarm)
    #[arg(long)]
    rebuild: bool,
    /// Storage quota in MiB. At this size only writes that free space or keep workloads running are
    /// accepted
    #[arg(long, default_value_t = 8192, value_parser = clap::value_parser!(u64).range(16..))]
    size_budget_mb: u64,
    /// Minutes of history that are kept for watches and old reads; 0: everything
    #[arg(long, default_value_t = 10)]
    history_minutes: u64,
    /// Pod CIDR; each node gets a /24 of it
    #[arg(long, default_value = "10.144.0.0/16")]
    pod_cidr: Ipv4Net,
    /// CIDR of ClusterIPs
    #[arg(long, default_value = "10.208.0.0/16")]
    service_cidr: Ipv4Net,
    /// How much each score counts when the scheduler chooses a node: NAME=NUMBER,… with the names
    /// that `quorate why` shows; the same on all masters
    #[arg(long, default_value = "", value_name = "WEIGHTS")]
    score_weights: Weights,
    /// Directory with ca.crt, master.crt and master.key
    #[arg(long, required_unless_present = "insecure", conflicts_with = "insecure")]
    tls_dir: Option<PathBuf>,
    /// Use plain HTTP; loopback addresses only
    #[arg(long)]
    insecure: bool,
    /// Treat every client of the etcd API as a cluster admin, who may change the cluster's objects
    #[arg(long, requires = "insecure")]
    etcd_admin: bool,
    /// Maximum number of pods that are moved at once to rebalance after nodes return or join;
    /// 0 disables rebalancing
    #[arg(long, default_value_t = 0)]
    rebalance_max_moves: usize,
    /// Interval of the leader's heartbeats, in milliseconds; at least the round trip between masters
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u64).range(10..=5_000))]
    heartbeat_ms: u64,
    /// Election timeout in milliseconds (plus up to 20% jitter; halved when the leader's machine
    /// is unreachable)
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u64).range(50..=60_000))]
    election_ms: u64,
    /// Seconds without a heartbeat after which a node is NotReady; agents send one every 0.5 s
    #[arg(long, value_name = "SECONDS", default_value_t = LeaderOptions::default().node_grace.as_secs(),
          value_parser = clap::value_parser!(u64).range(2..=3_600))]
    node_grace_seconds: u64,
    /// Seconds that a pod without a toleration of its own stays on an unreachable node before it is
    /// evicted; at least 300 for pods of StatefulSets
    #[arg(long, value_name = "SECONDS", default_value_t = LeaderOptions::default().default_unreachable_seconds,
          value_parser = clap::value_parser!(u64).range(..=86_400))]
    default_unreachable_toleration_seconds: u64,
    /// Pod Security level (privileged, baseline or restricted) that is enforced in namespaces without
    /// an enforce label, except kube-system; the same on all masters
    #[arg(long, value_name = "LEVEL", default_value = "privileged")]
    pod_security_default: PodSecurityDefaults,
    #[command(flatten)]
    pub log: crate::logging::LogArgs,
}

/// How long a task may take to stop.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

/// Request timeouts of the store and the registry. Each is shorter than its caller's (10 s for
/// a client), so that "no quorum" reaches the user as a definite answer, and not as a
/// timeout that leaves the outcome open.
const STORE_TIMEOUT: Duration = Duration::from_secs(3);
const REGISTRY_TIMEOUT: Duration = Duration::from_secs(4);

type Task = JoinHandle<anyhow::Result<()>>;

/// Runs until a signal, or until a part that the master cannot live without has failed. Then
/// the process exits and its supervisor starts it again: nothing limps on half dead.
///
/// # Errors
/// What failed, in words for an operator.
pub async fn run(args: MasterArgs) -> anyhow::Result<()> {
    let signal = shutdown::on_signal()?;
    #[cfg(feature = "fault-injection")]
    crate::fault_injection::from_environment(&args.data_dir)?;
    let raft = RaftThread::start().context("failed to start the Raft thread")?;
    let stall = Stall::start().context("failed to start the stall detector")?;
    stall.watch(&Handle::current(), "main");
    stall.watch(&raft.handle, "raft");
    check_insecure("--listen", args.listen, args.insecure)?;
    check_insecure("--peer-listen", args.peer_listen, args.insecure)?;
    members::check(&args.initial_masters, &args.name)?;
    let tls = args.tls_dir.as_deref().map(|folder| Tls::load(folder, "master")).transpose()?;
    let founding =
        Founding::examine(&args.data_dir, args.tls_dir.as_deref(), &args.cluster_id, args.join);
    let mut options = store_options(&args, &founding, tls.clone());
    systemd::status("waiting for free disk space");
    // With its ports closed, so that nobody counts on a master that waits.
    match signal.run_until_cancelled(quorate_raftstore::wait_for_disk_space(&options)).await {
        Some(waited) => waited.context("failed to start the store")?,
        None => return Ok(()),
    }
    systemd::status("opening the store; a new master waits for the other masters");
    let listener = bind("--listen", args.listen)?;
    options.peer_listen = bind("--peer-listen", args.peer_listen)?.into();

    // Calls that are being carried out need the store and the caches to their end, so these end
    // after what serves the calls.
    let base = CancellationToken::new();
    if args.rebuild {
        let rebuilt = quorate_raftstore::rebuild(&options).await;
        let rebuilt = rebuilt.context("failed to rebuild the state")?;
        tracing::info!(rebuilt.revision, "rebuilt local state from a peer");
    }
    let mut start = raft.handle.spawn(RaftStore::start(options, base.clone()));
    let store = tokio::select! {
        started = &mut start => {
            started.context("starting the store")?.context("failed to start the store")?
        }
        // It may wait for a cluster that it is to join.
        () = signal.cancelled() => {
            start.abort();
            return Ok(());
        }
    };
    let end = serve(&args, &store, (listener, tls), founding, &signal, base).await?;
    drop((store, stall, raft));
    match end {
        End::Signal => Ok(()),
        End::StepAside => Err(restart()).context("failed to restart"),
    }
}

/// Why a master has stopped serving without a failure.
enum End {
    Signal,
    /// Its disk is nearly full.
    StepAside,
}

/// Replaces this process by a new one with the same arguments, which waits for disk space. Returns
/// only on failure.
fn restart() -> io::Error {
    // The binary may have been replaced on disk by one that the operator has not started yet.
    let own = std::env::current_exe().ok().filter(|path| path.exists());
    let mut args = std::env::args_os();
    let mut command = std::process::Command::new(own.unwrap_or_else(|| "/proc/self/exe".into()));
    command.arg0(args.next().unwrap_or_default()).args(args).exec()
}

/// Serves clients and agents, and leads when it is this master's turn; then shuts the store down.
async fn serve(
    args: &MasterArgs,
    store: &Arc<RaftStore>,
    (listener, tls): (TcpListener, Option<Tls>),
    founding: Founding,
    signal: &CancellationToken,
    base: CancellationToken,
) -> anyhow::Result<End> {
    let serving = CancellationToken::new();
    let shared: SharedStore = store.clone();
    let registry = Registry::start(shared.clone(), registry_options(args), base.clone());
    let settle = settle(shared.clone(), registry.clone(), founding, args.pod_cidr);
    tokio::spawn(serving.clone().run_until_cancelled_owned(settle));
    let explainer = Explainer::default();
    let access = api_access(tls.as_ref(), shared.clone(), registry.clone());
    let server =
        Server::new(registry.clone(), shared.clone(), api_options(args, &explainer, listener, tls));
    tracing::info!(name = args.name, listen = %args.listen, "master started");
    systemd::ready();

    // Task "api" and task "lead": the end of either ends the process.
    let cancel = serving.clone();
    let mut api: Task = tokio::spawn(async move { Ok(server.run(cancel).await?) });
    let (leadership, options) =
        (shared.leadership(), leader_options(args, explainer, Some(access)));
    let cancel = serving.clone();
    let mut lead: Task =
        tokio::spawn(async move { Ok(lead(leadership, registry, options, cancel).await?) });
    let end = tokio::select! {
        () = signal.cancelled() => Ok(End::Signal),
        () = store.should_step_aside() => Ok(End::StepAside),
        reason = store.fatal() => Err(anyhow::anyhow!("the store stopped: {reason}")),
        ended = &mut api => Err(ended_early("the API server", ended)),
        ended = &mut lead => Err(ended_early("the controller manager", ended)),
    };
    if end.is_ok() {
        hand_over(store).await;
    }
    serving.cancel();
    wait_ended([("API server", api), ("controller manager", lead)]).await;
    base.cancel();
    store.shutdown().await;
    end.map(|end| if signal.is_cancelled() { End::Signal } else { end })
}

/// Task "settle": what a master does once, when it first knows a leader. It notes that the cluster is
/// founded, and compares its CIDR flags with the cluster's.
async fn settle(store: SharedStore, registry: Registry, founding: Founding, pod_cidr: Ipv4Net) {
    // The sender lives in the store.
    drop(store.leadership().wait_for(|now| now.leader.is_some()).await);
    founding.complete();
    while let Err(error) = tokio::try_join!(registry.service_cidr(), registry.pod_cidr(pod_cidr)) {
        tracing::debug!(%error, "failed to read the cluster's CIDRs; retrying");
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

/// The first step of a planned end, which costs clients nothing: they are still served.
async fn hand_over(store: &RaftStore) {
    store.announce_shutdown();
    if let Err(error) = store.transfer_if_leader().await {
        tracing::warn!(%error, "failed to transfer leadership before shutdown");
    }
}

async fn wait_ended(parts: [(&str, Task); 2]) {
    for (name, part) in parts {
        if !part.is_finished() && tokio::time::timeout(SHUTDOWN_TIMEOUT, part).await.is_err() {
            tracing::warn!(task = name, timeout = ?SHUTDOWN_TIMEOUT, "task did not stop in time");
        }
    }
}

/// The thread on which the store's tasks run: Raft, its connections, and nothing else. What clients,
/// nodes and the leader's work keep the other threads busy with delays no heartbeat and no vote. One
/// thread wakes nobody to pass something on; what may take long is done beside it.
struct RaftThread {
    handle: Handle,
    /// Taken when it ends: dropping the sender ends the thread.
    running: Option<(oneshot::Sender<()>, thread::JoinHandle<()>)>,
}

impl RaftThread {
    fn start() -> io::Result<Self> {
        // The name is that of the threads beside it.
        let mut builder = tokio::runtime::Builder::new_current_thread();
        let runtime = builder.thread_name("raft-work").enable_all().build()?;
        let handle = runtime.handle().clone();
        let (sender, end) = oneshot::channel();
        let thread = thread::Builder::new().name("raft".into()).spawn(move || {
            // The error is the sender's end.
            let _ = runtime.block_on(end);
            // Nothing should use RocksDB any more when the process ends. What reads the whole state
            // is waited for no longer than that: a check of a big state takes minutes, and writes
            // nothing.
            runtime.shutdown_timeout(SHUTDOWN_TIMEOUT);
        })?;
        Ok(Self { handle, running: Some((sender, thread)) })
    }
}

impl Drop for RaftThread {
    fn drop(&mut self) {
        if let Some((sender, thread)) = self.running.take() {
            drop(sender);
            if tokio::task::block_in_place(|| thread.join()).is_err() {
                tracing::error!("the Raft thread panicked");
            }
        }
    }
}

fn ended_early(name: &str, ended: Result<anyhow::Result<()>, JoinError>) -> anyhow::Error {
    match ended {
        Ok(Ok(())) => anyhow::anyhow!("{name} exited unexpectedly"),
        Ok(Err(error)) => error.context(format!("{name} failed")),
        Err(panic) => anyhow::Error::new(panic).context(format!("{name} panicked")),
    }
}

fn store_options(args: &MasterArgs, founding: &Founding, tls: Option<Tls>) -> Options {
    let members = args.initial_masters.iter().map(|master| InitialMember {
        name: master.name.clone(),
        peer_url: master.peer_url.clone(),
        client_url: master.client_url.clone(),
    });
    Options {
        request_timeout: STORE_TIMEOUT,
        heartbeat: Duration::from_millis(args.heartbeat_ms),
        election_timeout: Duration::from_millis(args.election_ms),
        join: args.join && !founding.permitted,
        may_found: founding.may_found,
        size_budget: args.size_budget_mb << 20,
        auto_compaction: match args.history_minutes {
            0 => AutoCompaction::Off,
            minutes => AutoCompaction::Age(Duration::from_secs(minutes * 60)),
        },
        tls,
        ..Options::new(
            &args.data_dir,
            &args.cluster_id,
            &args.name,
            args.peer_listen,
            members.collect(),
        )
    }
}

fn registry_options(args: &MasterArgs) -> RegistryOptions {
    RegistryOptions {
        service_cidr: args.service_cidr,
        request_timeout: REGISTRY_TIMEOUT,
        pod_security: args.pod_security_default.clone(),
        ..RegistryOptions::default()
    }
}

/// What programs in pods are told about the masters.
fn api_access(tls: Option<&Tls>, store: SharedStore, registry: Registry) -> ApiAccess {
    let urls = move || {
        let members = store.status().members.into_iter();
        members.map(|status| status.member.client_url).collect()
    };
    let authority = tls.map(|tls| tls.ca.clone()).unwrap_or_default();
    let token = Arc::new(quorate_api::secret_token(registry));
    ApiAccess { ca_certificate: authority, urls: Arc::new(urls), token }
}

fn leader_options(
    args: &MasterArgs,
    explainer: Explainer,
    api: Option<ApiAccess>,
) -> LeaderOptions {
    let policy = Policy { weights: args.score_weights, ..Policy::default() };
    let scheduler = SchedulerOptions { explainer, policy, ..SchedulerOptions::default() };
    let max_moves = args.rebalance_max_moves;
    let rebalance = RebalanceOptions { max_moves, ..RebalanceOptions::default() };
    LeaderOptions {
        node_grace: Duration::from_secs(args.node_grace_seconds),
        default_unreachable_seconds: args.default_unreachable_toleration_seconds,
        pod_cidr: args.pod_cidr,
        scheduler,
        rebalance,
        api,
        ..LeaderOptions::default()
    }
}

/// How machines join by way of this master; not at all when the authority's key is elsewhere.
fn joining(args: &MasterArgs) -> Option<Arc<JoinOptions>> {
    let authority = match CertificateAuthority::load(args.tls_dir.as_deref()?) {
        Ok(authority) => authority?,
        Err(error) => {
            tracing::warn!(%error, "failed to load the CA; machines cannot join through this master");
            return None;
        }
    };
    let service = args.service_cidr.nth(1).map(IpAddr::from);
    Some(Arc::new(JoinOptions { authority, service }))
}

/// The flags that should be equal on all masters. A master that joins receives them.
fn common_options(args: &MasterArgs) -> Vec<String> {
    let mut options = vec![
        format!("--pod-cidr={}", args.pod_cidr),
        format!("--service-cidr={}", args.service_cidr),
        format!("--size-budget-mb={}", args.size_budget_mb),
        format!("--history-minutes={}", args.history_minutes),
        format!("--rebalance-max-moves={}", args.rebalance_max_moves),
        format!("--heartbeat-ms={}", args.heartbeat_ms),
        format!("--election-ms={}", args.election_ms),
        format!("--score-weights={}", args.score_weights),
    ];
    // Left out at their defaults, so that a master of release 0.1, which lacks them, can still join.
    let defaults = LeaderOptions::default();
    if args.node_grace_seconds != defaults.node_grace.as_secs() {
        options.push(format!("--node-grace-seconds={}", args.node_grace_seconds));
    }
    let seconds = args.default_unreachable_toleration_seconds;
    if seconds != defaults.default_unreachable_seconds {
        options.push(format!("--default-unreachable-toleration-seconds={seconds}"));
    }
    options
}

fn api_options(
    args: &MasterArgs,
    explainer: &Explainer,
    listener: TcpListener,
    tls: Option<Tls>,
) -> ApiOptions {
    ApiOptions {
        tls,
        version: env!("CARGO_PKG_VERSION").to_owned(),
        explain: Some(explain(explainer.clone())),
        etcd_admin: args.etcd_admin,
        joining: joining(args),
        master_options: common_options(args),
        ..ApiOptions::new(listener, &args.cluster_id)
    }
}

#[cfg(test)]
mod tests {
    use clap::FromArgMatches as _;

    use super::*;

    fn parse(flags: &str) -> MasterArgs {
        let line = format!(
            "master --name m --data-dir d --cluster-id c --insecure \
             --initial-masters m=http://a:1,http://a:2 {flags}"
        );
        let command = MasterArgs::augment_args(clap::Command::new("master"));
        let matches = command.try_get_matches_from(line.split_whitespace()).unwrap();
        MasterArgs::from_arg_matches(&matches).unwrap()
    }

    #[test]
    fn eviction_flags_reach_the_controllers_and_joining_masters() {
        let first = parse("--node-grace-seconds 40 --default-unreachable-toleration-seconds 300");
        let joined = parse(&common_options(&first).join(" "));
        let options = leader_options(&joined, Explainer::default(), None);
        assert_eq!((options.node_grace.as_secs(), options.default_unreachable_seconds), (40, 300));
        assert!(!common_options(&parse("")).join(" ").contains("seconds"));
    }
}
