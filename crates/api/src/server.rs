//! API server: assembles all services and middleware on one port.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::body::Body;
use axum::http::Request;
use futures::TryFutureExt as _;
use futures::future::Either;
use quorate_admin::Admin;
use quorate_dashboard::Dashboard;
use quorate_dispatcher::{ImagesService, NodesService, Shared};
use quorate_etcd_api as etcd;
use quorate_etcd_api::{Etcd, EtcdOptions, GatewayLayer};
use quorate_health::Subject;
use quorate_health::control_plane::codes::ISSUER_UNREACHABLE;
use quorate_host::Bound;
use quorate_metrics::Collect;
use quorate_monitor::notify::Sender;
use quorate_monitor::{Monitor, ingress};
use quorate_objects::own::cluster_config::{self, ClusterConfig};
use quorate_pki::Gate;
use quorate_proto::FILE_DESCRIPTOR_SET;
use quorate_proto::v1::backups_server::BackupsServer;
use quorate_proto::v1::cluster_server::ClusterServer;
use quorate_proto::v1::credentials_server::CredentialsServer;
use quorate_proto::v1::encryption_server::EncryptionServer;
use quorate_proto::v1::faults_server::FaultsServer;
use quorate_proto::v1::findings_server::FindingsServer;
use quorate_proto::v1::images_server::ImagesServer;
use quorate_proto::v1::nodes_server::NodesServer;
use quorate_proto::v1::notifications_server::NotificationsServer;
use quorate_proto::v1::objects_server::ObjectsServer;
use quorate_proto::v1::restore_server::RestoreServer;
use quorate_proto::v1::scheduler_server::SchedulerServer;
use quorate_registry::{LeaderContact, Registry};
use quorate_serve::auth::Auth;
use quorate_serve::concurrency::Metrics;
use quorate_serve::connections::{self, Accepted, CloseSignals};
use quorate_serve::limits::{MAX_LINKS, MAX_REQUEST_BYTES, MAX_SESSIONS, max_connections};
use quorate_store::SharedStore;
use tokio::sync::{Semaphore, mpsc};
use tokio_util::sync::{CancellationToken, DropGuard};
use tonic::service::Routes;
use tonic_health::ServingStatus;
use tonic_health::server::HealthReporter;
use tower::{Layer as _, Service as _};

use crate::delegate::Delegates;
use crate::findings::FindingsService;
use crate::grpc::backups::BackupsService;
use crate::grpc::cluster::ClusterService;
use crate::grpc::credentials::CredentialsService;
use crate::grpc::encryption::EncryptionService;
use crate::grpc::faults::FaultsService;
use crate::grpc::leader::Leader;
use crate::grpc::notifications::NotificationsService;
use crate::grpc::objects::ObjectsService;
use crate::grpc::objects_list;
use crate::grpc::restore::RestoreService;
use crate::grpc::scheduler::{Explain, SchedulerService, WhatIf};
use crate::hints::Hints;
use crate::ipv6::Ipv6Api;
use crate::middleware::{AuditLog, RequestFilterLayer};
use crate::observer::{Agents, Observer};
use crate::outbound::Outbound;
use crate::prometheus;
use crate::rest::{Backends, MAX_NODE_LOG_READS, Outage, Rest};
use crate::restart::Restarter;

/// Listen backlog. A larger burst of connections delays some of them by a second or more.
const BACKLOG: i32 = 4096;
const SYNC_POLL: Duration = Duration::from_secs(1);
/// The gRPC health service that is SERVING only while this master reaches a leader.
const LEADER_SERVICE: &str = "leader";
/// Service names for gRPC health checks. `""` stands for the whole server.
const SERVICES: &[&str] = &[
    "",
    LEADER_SERVICE,
    "quorate.v1.Backups",
    "quorate.v1.Cluster",
    "quorate.v1.Credentials",
    "quorate.v1.Encryption",
    "quorate.v1.Faults",
    "quorate.v1.Findings",
    "quorate.v1.Images",
    "quorate.v1.Nodes",
    "quorate.v1.Notifications",
    "quorate.v1.Objects",
    "quorate.v1.Restore",
    "quorate.v1.Scheduler",
];

