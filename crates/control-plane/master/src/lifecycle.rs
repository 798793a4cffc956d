//! Startup and shutdown of a master (store, registry, controllers and API server).

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use quorate_admin::backup::{BackupOptions, Backups};
use quorate_admin::restore::finish_rebuild;
use quorate_api::{ApiOptions, Server};
use quorate_compat::format;
use quorate_controllers::operations::deploy_steps;
use quorate_controllers::{ApiAccess, ApiAddressHealth, lead};
use quorate_host::Bound;
use quorate_monitor::notify;
use quorate_objects::net::Ipv4Net;
use quorate_objects::own::operation::Type;
use quorate_pki::Gate;
use quorate_raftstore::{PeerListen, RaftStore, Starting};
use quorate_registry::Registry;
use quorate_scheduler::Explainer;
use quorate_store::SharedStore;
use tokio::task::{JoinError, JoinHandle};
use tokio_util::sync::CancellationToken;

use crate::args::{MasterArgs, common_options, join_options, leader_options, registry_options};
use crate::error::MasterError;
use crate::explain::explain;
use crate::founding::Founding;
use crate::options::{MasterOptions, Prepared};
use crate::whatif::what_if;
use crate::{SHUTDOWN_TIMEOUT, admin, membership};

type TaskResult = Result<(), Box<dyn Error + Send + Sync>>;
type Task = JoinHandle<TaskResult>;

#[derive(Debug)]
pub struct Listeners {
    /// For clients and agents.
    pub api: Bound,
    /// For the other masters.
    pub peer: Bound,
}

/// Why a master has stopped without a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// The token was cancelled.
    Cancelled,
    /// Its disk is nearly full, or a repair of its data needs a restart. Start it again, with
    /// [`MasterOptions::wait_for_disk_space`].
    Restart,
}

/// Runs a master until `cancel` is cancelled, it needs a restart, or an essential part fails.
/// In each case it shuts all parts down. Needs a multi-threaded runtime if the [`RaftThread`](crate::RaftThread) is a real one.
///
/// # Errors
/// What failed, in words for an operator.
pub fn run(
    options: MasterOptions,
    listeners: Listeners,
    cancel: CancellationToken,
) -> BoxFuture<'static, Result<End, MasterError>> {
    // Boxed, so that a master is compiled once, and not in each program that runs one.
    Box::pin(start_and_serve(options, listeners, cancel))
}

async fn start_and_serve(
    options: MasterOptions,
    listeners: Listeners,
    cancel: CancellationToken,
) -> Result<End, MasterError> {
    let MasterOptions { raft, args, mut store_options, prepared } = options;
    let Listeners { api, peer } = listeners;
    store_options.peer_listen = PeerListen::Socket(peer);

    // In-flight calls need the store and the caches, so these stop after the API server.
    let base = CancellationToken::new();
    if args.rebuild {
        let rebuild = Box::pin(quorate_raftstore::rebuild(&store_options));
        Starting::OpeningData
            .during(&store_options, rebuild)
            .await
            .map_err(MasterError::Rebuild)?;
        tracing::info!("rebuilt local state from a peer");
    }
    let announcement = Starting::OpeningData.announce(&store_options);
    let mut start = raft.handle.spawn(RaftStore::start(store_options, base.clone()));
    let store = tokio::select! {
        never = announcement => match never {},
        started = &mut start => {
            started.map_err(MasterError::StoreStartPanicked)?.map_err(MasterError::StoreStart)?
        }
        // It may wait for a cluster that it is to join.
        () = cancel.cancelled() => {
            start.abort();
            return Ok(End::Cancelled);
        }
    };
    let end = Box::pin(serve(&args, &store, prepared, api, &cancel, base)).await;
    // Damage can make any part fail before the store asks for the restart.
    let end = match store.record_damage().map_err(MasterError::RecordDamage)? {
        true => Ok(End::Restart),
        false => end,
    };
    drop((store, raft));
    end.map(|end| if cancel.is_cancelled() { End::Cancelled } else { end })
}

