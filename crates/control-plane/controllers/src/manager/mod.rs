//! Controller manager: runs the controllers and the scheduler while this master is the Raft leader,
//! dispatches watch events to their work queues, and stops them when leadership is lost.

mod options;
mod pause;

use std::future::Future;
use std::sync::Arc;
use std::time::{Duration, Instant};

use k8s_openapi::api::apps::v1::ReplicaSet;
use k8s_openapi::api::core::v1::ReplicationController;
use quorate_objects::Selector;
use quorate_registry::{Consistency, ListOptions, Registry, RegistryError};
use quorate_scheduler::Standby;
use quorate_store::{Leadership, Term};
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tracing::Instrument as _;

pub use self::options::{CompatHooks, LeaderOptions};
pub use self::pause::{Pause, PauseGuard};
use crate::acme::{AcmeAccount, AcmeCertificates};
use crate::api_access::{ApiService, RootCa};
use crate::api_availability::ApiAvailability;
use crate::auth::account_tokens::AccountTokens;
use crate::auth::bootstrap_tokens::BootstrapTokens;
use crate::auth::front_proxy::FrontProxy;
use crate::auth::role_aggregation::RoleAggregation;
use crate::auth::service_accounts::ServiceAccounts;
use crate::auth::signing_requests::SigningRequestCleaner;
use crate::autoscaler::Autoscalers;
use crate::cluster_config::ClusterConfigs;
use crate::cluster_ips::{IpAddresses, ServiceCidrs};
use crate::custom_resources::CustomResources;
use crate::disruption::DisruptionBudgets;
use crate::endpoints::Endpoints;
use crate::flow_schemas::FlowSchemas;
use crate::framework::Context;
use crate::framework::controller::{self, Controller};
use crate::framework::error::{ControllerError, LeaderError};
use crate::framework::queue::WorkQueue;
use crate::garbage_collector::GarbageCollector;
use crate::https_redirects::HttpsRedirects;
use crate::load_balancer::LoadBalancers;
use crate::load_balancer::api_address::ApiAddress;
use crate::namespaces::Namespaces;
use crate::nodes::{
    Fencing, NodeCidrAllocator, NodeLifecycle, NodeRoles, PodCollector, TaintEviction,
};
use crate::operations;
use crate::quotas::Quotas;
use crate::rebalance::Rebalance;
use crate::storage::{Attachments, EphemeralClaims, PvcBinder, Volumes};
use crate::workloads::cron_job::CronJobs;
use crate::workloads::daemon_set::DaemonSets;
use crate::workloads::deployment::Deployments;
use crate::workloads::job::Jobs;
use crate::workloads::replica_set::Replicas;
use crate::workloads::stateful_set::StatefulSets;

/// The source of the Events of migrations and adapters.
const COMPAT_COMPONENT: &str = "compat-controller";
/// Delay before retrying a failed startup or an interrupted watch.
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// Interval at which an error is logged while the controllers have not yet stopped.
const SLOW_STOP_THRESHOLD: Duration = Duration::from_secs(5);
/// How often expired Events are deleted.
const EVENT_EXPIRY_INTERVAL: Duration = Duration::from_secs(60);
/// The first time is after the work of a failover, but soon: leadership may be brief.
const FIRST_EVENT_EXPIRY: Duration = Duration::from_secs(10);

/// The running controllers and scheduler of one leadership term.
///
/// Invariant: every write is fenced with the term, so it has no effect once the store is in a
/// newer term, whether or not the manager has been stopped by then.
pub struct ControllerManager {
    term: Term,
    cancel: CancellationToken,
    supervisor: JoinHandle<Result<(), LeaderError>>,
}

/// The controller manager's tasks, each with its name.
#[derive(Default)]
struct Tasks {
    running: futures::stream::FuturesUnordered<
        futures::future::BoxFuture<'static, (String, Result<(), tokio::task::JoinError>)>,
    >,
}

impl Tasks {
    fn spawn(&mut self, name: String, work: impl Future<Output = ()> + Send + 'static) {
        let span = tracing::info_span!("leader_task", task = name);
        let handle = tokio::spawn(work.instrument(span));
        self.running.push(Box::pin(async move { (name, handle.await) }));
    }

