// Included for rustdoc only, so that editing it triggers no rebuild.
#![cfg_attr(doc, doc = include_str!("../OVERVIEW.md"))]
#![cfg_attr(not(doc), doc = "See OVERVIEW.md.")]

mod admission;
mod assignments;
mod chunks;
pub mod claim;
mod config_budget;
pub mod connect;
mod csi;
pub mod faults;
mod feeds;
mod identity;
mod images;
mod leadership;
mod leases;
mod link;
mod log_archive;
mod policy;
mod projection;
mod registration;
pub mod restart;
mod routes;
mod service_log;
mod session;
mod status;
pub mod streams;
mod sync_permit;
mod table;
mod tokens;
mod volumes;

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::StreamExt as _;
use futures::stream::BoxStream;
use quorate_objects::Kind as ObjectKind;
use quorate_proto::v1;
use quorate_proto::v1::nodes_server::Nodes;
use quorate_proto::v1::output::Data;
use quorate_proto::v1::stream_request::Kind;
use quorate_registry::Registry;
use quorate_registry::metrics::NodeUsage;
use quorate_serve::auth::call::{caller, require};
use quorate_serve::auth::{Attributes, Auth, User};
use quorate_serve::limits::{Effect, within};
use quorate_store::SharedStore;
use tokio::sync::{Semaphore, watch};
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status, Streaming};

use feeds::Feeds;
pub use images::{ImagesService, all_images};
pub use session::check_node;
use table::SessionTable;
use volumes::VolumeRelay;

/// Limit on concurrent Node writes, so that each meets its deadline when thousands of nodes
/// register at once.
const MAX_CONCURRENT_REGISTRATIONS: usize = 64;

/// Limit on sessions that resync at once after this master becomes leader. Each takes about a
/// millisecond of CPU time. Thousands at once would delay Raft heartbeats (causing an election, and
/// the same problem on the next leader), pod binding and node heartbeats.
const MAX_CONCURRENT_SYNCS: usize = 16;

fn is_kind(kind: &ObjectKind, other: &ObjectKind) -> bool {
    kind.kind == other.kind && kind.group == other.group
}

/// State shared by all sessions.
#[derive(Clone)]
pub struct Shared {
    pub registry: Registry,
    pub auth: Arc<Auth>,
    pub store: SharedStore,
    pub cluster_id: Arc<str>,
    pub heartbeat_interval: Duration,
    pub(crate) table: Arc<SessionTable>,
    pub(crate) feeds: Arc<Feeds>,
    pub(crate) disks: Arc<csi::disks::DiskLocks>,
    /// The client URLs of all masters.
    pub masters: watch::Receiver<Vec<String>>,
    /// Limits concurrent Node writes during registration.
    pub registrations: Arc<Semaphore>,
    /// Limits concurrent resyncs.
    pub sync_permits: Arc<Semaphore>,
    /// When this master started accepting sessions.
    pub started: Instant,
    pub(crate) reports: Arc<admission::RefusalThrottle>,
    pub cancel: CancellationToken,
}

impl Shared {
    /// Checks that the caller is authorized to open this kind of stream to the pod.
    fn require_pod(
        &self,
        caller: Option<&User>,
        namespace: &str,
        pod: &str,
        kind: &Kind,
    ) -> Result<(), Status> {
        let (verb, subresource) = match kind {
            Kind::Logs(_) => ("get", "log"),
            Kind::Exec(_) => ("create", "exec"),
            Kind::Attach(_) => ("create", "attach"),
            Kind::PortForward(_) => ("create", "portforward"),
            Kind::NodeRead(_)
            | Kind::PortCheck(_)
            | Kind::ImageStore(_)
            | Kind::VolumeBackup(_)
            | Kind::Fault(_)
            | Kind::Restart(_)
            | Kind::LogArchive(_) => {
                return Err(streams::not_a_pod_stream());
            }
        };
        let wanted = Attributes {
            verb: verb.into(),
            resource: "pods".into(),
            subresource: subresource.into(),
            namespace: namespace.into(),
            name: pod.into(),
            ..Attributes::default()
        };
        require(&self.auth, caller, &wanted)
    }
}

pub struct NodesService {
    /// Also used by the REST API to open pod streams.
    pub shared: Shared,
    /// The registry has only a weak reference to it.
    _backups: Arc<VolumeRelay>,
    archive_queries: Arc<Semaphore>,
}