/// Serves clients and agents, and leads when it is this master's turn; then shuts the store down.
async fn serve(
    args: &MasterArgs,
    store: &Arc<RaftStore>,
    Prepared { secrets, backup, audit, founding, mut on_ready, restart, commit }: Prepared,
    listener: Bound,
    shutdown: &CancellationToken,
    base: CancellationToken,
) -> Result<End, MasterError> {
    let serving = CancellationToken::new();
    let shared: SharedStore = store.clone();
    let options = registry_options(args, secrets.keys.clone());
    let registry = Registry::start(shared.clone(), options, base.clone());
    let migration = crate::backup::before_migration(&backup);
    let prepared = prepare(args, &shared, &registry, &migration, &mut on_ready);
    if let Some(end) = unless_stopped(Box::pin(prepared), store, &registry, shutdown).await {
        base.cancel();
        store.shutdown().await;
        return end;
    }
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
    options.operations = crate::rotation::options(shared.clone(), tls.clone());
    let pause = options.pause.clone();
    let admin = admin::start((&shared, &registry), (secrets, backup), pause, &serving);
    let backups = admin.backups.clone();
    let api_options = ApiOptions {
        tls,
        commit,
        explain: Some(explain(explainer)),
        what_if: Some(what_if(registry.clone(), shared.clone(), options.forecast())),
        etcd_admin: args.etcd_admin,
        admin,
        master_options: common_options(args),
        join_options: join_options(args),
        collectors: options.collectors(),
        audit,
        ..ApiOptions::new(listener, &args.cluster_id)
    };
    let server = Server::new(registry.clone(), shared.clone(), api_options);
    let delegates = server.delegates();
    let deploy = deploy_steps(move |release, term, warnings| delegates.of(release, term, warnings));
    options.operations.procedures.push((Type::Deploy, deploy));
    options.operations.procedures.extend(crate::upgrade::procedures(
        &server,
        shared.clone(),
        restart,
    ));
    spawn_monitor_tasks(args, store, &registry, &server, backups, &serving);
    tracing::info!(name = args.name, listen = %args.listen, "master started");
    on_ready();

    // Task "api" and task "lead": the end of either stops the master.
    let cancel = serving.clone();
    let mut api: Task = tokio::spawn(async move { Ok(server.run(cancel).await?) });
    let (leadership, led, cancel) = (shared.leadership(), registry.clone(), serving.clone());
    let mut lead: Task = tokio::spawn(async move {
        // A master that began with an empty directory may have joined before the migration.
        cancel.run_until_cancelled(Box::pin(format::migrate(shared, migration))).await;
        Ok(lead(leadership, led, options, cancel).await?)
    });
    let end = tokio::select! {
        () = shutdown.cancelled() => Ok(End::Cancelled),
        () = store.should_restart() => Ok(End::Restart),
        reason = store.fatal() => Err(MasterError::StoreStopped(reason)),
        reason = registry.failed() => Err(MasterError::RegistryFailed(reason)),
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
    end
}

/// Migrates the data of an earlier release, and finishes `init --from-snapshot`.
async fn prepare(
    args: &MasterArgs,
    store: &SharedStore,
    registry: &Registry,
    backup: &BackupOptions,
    on_ready: &mut Box<dyn FnOnce() + Send + Sync>,
) {
    if format::is_needed(&store.status()) {
        // The migration needs a quorum, and the next master may be started only once this one is ready.
        std::mem::replace(on_ready, Box::new(|| ()))();
        Box::pin(format::migrate(Arc::clone(store), backup.clone())).await;
    }
    finish_rebuild(&args.data_dir, store, registry, quorate_compat::reset_record_copy).await;
}

/// Runs `work` before anything is served. Returns the master's end, if that comes first.
async fn unless_stopped(
    work: impl Future<Output = ()>,
    store: &RaftStore,
    registry: &Registry,
    shutdown: &CancellationToken,
) -> Option<Result<End, MasterError>> {
    tokio::select! {
        biased;
        () = work => None,
        () = shutdown.cancelled() => Some(Ok(End::Cancelled)),
        () = store.should_restart() => Some(Ok(End::Restart)),
        reason = store.fatal() => Some(Err(MasterError::StoreStopped(reason))),
        reason = registry.failed() => Some(Err(MasterError::RegistryFailed(reason))),
    }
}

/// Spawns the tasks that read the monitor's verdict or add findings to it. They end with `serving`.
fn spawn_monitor_tasks(
    args: &MasterArgs,
    store: &Arc<RaftStore>,
    registry: &Registry,
    server: &Server,
    backups: Option<Arc<Backups>>,
    serving: &CancellationToken,
) {
    let (shared, monitor): (SharedStore, _) = (store.clone(), server.monitor());
    let task = notify::run(monitor.clone(), shared.clone(), server.sender(), args.data_dir.clone());
    tokio::spawn(serving.clone().run_until_cancelled_owned(Box::pin(task)));
    let task = membership::run(args, Arc::clone(store), registry.clone(), monitor.clone());
    tokio::spawn(serving.clone().run_until_cancelled_owned(task));
    if let Some(backups) = backups {
        let show = move |findings| monitor.set_own_findings("migration", findings);
        let task = format::report_way_back(shared, backups, show);
        tokio::spawn(serving.clone().run_until_cancelled_owned(task));
    }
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

/// The first step of a graceful shutdown, while clients are still served. The master keeps its vote.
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

fn ended_early(task: &'static str, ended: Result<TaskResult, JoinError>) -> MasterError {
    match ended {
        Ok(Ok(())) => MasterError::TaskExited { task },
        Ok(Err(source)) => MasterError::TaskFailed { task, source },
        Err(source) => MasterError::TaskPanicked { task, source },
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