    /// Waits for all tasks. The first task that fails cancels the others and is returned as the
    /// error.
    async fn join(mut self, cancel: &CancellationToken) -> Result<(), LeaderError> {
        use futures::StreamExt as _;
        let mut outcome = Ok(());
        while let Some((task, result)) = self.running.next().await {
            let reason = match result {
                Err(error) => error.to_string(),
                // Tasks only exit on cancellation.
                Ok(()) if !cancel.is_cancelled() => "exited unexpectedly".to_owned(),
                Ok(()) => continue,
            };
            tracing::error!(task, reason, "controller manager task failed");
            cancel.cancel();
            if outcome.is_ok() {
                outcome = Err(LeaderError::TaskFailed { task, reason });
            }
        }
        outcome
    }
}

impl ControllerManager {
    /// Starts the controllers and the scheduler in `term`. Returns immediately; they begin once the
    /// cache reflects all earlier writes.
    #[must_use]
    pub fn start(registry: Registry, term: Term, options: LeaderOptions) -> Self {
        let standby = Standby::new(registry.clone(), options.scheduler.clone());
        Self::start_with(standby, registry, term, false, options)
    }

    /// [`ControllerManager::start`] with a standby scheduler whose cache is already warm.
    /// `is_restart` says that a manager has run in this term before.
    fn start_with(
        standby: Standby,
        registry: Registry,
        term: Term,
        is_restart: bool,
        options: LeaderOptions,
    ) -> Self {
        let cancel = CancellationToken::new();
        let begin = Instant::now();
        let inner = cancel.clone();
        // The supervisor task. `ControllerManager::ended` returns its result.
        let supervisor = tokio::spawn(async move {
            if !prepare(&registry, term, is_restart, options.compat, &inner).await {
                return Ok(());
            }
            let mut tasks = Tasks::default();
            let mut controllers = controllers(&registry, term, &options);
            let context = Arc::new(Context::new(registry.clone(), term, "operation-controller"));
            let confirm = options.compat.map(|hooks| hooks.confirm_switch);
            let (runner, companions) =
                operations::build(&context, &options.operations, &options.scheduler, confirm);
            controllers.extend(companions.map(|one| (one, Arc::clone(&context))));
            tasks.spawn("operation runner".to_owned(), runner.run(inner.clone()));
            start_controllers(&mut tasks, &registry, controllers, &options, &inner);
            start_rest(&mut tasks, &registry, term, standby, &inner);
            let after = begin.elapsed().as_millis();
            tracing::info!(term, after_ms = after, "controller manager and scheduler started");
            tasks.join(&inner).await
        });
        Self { term, cancel, supervisor }
    }

    #[must_use]
    pub fn term(&self) -> Term {
        self.term
    }

    /// Waits until the manager stops by itself, because the term is over or a task failed.
    /// Cancel-safe.
    ///
    /// # Errors
    /// If a task failed.
    pub async fn ended(&mut self) -> Result<(), LeaderError> {
        (&mut self.supervisor).await.map_err(|error| LeaderError::TaskFailed {
            task: "leader supervisor".to_owned(),
            reason: error.to_string(),
        })?
    }

    /// Cancels all tasks and waits for them.
    ///
    /// # Errors
    /// If a task failed.
    pub async fn stop(mut self) -> Result<(), LeaderError> {
        let begin = Instant::now();
        self.cancel.cancel();
        let result = loop {
            match tokio::time::timeout(SLOW_STOP_THRESHOLD, self.ended()).await {
                Ok(result) => break result,
                Err(_) => tracing::error!(term = self.term, "controllers are slow to stop"),
            }
        };
        tracing::info!(
            term = self.term,
            after_ms = begin.elapsed().as_millis(),
            "controller manager and scheduler stopped"
        );
        result
    }
}

impl Drop for ControllerManager {
    fn drop(&mut self) {
        self.cancel.cancel();
    }
}