impl NodesService {
    pub fn new(
        registry: Registry,
        auth: Arc<Auth>,
        store: SharedStore,
        cluster_id: String,
        heartbeat_interval: Duration,
        cancel: CancellationToken,
    ) -> Self {
        let (table, cluster_id) =
            (Arc::new(SessionTable::new(heartbeat_interval)), cluster_id.into());
        let feeds = Feeds::start(registry.clone(), cancel.clone());
        let registrations = Arc::new(Semaphore::new(MAX_CONCURRENT_REGISTRATIONS));
        let shared = Shared {
            masters: session::watch_masters(Arc::clone(&store), cancel.clone()),
            registry,
            auth,
            store,
            cluster_id,
            heartbeat_interval,
            table,
            feeds,
            registrations,
            sync_permits: Arc::new(Semaphore::new(MAX_CONCURRENT_SYNCS)),
            started: Instant::now(),
            reports: Arc::default(),
            disks: Arc::default(),
            cancel,
        };
        let (table, permits) = (Arc::clone(&shared.table), Arc::clone(&shared.sync_permits));
        let changes = shared.store.leadership();
        // Task "leadership announcer": runs until shutdown, which also ends all sessions.
        tokio::spawn(shared.cancel.clone().run_until_cancelled_owned(async move {
            leadership::follow(changes, || leadership::wake_sessions(&table, &permits)).await;
        }));
        let backups = Arc::new(VolumeRelay(shared.clone()));
        let weak = Arc::downgrade(&backups);
        shared.registry.set_volume_agents(weak);
        let archive_queries = Arc::new(Semaphore::new(log_archive::MAX_QUERIES));
        Self { shared, _backups: backups, archive_queries }
    }

    /// A handle for opening pod streams from outside this service.
    pub fn shared(&self) -> Shared {
        self.shared.clone()
    }
}

#[tonic::async_trait]
impl Nodes for NodesService {
    type SessionStream = BoxStream<'static, Result<v1::MasterMessage, Status>>;

    async fn session(
        &self,
        request: Request<Streaming<v1::AgentMessage>>,
    ) -> Result<Response<Self::SessionStream>, Status> {
        let caller = caller(&request);
        session::open(self.shared.clone(), caller, request.into_inner()).await.map(Response::new)
    }

    type StreamStream = BoxStream<'static, Result<v1::Input, Status>>;

    async fn stream(
        &self,
        request: Request<Streaming<v1::AgentFrame>>,
    ) -> Result<Response<Self::StreamStream>, Status> {
        let caller = caller(&request);
        streams::join(&self.shared, caller, request.into_inner()).await.map(Response::new)
    }

    type LogsStream = BoxStream<'static, Result<v1::LogChunk, Status>>;

    async fn logs(
        &self,
        request: Request<v1::LogsRequest>,
    ) -> Result<Response<Self::LogsStream>, Status> {
        let caller = caller(&request);
        let v1::LogsRequest { namespace, pod, options } = request.into_inner();
        let all = || v1::LogOptions { tail_lines: -1, ..Default::default() };
        let kind = Kind::Logs(options.unwrap_or_else(all));
        self.shared.require_pod(caller.as_deref(), &namespace, &pod, &kind)?;
        let stream = streams::open(&self.shared, &namespace, &pod, kind).await?;
        let chunks = futures::stream::unfold(stream, |mut stream| async move {
            let chunk = stream.output.next().await?.map(|data| match data {
                Data::Stdout(data) | Data::Stderr(data) => v1::LogChunk { data },
                Data::Exit(_) => v1::LogChunk::default(),
            });
            Some((chunk, stream))
        });
        Ok(Response::new(chunks.boxed()))
    }

    type ArchivedLogsStream = log_archive::Answers;

    async fn archived_logs(
        &self,
        request: Request<v1::ArchivedLogsRequest>,
    ) -> Result<Response<Self::ArchivedLogsStream>, Status> {
        let caller = caller(&request);
        let (metadata, _, r) = request.into_parts();
        let kind = Kind::Logs(v1::LogOptions::default());
        self.shared.require_pod(caller.as_deref(), &r.namespace, &r.pod, &kind)?;
        let permits = Arc::clone(&self.archive_queries);
        let work = Box::pin(log_archive::search(self.shared.clone(), permits, r));
        within(&metadata, Effect::Read, work).await.map(Response::new)
    }