/// An error that prevents the server from starting.
#[derive(Debug, thiserror::Error)]
pub enum ApiError {
    /// Plain HTTP was configured on a non-loopback address.
    #[error(
        "{0} is not a loopback address: plain HTTP is for loopback only; configure TLS \
         certificates"
    )]
    PlainText(std::net::SocketAddr),
    #[error("cannot listen: {0}")]
    Listen(#[from] std::io::Error),
    #[error("invalid TLS configuration: {0}")]
    Certificates(String),
    /// The gRPC file descriptor sets are invalid.
    #[error("failed to set up gRPC reflection: {0}")]
    Reflection(#[from] tonic_reflection::server::Error),
    #[error("failed to load etcd API users: {0}")]
    Etcd(String),
}

pub struct ApiOptions {
    /// Already bound, so that a taken port is reported before anything else starts.
    pub listen: Bound,
    /// `None` serves plain HTTP, which is allowed only on loopback addresses.
    pub tls: Option<Gate>,
    /// Version of the binary.
    pub version: String,
    /// The commit that the binary was built from.
    pub commit: &'static str,
    /// Agents with a different cluster ID are rejected.
    pub cluster_id: String,
    /// Implements `Scheduler.Explain` while this master is the leader.
    pub explain: Option<Explain>,
    /// Implements `Scheduler.WhatIf` while this master is the leader.
    pub what_if: Option<WhatIf>,
    /// The heartbeat interval for node agents.
    pub heartbeat_interval: Duration,
    /// Treats every etcd API client as a cluster admin. Has no effect with TLS.
    pub etcd_admin: bool,
    /// Credentials, encryption, backups and restore.
    pub admin: Admin,
    /// Options of `quorate master` that should be the same on all masters, as `--name=value`.
    pub master_options: Vec<String>,
    /// The subset of `master_options` that a joining master receives.
    pub join_options: Vec<String>,
    /// Other parts of the master whose metrics `/metrics` serves.
    pub collectors: Vec<Arc<dyn Collect>>,
    pub audit: Option<AuditLog>,
}

impl ApiOptions {
    /// Default options, with plain HTTP.
    #[must_use]
    pub fn new(listen: impl Into<Bound>, cluster_id: impl Into<String>) -> Self {
        Self {
            listen: listen.into(),
            tls: None,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            commit: "",
            cluster_id: cluster_id.into(),
            explain: None,
            what_if: None,
            heartbeat_interval: Duration::from_millis(500),
            etcd_admin: false,
            admin: Admin::default(),
            master_options: Vec::new(),
            join_options: Vec::new(),
            collectors: Vec::new(),
            audit: None,
        }
    }
}

/// A master's API server: REST, gRPC, the etcd API, metrics and the dashboard.
pub struct Server {
    registry: Registry,
    store: SharedStore,
    options: ApiOptions,
    metrics: Arc<Metrics>,
    monitor: Arc<Monitor>,
    auth: Arc<Auth>,
    sessions: Arc<OnceLock<Shared>>,
}

impl Server {
    /// Creates the server. It serves nothing until [`Self::run`] is called.
    #[must_use]
    pub fn new(registry: Registry, store: SharedStore, options: ApiOptions) -> Self {
        let monitor = Monitor::new(store.status().name, registry.clone());
        let (auth, sessions) = (Arc::new(Auth::new(registry.clone())), Arc::default());
        Self { registry, store, options, metrics: Arc::default(), monitor, auth, sessions }
    }

    /// Lets the leader act for the authors of releases.
    #[must_use]
    pub fn delegates(&self) -> Delegates {
        Delegates {
            registry: self.registry.clone(),
            auth: Arc::clone(&self.auth),
            gate: self.options.tls.clone(),
            audit: self.options.audit.clone(),
            nodes: Arc::clone(&self.sessions),
        }
    }

    /// Reaches the processes that an upgrade restarts. `handler` answers for this one.
    #[must_use]
    pub fn restarter(&self, handler: quorate_objects::restart::Handler) -> Arc<Restarter> {
        let (name, sessions) = (self.store.status().name, Arc::clone(&self.sessions));
        Restarter::new(name, self.registry.clone(), sessions, handler)
    }

    /// This master's verdict on health. It is unknown while the server does not run.
    #[must_use]
    pub fn monitor(&self) -> Arc<Monitor> {
        Arc::clone(&self.monitor)
    }

    /// Sends notifications in this cluster's name.
    #[must_use]
    pub fn sender(&self) -> Sender {
        Sender { registry: self.registry.clone(), cluster_id: self.options.cluster_id.clone() }
    }

    #[must_use]
    pub fn metrics(&self) -> Arc<Metrics> {
        Arc::clone(&self.metrics)
    }

    /// Serves until `cancel` fires, then drains in-flight requests.
    ///
    /// # Errors
    /// If the listener, the TLS configuration or a service cannot be set up.
    pub async fn run(self, cancel: CancellationToken) -> Result<(), ApiError> {
        let address = self.options.listen.local_addr()?;
        if self.options.tls.is_none() && !address.ip().is_loopback() {
            return Err(ApiError::PlainText(address));
        }
        let tls = self.options.tls.clone();
        if let Some(gate) = &tls {
            gate.validate().map_err(|error| ApiError::Certificates(error.to_string()))?;
        }
        let reporter = HealthReporter::new();
        let auth = Arc::clone(&self.auth);
        let nodes = self.nodes(&auth, &cancel);
        self.sessions.get_or_init(|| nodes.shared());
        let rest = Arc::new(self.rest(&nodes, &auth, &cancel));
        let _probes = rest.start_aggregation();
        let etcd = self.etcd(&auth, &cancel).await?;
        let _monitor = self.start_monitor(&nodes, &auth, &rest);
        let routes = self.routes(nodes, &etcd, &reporter, &auth, &cancel)?.into_axum_router();
        let audit = self.options.audit.clone();
        let filter = RequestFilterLayer::new(
            self.metrics(),
            Arc::clone(&auth),
            self.registry.clone(),
            audit.clone(),
        );
        let mut others = self.options.collectors.clone();
        others.push(filter.request_metrics());
        others.extend(audit.clone().map(|log| Arc::new(log) as Arc<dyn Collect>));
        let sources = prometheus::Sources {
            store: Arc::clone(&self.store),
            requests: self.metrics(),
            admin: self.options.admin.clone(),
            others,
        };
        let routes = self.findings(&auth).routes(routes);
        let routes =
            prometheus::routes(routes, sources, self.findings(&auth), self.registry.clone());
        let dashboard = self.dashboard();
        let routes = dashboard.routes(routes);
        let routes =
            routes.fallback(move |request: Request<Body>| Arc::clone(&rest).serve(request));
        let hints = Arc::new(Hints::default());
        let (mut kv, mut routes, headers) = (etcd.kv(), routes, Arc::clone(&hints));
        // Bypass the router for etcd KV calls, because it allocates more per request than KV
        // itself. Both services are always ready.
        let routes = tower::service_fn(move |request: Request<Body>| {
            if connections::is_etcd_kv(request.uri().path()) {
                Either::Left(kv.call(request).map_ok(|response| response.map(Body::new)))
            } else {
                let response = routes.call(request).map_ok(objects_list::encode);
                Either::Right(Box::pin(response.map_ok(headers.writer::<Body>())))
            }
        });
        let health = report_health(&reporter, &self.registry, &self.store, &cancel);
        let updates = hints.run(&self.store);
        let beside = async { tokio::join!(health, auth.catch_up(), dashboard.run(), updates).0 };
        let service = GatewayLayer.layer(filter.layer(routes));
        let ipv6 = self.start_ipv6(address, &cancel);
        // Use the listener itself, not a duplicate: dropping it must close the port, or new clients
        // would hang on a master that is shutting down.
        self.options.listen.set_backlog(BACKLOG)?;
        let listener = self.options.listen.register()?;
        tracing::info!(%address, tls = tls.is_some(), "API server started");
        let serve = connections::serve(
            (listener, ipv6),
            tls,
            acme_thumbprint(self.registry.clone()),
            service,
            self.metrics,
            max_connections(),
            CloseSignals { shutdown: cancel.clone(), leader: self.registry.leader_contact() },
        );
        tokio::select! {
            () = Box::pin(serve) => {}
            never = Box::pin(beside) => match never {},
        }
        if let Some(audit) = audit {
            audit.flush().await;
        }
        Ok(())
    }

    /// Task "IPv6 API": reports and retries its own failures. Returns the connections of its ports.
    fn start_ipv6(
        &self,
        listen: std::net::SocketAddr,
        cancel: &CancellationToken,
    ) -> mpsc::Receiver<Accepted> {
        let (sender, accepted) = mpsc::channel(1);
        let task = Ipv6Api {
            master: self.store.status().name,
            registry: self.registry.clone(),
            monitor: self.monitor(),
            credentials: self.options.admin.credentials.clone(),
        };
        tokio::spawn(cancel.clone().run_until_cancelled_owned(task.run(listen, sender)));
        accepted
    }

    fn nodes(&self, auth: &Arc<Auth>, cancel: &CancellationToken) -> NodesService {
        NodesService::new(
            self.registry.clone(),
            Arc::clone(auth),
            Arc::clone(&self.store),
            self.options.cluster_id.clone(),
            self.options.heartbeat_interval,
            cancel.clone(),
        )
    }

    fn rest(&self, nodes: &NodesService, auth: &Arc<Auth>, cancel: &CancellationToken) -> Rest {
        Rest {
            auth: Arc::clone(auth),
            registry: self.registry.clone(),
            store: Arc::clone(&self.store),
            version: self.options.version.clone(),
            commit: self.options.commit,
            nodes: nodes.shared(),
            outbound: Outbound::start(&self.registry, nodes.shared()),
            backends: Backends::default(),
            outage: Outage::default(),
            ingress_watches: ingress::Watches::serve(&self.registry),
            sessions: Arc::new(Semaphore::new(MAX_SESSIONS)),
            links: Arc::new(Semaphore::new(MAX_LINKS)),
            node_logs: Arc::new(Semaphore::new(MAX_NODE_LOG_READS)),
            cancel: cancel.clone(),
        }
    }

    fn leader(&self) -> Leader {
        Leader { store: Arc::clone(&self.store), tls: self.options.tls.clone() }
    }

    fn cluster(&self, auth: &Arc<Auth>) -> ClusterService {
        ClusterService {
            leader: self.leader(),
            registry: self.registry.clone(),
            store: Arc::clone(&self.store),
            auth: Arc::clone(auth),
            cluster_id: self.options.cluster_id.clone(),
            version: self.options.version.clone(),
            admin: self.options.admin.clone(),
            master_options: self.options.master_options.clone(),
            join_options: self.options.join_options.clone(),
        }
    }

    fn findings(&self, auth: &Arc<Auth>) -> FindingsService {
        FindingsService {
            monitor: self.monitor(),
            store: Arc::clone(&self.store),
            auth: Arc::clone(auth),
        }
    }

    /// Task "monitor": runs until the guard is dropped, so it also answers while requests drain.
    /// Task "ingress checks" ends with it. If that one dies, its findings no longer change.
    /// So does task "issuer keys". If that one dies, only the other masters refresh them.
    fn start_monitor(&self, nodes: &NodesService, auth: &Arc<Auth>, rest: &Rest) -> DropGuard {
        let observer = Arc::new(Observer::new(self.cluster(auth), nodes.shared()));
        let (monitor, stop) = (self.monitor(), CancellationToken::new());
        let rounds = Box::pin(async move { monitor.run(observer).await });
        tokio::spawn(stop.clone().run_until_cancelled_owned(rounds));
        let (watches, agents) = (Arc::clone(&rest.ingress_watches), Agents(nodes.shared()));
        let checks = ingress::run(self.monitor(), self.registry.clone(), watches, agents);
        tokio::spawn(stop.clone().run_until_cancelled_owned(Box::pin(checks)));
        let (auth, monitor, name) = (Arc::clone(auth), self.monitor(), self.store.status().name);
        let report = move |failures: Vec<String>| {
            let finding = |text: String| {
                ISSUER_UNREACHABLE.finding(Subject::cluster(), format!("{name} {text}"))
            };
            monitor.set_own_findings("issuers", failures.into_iter().map(finding).collect());
        };
        let keys = async move { auth.refresh_issuer_keys(report).await };
        tokio::spawn(stop.clone().run_until_cancelled_owned(Box::pin(keys)));
        stop.drop_guard()
    }

    fn scheduler(&self) -> SchedulerService {
        let (explain, what_if) = (self.options.explain.clone(), self.options.what_if.clone());
        SchedulerService {
            leader: self.leader(),
            explain,
            what_if,
            monitor: Arc::clone(&self.monitor),
        }
    }

    fn dashboard(&self) -> Dashboard {
        Dashboard::new(
            self.registry.clone(),
            Arc::clone(&self.store),
            self.options.admin.clone(),
            self.options.version.clone(),
            self.scheduler(),
        )
    }

    fn routes(
        &self,
        nodes: NodesService,
        etcd: &Etcd,
        reporter: &HealthReporter,
        auth: &Arc<Auth>,
        cancel: &CancellationToken,
    ) -> Result<Routes, ApiError> {
        let health = tonic_health::server::HealthService::from_health_reporter(reporter.clone());
        let reflection = || {
            tonic_reflection::server::Builder::configure()
                .register_encoded_file_descriptor_set(FILE_DESCRIPTOR_SET)
                .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
                // No method refers to the error details, but clients need them to decode errors.
                .register_encoded_file_descriptor_set(tonic_types::pb::FILE_DESCRIPTOR_SET)
        };
        let objects = ObjectsService {
            registry: self.registry.clone(),
            auth: Arc::clone(auth),
            cancel: cancel.clone(),
        };
        let cluster = self.cluster(auth);
        let scheduler = SchedulerServer::new(self.scheduler());
        let Admin { credentials, encryption, backups, backup_settings, restorer, .. } =
            self.options.admin.clone();
        let credentials = CredentialsService { credentials, cancel: cancel.clone() };
        let images = ImagesServer::new(ImagesService::start(nodes.shared()));
        let faults = FaultsService { shared: nodes.shared(), monitor: Arc::clone(&self.monitor) };
        let mut routes = Routes::builder();
        routes
            .add_service(FaultsServer::new(faults))
            .add_service(FindingsServer::new(self.findings(auth)))
            .add_service(BackupsServer::new(BackupsService { backups, backup_settings }))
            .add_service(NotificationsServer::new(NotificationsService(self.sender())))
            .add_service(CredentialsServer::new(credentials))
            .add_service(EncryptionServer::new(EncryptionService { encryption }))
            .add_service(RestoreServer::new(RestoreService { restorer, leader: self.leader() }))
            .add_service(ObjectsServer::new(objects).max_decoding_message_size(MAX_REQUEST_BYTES))
            .add_service(images.max_decoding_message_size(MAX_REQUEST_BYTES))
            .add_service(NodesServer::new(nodes).max_decoding_message_size(MAX_REQUEST_BYTES))
            .add_service(ClusterServer::new(cluster).max_decoding_message_size(MAX_REQUEST_BYTES))
            .add_service(scheduler.max_decoding_message_size(MAX_REQUEST_BYTES))
            .add_service(tonic_health::pb::health_server::HealthServer::new(health))
            .add_service(reflection().build_v1()?)
            .add_service(reflection().build_v1alpha()?);
        etcd.register(&mut routes);
        Ok(routes.routes())
    }

    async fn etcd(&self, auth: &Arc<Auth>, cancel: &CancellationToken) -> Result<Etcd, ApiError> {
        let options = EtcdOptions {
            auth: self.options.tls.is_some().then(|| Arc::clone(auth)),
            keys: self.registry.options().keys.clone(),
            all_admins: self.options.etcd_admin,
            ..EtcdOptions::new(&self.options.cluster_id, &self.options.version)
        };
        let started = Etcd::start(Arc::clone(&self.store), options, cancel.clone()).await;
        started.map_err(|status| ApiError::Etcd(status.message().to_owned()))
    }
}

fn acme_thumbprint(registry: Registry) -> connections::Thumbprint {
    Arc::new(move || {
        let config = registry.cache().get(&cluster_config::KIND, "", cluster_config::NAME)?;
        let thumbprint = config.typed::<ClusterConfig>().ok()?.status.acme.account().thumbprint;
        Some(thumbprint).filter(|thumbprint| !thumbprint.is_empty())
    })
}

/// Reports SERVING from cache sync until shutdown. Loss of quorum changes only [`LEADER_SERVICE`],
/// because the master still serves stale reads.
async fn report_health(
    reporter: &HealthReporter,
    registry: &Registry,
    store: &SharedStore,
    cancel: &CancellationToken,
) -> std::convert::Infallible {
    set_all(reporter, ServingStatus::NotServing).await;
    let serving = async {
        while registry.wait_synced(SYNC_POLL).await.is_err() {}
        set_all(reporter, ServingStatus::Serving).await;
        report_leader_contact(reporter, registry, store).await;
    };
    cancel.run_until_cancelled(serving).await;
    cancel.cancelled().await;
    set_all(reporter, ServingStatus::NotServing).await;
    std::future::pending().await
}

/// Turns new requests away from this master while it does not reach the leader.
async fn report_leader_contact(
    reporter: &HealthReporter,
    registry: &Registry,
    store: &SharedStore,
) {
    let mut contacts = registry.leader_contact();
    contacts.mark_changed();
    while contacts.changed().await.is_ok() {
        let contact = *contacts.borrow_and_update();
        store.set_fail_fast(contact == LeaderContact::Bypassed);
        let status = match contact {
            LeaderContact::Reached => ServingStatus::Serving,
            LeaderContact::Lost => ServingStatus::NotServing,
            LeaderContact::Bypassed => {
                tracing::warn!("lost the leader, which other masters reach; shedding clients");
                ServingStatus::NotServing
            }
        };
        reporter.set_service_status(LEADER_SERVICE, status).await;
    }
}

async fn set_all(reporter: &HealthReporter, status: ServingStatus) {
    for service in SERVICES.iter().chain(etcd::SERVICES) {
        reporter.set_service_status(*service, status).await;
    }
}