/// Waits until the cache reflects all writes of earlier managers, creates the system objects and
/// roles, and migrates stored objects. Returns false if cancelled or fenced.
async fn prepare(
    registry: &Registry,
    term: Term,
    is_restart: bool,
    compat: Option<CompatHooks>,
    cancel: &CancellationToken,
) -> bool {
    let context = Context::new(registry.clone(), term, COMPAT_COMPONENT);
    loop {
        let attempt = async {
            if is_restart {
                Box::pin(registry.settle_writes(term)).await?;
            }
            let everything = ListOptions { limit: 1, ..ListOptions::default() };
            let kind = &quorate_objects::kinds::NAMESPACE;
            registry.list(kind, None, &everything, Consistency::Linearizable).await?;
            registry.ensure_system_objects(Some(term)).await?;
            registry.ensure_system_roles(Some(term)).await?;
            if let Some(compat) = compat {
                (compat.migrate)(&context).await?;
            }
            context.caught_up().await
        };
        let result: Result<(), ControllerError> = tokio::select! {
            () = cancel.cancelled() => return false,
            result = attempt => result,
        };
        match result {
            Ok(()) => return true,
            Err(error @ ControllerError::Fenced(_)) => {
                tracing::info!(term, %error, "leadership lost before controllers started");
                return false;
            }
            Err(error) => tracing::warn!(term, %error, "failed to start controllers; retrying"),
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

/// Controllers, each with its client.
type Controllers = Vec<(Arc<dyn Controller>, Arc<Context>)>;

pub(crate) fn controllers(registry: &Registry, term: Term, options: &LeaderOptions) -> Controllers {
    let context = |component| Arc::new(Context::new(registry.clone(), term, component));
    let mut all = Controllers::new();
    let mut add = |component, make: &dyn Fn(Arc<Context>) -> Arc<dyn Controller>| {
        let context = context(component);
        all.push((make(Arc::clone(&context)), context));
    };
    add("deployment-controller", &|c| Arc::new(Deployments::new(c)));
    add("replicaset-controller", &|c| Arc::new(Replicas::<ReplicaSet>::new(c)));
    add("replication-controller", &|c| Arc::new(Replicas::<ReplicationController>::new(c)));
    add("statefulset-controller", &|c| Arc::new(StatefulSets { context: c }));
    add("daemonset-controller", &|c| Arc::new(DaemonSets { context: c }));
    add("job-controller", &|c| Arc::new(Jobs::new(c, options.job_back_off)));
    add("cronjob-controller", &|c| Arc::new(CronJobs { context: c }));
    add("horizontal-pod-autoscaler", &|c| {
        Arc::new(Autoscalers::new(c, options.autoscale_interval))
    });
    add("disruption-controller", &|c| Arc::new(DisruptionBudgets { context: c }));
    add("resourcequota-controller", &|c| Arc::new(Quotas { context: c }));
    add("serviceaccount-controller", &|c| Arc::new(ServiceAccounts { context: c }));
    add("clusterrole-aggregation-controller", &|c| Arc::new(RoleAggregation { context: c }));
    add("csr-cleaner", &|c| Arc::new(SigningRequestCleaner { context: c }));
    add("token-cleaner", &|c| Arc::new(BootstrapTokens { context: c }));
    add("persistentvolume-controller", &|c| Arc::new(PvcBinder { context: c }));
    add("persistentvolume-controller", &|c| Arc::new(Volumes { context: c }));
    add("attachdetach-controller", &|c| Arc::new(Attachments::new(c)));
    add("ephemeral-volume-controller", &|c| Arc::new(EphemeralClaims { context: c }));
    if let Some(api) = &options.api {
        add("root-ca-publisher", &|c| Arc::new(RootCa { context: c, access: api.clone() }));
        add("api-service-controller", &|c| {
            Arc::new(ApiService { context: c, access: api.clone() })
        });
        add("node-role-controller", &|c| Arc::new(NodeRoles { context: c, access: api.clone() }));
        add("front-proxy-publisher", &|c| Arc::new(FrontProxy { context: c, access: api.clone() }));
        add("api-availability-controller", &|c| Arc::new(ApiAvailability { context: c }));
        add("flow-schema-controller", &|c| Arc::new(FlowSchemas { context: c }));
        add("service-cidr-controller", &|c| Arc::new(ServiceCidrs { context: c }));
        add("ip-address-controller", &|c| Arc::new(IpAddresses { context: c }));
        add("tokens-controller", &|c| Arc::new(AccountTokens { context: c, access: api.clone() }));
        add("cluster-config-controller", &|c| Arc::new(ClusterConfigs::new(c)));
        add("acme-controller", &|c| Arc::new(AcmeAccount::new(c, api)));
        add("acme-controller", &|c| Arc::new(AcmeCertificates::new(c)));
        add("https-redirect-controller", &|c| Arc::new(HttpsRedirects { context: c }));
    }
    if let Some(health) = &options.api_address {
        add("api-address-controller", &|c| {
            Arc::new(ApiAddress::new(c, Arc::clone(health), options.node_grace))
        });
    }
    if options.rebalance.max_moves > 0 {
        add("rebalance", &|c| Arc::new(Rebalance::new(c, options.rebalance)));
    }
    add("node-controller", &|c| Arc::new(NodeLifecycle::new(c, options.node_grace)));
    add("taint-eviction-controller", &|c| {
        Arc::new(TaintEviction::new(c, options.default_unreachable_seconds))
    });
    add("fencing-controller", &|c| Arc::new(Fencing::new(c)));
    add("pod-collector", &|c| {
        let (force, missing) = (options.force_delete_after, options.missing_node_grace);
        Arc::new(PodCollector::new(c, force, missing))
    });
    add("node-address-controller", &|c| Arc::new(NodeCidrAllocator::new(c, options.pod_cidr)));
    add("endpoints-controller", &|c| Arc::new(Endpoints::new(c)));
    add("service-lb-controller", &|c| Arc::new(LoadBalancers::new(c, options.pod_cidr)));
    add("namespace-controller", &|c| Arc::new(Namespaces { context: c }));
    add("custom-resource-controller", &|c| Arc::new(CustomResources { context: c }));
    add("garbage-collector", &|c| Arc::new(GarbageCollector { context: c }));
    if let Some(compat) = options.compat {
        let context = context(COMPAT_COMPONENT);
        all.extend((compat.adapters)(&context).into_iter().map(|one| (one, Arc::clone(&context))));
    }
    all
}

fn start_controllers(
    tasks: &mut Tasks,
    registry: &Registry,
    controllers: Controllers,
    options: &LeaderOptions,
    cancel: &CancellationToken,
) {
    // Taken before the first resync, so that every later change arrives as an event.
    let from = registry.cache().revision();
    let missed = watch::Sender::new(());
    let mut routes = Vec::new();
    // Resync one controller at a time: all at once would starve other work of CPU.
    let turns = Arc::new(Semaphore::new(1));
    for (controller, context) in controllers {
        let queue = options.metrics.new_queue(controller.name());
        routes.push((Arc::clone(&controller), Arc::clone(&queue)));
        for number in 0..controller.workers().unwrap_or(options.workers) {
            let (c, q, x) = (Arc::clone(&controller), Arc::clone(&queue), Arc::clone(&context));
            let name = format!("controller {} worker {number}", c.name());
            tasks.spawn(name, controller::work(c, q, x, cancel.clone()));
        }
        let interval = controller.interval().unwrap_or(options.resync_interval);
        let name = format!("controller {} resync", controller.name());
        let (turns, missed, cancel) = (Arc::clone(&turns), missed.subscribe(), cancel.clone());
        let passes = controller::resync_loop(controller, queue, interval, turns, missed, cancel);
        tasks.spawn(name, passes);
    }
    let events = dispatch(registry.clone(), from, routes, missed, cancel.clone());
    tasks.spawn("event dispatcher".to_owned(), events);
}

fn start_rest(
    tasks: &mut Tasks,
    registry: &Registry,
    term: Term,
    standby: Standby,
    cancel: &CancellationToken,
) {
    let scheduler = quorate_scheduler::run(standby, term, cancel.clone());
    let over = cancel.clone();
    tasks.spawn("scheduler".to_owned(), async move {
        scheduler.await;
        // The scheduler exits by itself only when the term is over, so stop the controllers too.
        over.cancel();
    });
    let (registry, cancel) = (registry.clone(), cancel.clone());
    tasks.spawn("event expiry".to_owned(), async move {
        let mut delay = FIRST_EVENT_EXPIRY;
        loop {
            tokio::select! {
                () = cancel.cancelled() => return,
                () = tokio::time::sleep(delay) => delay = EVENT_EXPIRY_INTERVAL,
            }
            tokio::select! {
                () = cancel.cancelled() => return,
                _ = registry.expire_events(quorate_objects::time::timestamp(), Some(term)) => {}
            }
        }
    });
}

type Routes = Vec<(Arc<dyn Controller>, Arc<WorkQueue>)>;

/// Routes every watch event after revision `from` to the controllers' work queues. Signals `missed`
/// when events were lost.
async fn dispatch(
    registry: Registry,
    mut from: u64,
    routes: Routes,
    missed: watch::Sender<()>,
    cancel: CancellationToken,
) {
    loop {
        let error = tokio::select! {
            () = cancel.cancelled() => return,
            error = follow(&registry, &routes, from) => error,
        };
        tracing::warn!(%error, "controller watch was interrupted; resyncing all controllers");
        tokio::select! {
            () = cancel.cancelled() => return,
            () = tokio::time::sleep(RETRY_DELAY) => {}
        }
        // Take the resume revision before triggering the resyncs, so that they cover everything
        // before it.
        from = registry.cache().revision();
        missed.send_replace(());
    }
}

async fn follow(registry: &Registry, routes: &Routes, from: u64) -> RegistryError {
    let mut watcher = match registry.watch(None, None, Selector::everything(), from) {
        Ok(watcher) => watcher,
        Err(error) => return error,
    };
    loop {
        let event = match watcher.next().await {
            Ok(event) => event,
            Err(error) => return error,
        };
        for (controller, queue) in routes {
            for key in controller.keys_for_event(&event) {
                queue.add(key);
            }
        }
    }
}

/// Runs the controllers and the scheduler whenever this master is the leader, until `cancel`. While
/// another master leads, a standby scheduler follows the cache.
///
/// # Errors
/// If a controller manager task failed. The process must then exit, so that another master replaces
/// this partly working leader.
pub async fn lead(
    mut leadership: watch::Receiver<Leadership>,
    registry: Registry,
    options: LeaderOptions,
    cancel: CancellationToken,
) -> Result<(), LeaderError> {
    // Assumed pods are invalid once a term ends, so each term uses a new scheduler.
    let standby = || Standby::new(registry.clone(), options.scheduler.clone());
    let mut waiting = standby();
    let mut last_term = None;
    loop {
        let ready = leadership.borrow_and_update().ready;
        let Some(term) = ready else {
            let gone = tokio::select! {
                () = cancel.cancelled() => true,
                changed = leadership.changed() => changed.is_err(),
                never = waiting.follow() => match never {},
            };
            if gone {
                return Ok(());
            }
            continue;
        };
        let running = tokio::select! {
            () = cancel.cancelled() => return Ok(()),
            running = options.pause.run() => running,
        };
        if leadership.borrow().ready != Some(term) {
            continue;
        }
        let known = std::mem::replace(&mut waiting, standby());
        let is_restart = last_term.replace(term) == Some(term);
        let mut leader = ControllerManager::start_with(
            known,
            registry.clone(),
            term,
            is_restart,
            options.clone(),
        );
        let ended = tokio::select! {
            () = cancel.cancelled() => None,
            result = leader.ended() => Some(result),
            _ = leadership.wait_for(|now| now.ready != Some(term)) => None,
            () = options.pause.requested() => None,
        };
        if let Some(result) = ended {
            result?;
            // A write may be fenced before the leadership channel reports the end of the term.
            tokio::time::sleep(RETRY_DELAY).await;
        } else {
            leader.stop().await?;
        }
        drop(running);
        // Do not wait for another term: after a stall, this master may be ready again in this one.
        if cancel.is_cancelled() || leadership.has_changed().is_err() {
            return Ok(());
        }
    }
}

#[cfg(test)]
#[path = "dispatch_test.rs"]
mod dispatch_tests;
#[cfg(test)]
#[path = "manager_test.rs"]
mod tests;
