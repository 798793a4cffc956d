//! `quorate master`: startup and shutdown of a master (store, registry, controllers and API server).

mod args;
mod audit;
mod backup;
mod credentials;
mod encryption;
mod operations;
mod raft_thread;

use std::io;
use std::net::TcpListener;
use std::os::unix::process::CommandExt as _;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use quorate_api::{ApiOptions, AuditLog, Server};
use quorate_controllers::{ApiAccess, ApiAddressHealth, lead};
use quorate_objects::net::Ipv4Net;
use quorate_operations::backup::BackupOptions;
use quorate_pki::Gate;
use quorate_raftstore::RaftStore;
use quorate_registry::Registry;
use quorate_scheduler::Explainer;
use quorate_store::SharedStore;
use tokio::runtime::Handle;
use tokio::task::{JoinError, JoinHandle};
use tokio_util::sync::CancellationToken;

use crate::explain::explain;
use crate::founding::Founding;
use crate::listen::{bind, check_insecure};
use crate::stall::Stall;
use crate::{members, shutdown, systemd};
pub use args::MasterArgs;
use args::{common_options, join_options, leader_options, registry_options, store_options};
use operations::Secrets;
use raft_thread::RaftThread;

/// How long a task may take to stop.
pub const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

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
    args::check_api_address(&args)?;
    let secrets = Secrets::load(&args).await?;
    let founding =
        Founding::examine(&args.data_dir, args.tls_dir.as_deref(), &args.cluster_id, args.join);
    let mut options = store_options(&args, &founding, secrets.gate());
    let backup = args.backup.options(&options, secrets.keys.clone())?;
    let audit = args.audit.open()?;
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
    let prepared = Prepared { listener, secrets, backup, audit, founding };
    let end = Box::pin(serve(&args, &store, prepared, &signal, base)).await?;
    drop((store, stall, raft));
    match end {
        End::Signal => Ok(()),
        End::StepAside => Err(restart()).context("failed to restart"),
    }
}

/// What was set up before the store started, for [`serve`].
struct Prepared {
    listener: TcpListener,
    secrets: Secrets,
    backup: BackupOptions,
    audit: Option<AuditLog>,
    founding: Founding,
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
    Prepared { listener, secrets, backup, audit, founding }: Prepared,
    signal: &CancellationToken,
    base: CancellationToken,
) -> anyhow::Result<End> {
    let serving = CancellationToken::new();
    let shared: SharedStore = store.clone();
    let options = registry_options(args, secrets.keys.clone());
    let registry = Registry::start(shared.clone(), options, base.clone());
    let api_address = ApiAddressHealth::new(args.api_address, shared.clone(), registry.clone());
    if let Some(gate) = secrets.gate() {
        let checks = Arc::clone(&api_address).run(gate.tls().clone());
        tokio::spawn(serving.clone().run_until_cancelled_owned(checks));
    }
    let settle = settle(shared.clone(), registry.clone(), founding, args.pod_cidr);
    tokio::spawn(serving.clone().run_until_cancelled_owned(settle));
    let explainer = Explainer::default();
    let access = api_access(secrets.gate(), shared.clone(), registry.clone());
    let (mut options, tls) =
        (leader_options(args, explainer.clone(), Some(access)), secrets.gate());
    options.api_address = Some(Arc::clone(&api_address));
    let pause = options.pause.clone();
    let api_options = ApiOptions {
        tls,
        version: env!("CARGO_PKG_VERSION").to_owned(),
        explain: Some(explain(explainer)),
        etcd_admin: args.etcd_admin,
        operations: operations::start(
            args,
            (&shared, &registry),
            (secrets, backup),
            pause,
            &serving,
        ),
        master_options: common_options(args),
        join_options: join_options(args),
        collectors: options.collectors(),
        audit,
        ..ApiOptions::new(listener, &args.cluster_id)
    };
    let server = Server::new(registry.clone(), shared.clone(), api_options);
    tracing::info!(name = args.name, listen = %args.listen, "master started");
    systemd::ready();

    // Task "api" and task "lead": the end of either ends the process.
    let cancel = serving.clone();
    let mut api: Task = tokio::spawn(async move { Ok(server.run(cancel).await?) });
    let (leadership, led, cancel) = (shared.leadership(), registry.clone(), serving.clone());
    let mut lead: Task =
        tokio::spawn(async move { Ok(lead(leadership, led, options, cancel).await?) });
    let end = tokio::select! {
        () = signal.cancelled() => Ok(End::Signal),
        () = store.should_step_aside() => Ok(End::StepAside),
        reason = store.fatal() => Err(anyhow::anyhow!("the store stopped: {reason}")),
        reason = registry.failed() => Err(anyhow::anyhow!(reason)),
        ended = &mut api => Err(ended_early("the API server", ended)),
        ended = &mut lead => Err(ended_early("the controller manager", ended)),
    };
    if end.is_ok() {
        tokio::join!(api_address.release(), hand_over(store));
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

fn ended_early(name: &str, ended: Result<anyhow::Result<()>, JoinError>) -> anyhow::Error {
    match ended {
        Ok(Ok(())) => anyhow::anyhow!("{name} exited unexpectedly"),
        Ok(Err(error)) => error.context(format!("{name} failed")),
        Err(panic) => anyhow::Error::new(panic).context(format!("{name} panicked")),
    }
}

/// What programs in pods are told about the masters.
fn api_access(gate: Option<Gate>, store: SharedStore, registry: Registry) -> ApiAccess {
    let urls = move || {
        let members = store.status().members.into_iter();
        members.map(|status| status.member.client_url).collect()
    };
    let bundle = move || gate.as_ref().map(|it| it.tls().current().ca.clone()).unwrap_or_default();
    let token = Arc::new(quorate_api::secret_token(registry));
    ApiAccess { ca_certificate: Arc::new(bundle), urls: Arc::new(urls), token }
}
