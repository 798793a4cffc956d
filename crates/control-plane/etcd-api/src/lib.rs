// Included for rustdoc only, so that editing it triggers no rebuild.
#![cfg_attr(doc, doc = include_str!("../OVERVIEW.md"))]
#![cfg_attr(not(doc), doc = "See OVERVIEW.md.")]

mod access;
mod auth;
mod cluster;
mod convert;
mod election;
mod error;
mod gateway;
mod kv;
mod lease;
mod lock;
mod maintenance;
#[cfg(test)]
mod model_test;
mod protected;
mod queue;
mod require_leader;
#[cfg(test)]
mod testing;
mod watch;

use std::sync::Arc;
use std::time::Duration;

use futures::TryFutureExt as _;
use quorate_encryption::Keys;
use quorate_objects::fnv;
use quorate_proto::etcd::etcdserverpb as pb;
use quorate_proto::etcd::etcdserverpb::auth_server::AuthServer;
use quorate_proto::etcd::etcdserverpb::cluster_server::ClusterServer;
use quorate_proto::etcd::etcdserverpb::kv_server::KvServer;
use quorate_proto::etcd::etcdserverpb::lease_server::LeaseServer;
use quorate_proto::etcd::etcdserverpb::maintenance_server::MaintenanceServer;
use quorate_proto::etcd::etcdserverpb::watch_server::WatchServer;
use quorate_proto::etcd::v3electionpb::election_server::ElectionServer;
use quorate_proto::etcd::v3lockpb::lock_server::LockServer;
use quorate_registry::{LeaderMonitor, Sealer};
use quorate_serve::auth::Auth;
use quorate_serve::limits::{MAX_REQUEST_BYTES, deadline};
use quorate_store::{Leadership, MemberId, Revision, SharedStore};
use tokio::sync::watch as channel;
use tokio_util::sync::CancellationToken;
use tonic::Status;
use tonic::metadata::MetadataMap;
use tonic::service::RoutesBuilder;

/// gRPC service names reported by health checks.
pub const SERVICES: &[&str] =
    &["etcdserverpb.KV", "etcdserverpb.Watch", "etcdserverpb.Cluster", "etcdserverpb.Maintenance"];

/// Long-running gRPC methods, which may stay open indefinitely.
pub const STREAMS: &[&str] = &[
    "/etcdserverpb.Watch/Watch",
    "/etcdserverpb.Lease/LeaseKeepAlive",
    "/etcdserverpb.Maintenance/Snapshot",
    "/etcdserverpb.Maintenance/Defragment",
    "/v3electionpb.Election/Campaign",
    "/v3electionpb.Election/Observe",
    "/v3lockpb.Lock/Lock",
];

/// Default interval of watch progress notifications, as in etcd.
const PROGRESS_NOTIFY: Duration = Duration::from_secs(10 * 60);

/// Whether `path` is a gRPC method of the etcd API.
pub fn is_etcd(path: &str) -> bool {
    ["/etcdserverpb.", "/v3electionpb.", "/v3lockpb."].iter().any(|p| path.starts_with(p))
}

use auth::{AuthCache, Hasher};
pub use error::{too_large, too_many_requests};
pub use gateway::{GatewayLayer, http_code};
pub use maintenance::ETCD_VERSION;

#[derive(Clone)]
pub struct EtcdOptions {
    /// Hashed to produce the numeric cluster ID that clients see.
    pub cluster_id: String,
    /// Version of the Quorate binary.
    pub version: String,
    /// Kubernetes authorization for TLS callers. `None` means plain HTTP on loopback, where, as in
    /// etcd, any caller may administer the etcd API.
    pub auth: Option<Arc<Auth>>,
    /// Treats every caller as a cluster administrator. Applies only if `auth` is `None`.
    pub all_admins: bool,
    /// Interval of watch progress notifications.
    pub progress_notify: Duration,
    /// The keys that encrypt users and roles at rest; the same as the registry's.
    pub keys: Keys,
}

impl EtcdOptions {
    pub fn new(cluster_id: &str, version: &str) -> Self {
        Self {
            cluster_id: cluster_id.to_owned(),
            version: version.to_owned(),
            auth: None,
            all_admins: false,
            progress_notify: PROGRESS_NOTIFY,
            keys: Keys::default(),
        }
    }
}

/// Implements the etcd gRPC services on top of a store.
#[derive(Clone)]
pub struct Etcd {
    store: SharedStore,
    sealer: Sealer,
    options: Arc<EtcdOptions>,
    cluster_id: u64,
    member_id: MemberId,
    leadership: channel::Receiver<Leadership>,
    /// Signals leader loss to the streams that require a leader.
    leader_monitor: LeaderMonitor,
    auth: AuthCache,
    hasher: Hasher,
    cancel: CancellationToken,
}

impl Etcd {
    /// Loads users and roles, and spawns the tasks that watch them and monitor the leader until
    /// `cancel` fires.
    ///
    /// # Errors
    /// If users and roles cannot be read from an intact store.
    pub async fn start(
        store: SharedStore,
        options: EtcdOptions,
        cancel: CancellationToken,
    ) -> Result<Self, Status> {
        let etcd = Self {
            // etcd's cluster ID is numeric and ours is a string. The hash is the same on all
            // members.
            cluster_id: fnv(options.cluster_id.as_bytes()),
            member_id: store.status().id,
            leadership: store.leadership(),
            sealer: Sealer::new(Arc::clone(&store), options.keys.clone()),
            leader_monitor: LeaderMonitor::start(Arc::clone(&store), cancel.clone()),
            store,
            options: Arc::new(options),
            auth: AuthCache::default(),
            hasher: Hasher::default(),
            cancel,
        };
        match etcd.read_users().await {
            // A damaged master must still start, to report its repair. It refuses etcd clients.
            Err(status) if status.code() == tonic::Code::DataLoss => {}
            read => read?,
        }
        tokio::spawn(etcd.clone().watch_users());
        Ok(etcd)
    }

    /// Returns the KV service on its own.
    pub fn kv(&self) -> KvServer<Self> {
        KvServer::new(self.clone()).max_decoding_message_size(MAX_REQUEST_BYTES)
    }

    /// Adds all etcd services to `routes`.
    pub fn register(&self, routes: &mut RoutesBuilder) {
        macro_rules! add {
            ($($server:ident),+) => {$(
                routes.add_service(
                    $server::new(self.clone()).max_decoding_message_size(MAX_REQUEST_BYTES),
                );
            )+};
        }
        routes.add_service(self.kv());
        add!(WatchServer, LeaseServer, ClusterServer, MaintenanceServer);
        add!(AuthServer, ElectionServer, LockServer);
    }

    /// Builds the response header for `revision`.
    fn header(&self, revision: Revision) -> Option<pb::ResponseHeader> {
        Some(pb::ResponseHeader {
            cluster_id: self.cluster_id,
            member_id: self.member_id,
            revision: convert::signed(revision),
            raft_term: self.leadership.borrow().term,
        })
    }

    /// Builds a header with the last applied revision, for responses that have no revision of their
    /// own.
    fn header_now(&self) -> Option<pb::ResponseHeader> {
        self.header(*self.store.applied().borrow())
    }

    /// Runs `work` with the request's deadline, and returns etcd's timeout error if it expires.
    fn within<T>(
        &self,
        metadata: &MetadataMap,
        work: impl Future<Output = Result<T, Status>>,
    ) -> impl Future<Output = Result<T, Status>> {
        deadline(metadata, work).unwrap_or_else(|_| Err(error::timed_out()))
    }
}