    type ExecStream = BoxStream<'static, Result<v1::Output, Status>>;

    async fn exec(
        &self,
        request: Request<Streaming<v1::ExecRequest>>,
    ) -> Result<Response<Self::ExecStream>, Status> {
        let caller = caller(&request);
        streams::serve(&self.shared, caller, request.into_inner()).await.map(Response::new)
    }

    type AttachStream = BoxStream<'static, Result<v1::Output, Status>>;

    async fn attach(
        &self,
        request: Request<Streaming<v1::AttachRequest>>,
    ) -> Result<Response<Self::AttachStream>, Status> {
        let caller = caller(&request);
        streams::serve(&self.shared, caller, request.into_inner()).await.map(Response::new)
    }

    type LogsLinkStream = link::Responses;

    async fn logs_link(
        &self,
        request: Request<Streaming<v1::LinkRequest>>,
    ) -> Result<Response<Self::LogsLinkStream>, Status> {
        link::serve(&self.shared, request, |kind| matches!(kind, Kind::Logs(_))).await
    }

    type ExecLinkStream = link::Responses;

    async fn exec_link(
        &self,
        request: Request<Streaming<v1::LinkRequest>>,
    ) -> Result<Response<Self::ExecLinkStream>, Status> {
        link::serve(&self.shared, request, |kind| matches!(kind, Kind::Exec(_))).await
    }

    type AttachLinkStream = link::Responses;

    async fn attach_link(
        &self,
        request: Request<Streaming<v1::LinkRequest>>,
    ) -> Result<Response<Self::AttachLinkStream>, Status> {
        link::serve(&self.shared, request, |kind| matches!(kind, Kind::Attach(_))).await
    }

    type PortForwardLinkStream = link::Responses;

    async fn port_forward_link(
        &self,
        request: Request<Streaming<v1::LinkRequest>>,
    ) -> Result<Response<Self::PortForwardLinkStream>, Status> {
        link::serve(&self.shared, request, |kind| matches!(kind, Kind::PortForward(_))).await
    }

    async fn get_usage(
        &self,
        request: Request<v1::GetUsageRequest>,
    ) -> Result<Response<v1::GetUsageResponse>, Status> {
        let wanted = Attributes {
            verb: "list".into(),
            group: "metrics.k8s.io".into(),
            resource: "pods".into(),
            ..Attributes::default()
        };
        require(&self.shared.auth, caller(&request).as_deref(), &wanted)?;
        let all = self.shared.registry.metrics().all();
        let node = |(name, usage): (String, Arc<NodeUsage>)| v1::NodeUsage {
            name,
            report: Some(quorate_serve::messages::usage_report(&usage)),
        };
        let nodes = all.into_iter().map(node).collect();
        Ok(Response::new(v1::GetUsageResponse { nodes }))
    }

    async fn create_token(
        &self,
        request: Request<v1::CreateTokenRequest>,
    ) -> Result<Response<v1::CreateTokenResponse>, Status> {
        let caller = caller(&request);
        let (metadata, _, r) = request.into_parts();
        let work = tokens::create(&self.shared, caller.as_deref(), r);
        within(&metadata, Effect::Read, work).await.map(Response::new)
    }

    async fn record_volume(
        &self,
        request: Request<v1::RecordVolumeRequest>,
    ) -> Result<Response<v1::RecordVolumeResponse>, Status> {
        let caller = caller(&request);
        let (metadata, _, r) = request.into_parts();
        let work = Box::pin(identity::record(&self.shared, caller.as_deref(), r));
        within(&metadata, Effect::Write, work).await.map(Response::new)
    }

    async fn renew_leases(
        &self,
        request: Request<v1::RenewLeasesRequest>,
    ) -> Result<Response<v1::RenewLeasesResponse>, Status> {
        let caller = caller(&request);
        let (metadata, _, r) = request.into_parts();
        let work = leases::renew(&self.shared, caller.as_deref(), r);
        within(&metadata, Effect::Read, work).await.map(Response::new)
    }

    type PortForwardStream = BoxStream<'static, Result<v1::Output, Status>>;

    async fn port_forward(
        &self,
        request: Request<Streaming<v1::PortForwardRequest>>,
    ) -> Result<Response<Self::PortForwardStream>, Status> {
        let caller = caller(&request);
        streams::serve(&self.shared, caller, request.into_inner()).await.map(Response::new)
    }
}
