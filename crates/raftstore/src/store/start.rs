//! Store startup: opens the data directory, starts Raft and the peer server, and spawns the
//! background tasks.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use openraft::async_runtime::WatchReceiver as _;
use parking_lot::Mutex;
use quorate_host::{Bound, Listener};
use quorate_store::{Leadership, MemberId, Term};
use tokio::sync::{Semaphore, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::disk::identity::{DirectoryLock, Identity, RECOVERING, REMOVED};
use crate::error::RaftStoreError;
use crate::fatal::Fatal;
use crate::leases::{self, Leases};
use crate::log::{LogReader, WriterThread};
use crate::maintenance::leader::LeaderMaintenance;
use crate::maintenance::log_purge::LogPurger;
use crate::maintenance::quota::QuotaMonitor;
use crate::maintenance::{corruption, disk_stall, mvcc_gc};
use crate::membership::Members;
use crate::membership::bootstrap::{admit, find_id, notice_removal, register};
use crate::membership::cluster_version;
use crate::options::{Options, PeerListen, initial_nodes, position};
use crate::peer::Peers;
use crate::peer::failure_detector::FailureDetector;
use crate::peer::heartbeat::{HeartbeatTask, QuorumCheck};
use crate::peer::network::NetworkFactory;
use crate::peer::query::QueryHandler;
use crate::peer::server::{Handlers, PeerServer};
use crate::peer::suspicion::SuspicionTimeout;
use crate::raft::Raft;
use crate::raft::leadership::LeadershipTask;
use crate::raft::running_clock;
use crate::raft::types::MemberNode;
use crate::reads::ReadIndex;
use crate::state::{ReplicatedState, State};
use crate::store::RaftStore;
use crate::store::storage::{Storage, open_storage};
use crate::write::forward::{LeaderForwarder, LocalProposer};

impl RaftStore {
    /// Opens the data directory, starts Raft and serves the other masters. Returns before a leader
    /// is elected. Cancelling `cancel` triggers [`RaftStore::shutdown`].
    ///
    /// # Errors
    /// If the options are invalid, the data directory is unusable, or the peer port cannot be
    /// bound.
    pub async fn start(
        options: Options,
        cancel: CancellationToken,
    ) -> Result<Arc<Self>, RaftStoreError> {
        options.validate()?;
        let config = options.raft_config()?;
        let data_dir = &options.data_dir;
        // A sole master has no peers to wait for, so fail immediately. Write nothing, since the
        // disk may just not be mounted.
        let alone = options.initial_members.len() == 1;
        if alone && options.cluster_exists() && !data_dir.join("log").exists() {
            return Err(RaftStoreError::AlreadyBootstrapped {
                name: options.name,
                path: options.data_dir,
            });
        }
        std::fs::create_dir_all(data_dir)
            .map_err(|error| RaftStoreError::io("cannot create", data_dir, error))?;
        let lock = DirectoryLock::acquire(data_dir)?;
        if data_dir.join(REMOVED).exists() {
            return Err(RaftStoreError::Removed { name: options.name });
        }
        if data_dir.join(RECOVERING).exists() {
            return Err(RaftStoreError::Recovering { path: options.data_dir });
        }
        // Bind first, so that a port conflict leaves no identity or databases behind.
        let listener = listen(&options.peer_listen)?;
        let opened = Opened::open(&options, config, lock).await?;
        let (reader, pristine) = (opened.reader.clone(), opened.pristine);
        let identity = opened.identity.clone();
        let store = Arc::new(Self::on(opened, &options));
        store.spawn_peer_service(listener);
        store.spawn_while_running(cluster_version::record(Arc::clone(&store), identity));
        store.spawn_tasks(&options, reader);
        if pristine {
            let nodes = nodes_around(store.id, &options);
            store.spawn_while_running(admit(Arc::clone(&store), nodes, options.founding_version));
        }
        store.spawn_shutdown(cancel);
        Ok(store)
    }

    fn on(opened: Opened, options: &Options) -> Self {
        let Opened { identity, peers, raft, state, .. } = opened;
        let id = identity.member_id;
        // Use a separate token: a graceful shutdown needs the tasks to outlive the caller's
        // cancellation.
        let cancel = CancellationToken::new();
        let reads = ReadIndex::start(raft.clone(), Arc::clone(&peers), Arc::clone(&state), &cancel);
        let leases = Leases { lessor: Arc::clone(state.machine.lessor()), reads: reads.clone() };
        let proposer = Arc::new(LocalProposer::new(raft.clone(), options, Arc::clone(&state)));
        let ends = watch::Sender::new(false);
        let members = Members {
            raft: raft.clone(),
            id,
            tls: options.tls.is_some(),
            peers: Arc::clone(&peers),
            proposer: Arc::clone(&proposer),
            alarms: state.machine.alarms(),
            ends: ends.subscribe(),
            changing: Arc::default(),
        };
        let leadership = Leadership { term: opened.term, leader: None, ready: None };
        Self {
            id,
            name: options.name.clone(),
            data_dir: options.data_dir.clone(),
            request_timeout: options.request_timeout,
            forwarder: LeaderForwarder::new(&raft, &state, options, cancel.clone()),
            raft,
            revision: state.machine.hub().applied(),
            state,
            peers,
            proposer,
            reads,
            scans: Arc::new(Semaphore::new(quorate_host::parallelism())),
            leases,
            members,
            answers: QueryHandler::default(),
            min_lease_ttl: min_lease_ttl(options.election_timeout),
            instance: identity.instance,
            admitted: watch::Sender::new(!opened.pristine),
            ends,
            joins: options.cluster_exists() || identity.incarnation.is_some(),
            founding_version: OnceLock::new(),
            space: Arc::default(),
            suspicion: Arc::new(SuspicionTimeout::new(
                options.leader_overdue(),
                options.election_timeout,
            )),
            disk_stalled: false.into(),
            budget: options.size_budget,
            disk_reserve: options.disk_reserve,
            step_aside: CancellationToken::new(),
            leadership: Arc::new(watch::Sender::new(leadership)),
            log: opened.reader,
            fatal: opened.fatal,
            cancel,
            tasks: TaskTracker::new(),
            writer: Mutex::new(Some(opened.writer)),
            lock: Mutex::new(Some(opened.lock)),
            disk: Mutex::new(None),
            stopped: tokio::sync::Mutex::new(false),
        }
    }

    fn spawn_peer_service(&self, listener: Listener) {
        let handlers = Handlers {
            raft: self.raft.clone(),
            state: Arc::clone(&self.state),
            proposer: Arc::clone(&self.proposer),
            reads: self.reads.clone(),
            leases: self.leases.clone(),
            members: self.members.clone(),
            answers: self.answers.clone(),
            process: rand::random_range(1..=u64::MAX),
            admitted: self.admitted.subscribe(),
            ends: self.ends.subscribe(),
            joins: self.joins,
            space: Arc::clone(&self.space),
            cancel: self.cancel.clone(),
        };
        // A failure of the peer server is fatal, since it cuts this master off.
        let fatal = self.fatal.clone();
        self.tasks.spawn(async move {
            if let Err(error) = PeerServer::run(handlers, listener).await {
                fatal.signal(format!("the peer gRPC server failed: {error}"));
            }
        });
    }

    fn spawn_tasks(self: &Arc<Self>, options: &Options, log: LogReader) {
        let election = options.election_timeout;
        // If this task dies, a failed leader is still detected by the election timeout.
        let watch = FailureDetector {
            raft: self.raft.clone(),
            peers: Arc::clone(&self.peers),
            state: Arc::clone(&self.state),
            id: self.id,
            timeout: Arc::clone(&self.suspicion),
        };
        self.tasks.spawn(watch.run(self.cancel.clone()));
        // This task exits early only if Raft stops, which is fatal.
        let leadership = LeadershipTask {
            raft: self.raft.clone(),
            state: Arc::clone(&self.state),
            sender: Arc::clone(&self.leadership),
            quorum_timeout: election * 4,
        };
        self.tasks.spawn(leadership.run(self.cancel.clone()));
        let leases = leases::expire(
            Arc::clone(&self.leases.lessor),
            Arc::clone(&self.proposer),
            self.request_timeout,
        );
        self.spawn_while_running(leases);
        let duties = LeaderMaintenance {
            store: Arc::clone(self),
            compaction: options.auto_compaction,
            check_every: options.check_every,
        };
        self.spawn_while_running(duties.run());
        let trim = LogPurger {
            raft: self.raft.clone(),
            log,
            peers: Arc::clone(&self.peers),
            state: Arc::clone(&self.state),
            data_dir: self.data_dir.clone(),
            snapshot_bytes: options.snapshot_bytes,
            keep_entries: options.log_keep,
            min_free_bytes: options.disk_reserve.saturating_mul(4),
            keep_bytes: options.log_keep_bytes,
        };
        self.spawn_while_running(trim.run());
        let sweep = mvcc_gc::run(Arc::clone(&self.state), self.fatal.clone(), self.cancel.clone());
        self.tasks.spawn(sweep);
        self.spawn_while_running(QuotaMonitor { store: Arc::clone(self), rewritten: 0 }.run());
        self.spawn_while_running(corruption::watch(
            Arc::clone(self),
            options.scrub_every,
            election,
        ));
        let heartbeats = HeartbeatTask {
            raft: self.raft.clone(),
            peers: Arc::clone(&self.peers),
            suspicion: Arc::clone(&self.suspicion),
            interval: options.heartbeat,
            check: QuorumCheck::new(options),
        };
        self.spawn_while_running(heartbeats.run());
        self.spawn_while_running(running_clock::keep_running());
        self.spawn_while_running(disk_stall::watch(Arc::clone(self), election));
        self.spawn_while_running(cluster_version::establish(Arc::clone(self)));
        let own = options.initial_members.iter().find(|member| member.name == options.name);
        self.spawn_while_running(register(Arc::clone(self), own.cloned()));
        self.spawn_while_running(notice_removal(Arc::clone(self), options.name.clone()));
        self.spawn_raft_watch();
    }

    fn spawn_while_running(&self, task: impl Future<Output = ()> + Send + 'static) {
        let cancel = self.cancel.clone();
        self.tasks.spawn(async move {
            tokio::select! {
                () = cancel.cancelled() => {}
                () = task => {}
            }
        });
    }

    /// Spawns a task that signals a fatal error if RaftCore exits unexpectedly.
    fn spawn_raft_watch(&self) {
        let (mut server, metrics) = (self.raft.server_metrics(), self.raft.metrics());
        let (fatal, cancel) = (self.fatal.clone(), self.cancel.clone());
        self.tasks.spawn(async move {
            // Watch the server metrics: their sender is dropped with RaftCore, and unlike the full
            // metrics they rarely change.
            let ended = async { while server.changed().await.is_ok() {} };
            tokio::select! {
                () = cancel.cancelled() => return,
                () = ended => {}
            }
            let state = metrics.borrow_watched().running_state.clone();
            match state {
                // A normal stop by `shutdown`, which cancels the token right afterwards.
                Err(openraft::errors::Fatal::Stopped) => {}
                Err(_) if cancel.is_cancelled() => {}
                Err(error) => fatal.signal(format!("raft: {error}")),
                Ok(()) => fatal.signal("raft stopped unexpectedly".into()),
            }
        });
    }

    /// Spawns a task that shuts the store down when the caller's token is cancelled. It is not
    /// tracked, because it waits for the tracked tasks.
    fn spawn_shutdown(self: &Arc<Self>, cancel: CancellationToken) {
        let store = Arc::downgrade(self);
        let ended = self.cancel.clone();
        tokio::spawn(async move {
            tokio::select! {
                () = cancel.cancelled() => {}
                () = ended.cancelled() => return,
            }
            if let Some(store) = store.upgrade() {
                store.shutdown().await;
            }
        });
    }
}

/// The opened data directory and the Raft node running on it.
struct Opened {
    identity: Identity,
    peers: Arc<Peers>,
    raft: Raft,
    state: Arc<State>,
    reader: LogReader,
    writer: WriterThread,
    /// The term of the persisted vote.
    term: Term,
    /// Whether the log was empty, with no vote or entries.
    pristine: bool,
    fatal: Fatal,
    lock: DirectoryLock,
}

impl Opened {
    /// Claims the data directory, opens its databases, and starts Raft on them.
    async fn open(
        options: &Options,
        config: openraft::Config,
        lock: DirectoryLock,
    ) -> Result<Self, RaftStoreError> {
        let peers = Peers::new(&options.cluster_id, options.tls.clone(), options.timers())?;
        let identity = identify(options, &peers).await?;
        let id = identity.member_id;
        peers.credentials.set(id, identity.cluster());
        let fatal = Fatal::new();
        let Storage { log, reader, writer, state } =
            open_storage(&options.data_dir, fatal.clone()).await?;
        let (pristine, term) = (log.is_pristine(), log.term());
        let network =
            NetworkFactory { peers: Arc::clone(&peers), id, corrupt: Arc::clone(&state.corrupt) };
        let applied = ReplicatedState(Arc::clone(&state));
        let raft = Raft::new(id, Arc::new(config), network, log, applied)
            .await
            .map_err(|error| RaftStoreError::Raft(error.to_string()))?;
        knows(&raft, term, options.request_timeout).await?;
        Ok(Self { identity, peers, raft, state, reader, writer, term, pristine, fatal, lock })
    }
}

/// Waits until Raft's metrics show the persisted term. They start at term 0, so clients would
/// otherwise see this master's term go backwards.
async fn knows(raft: &Raft, term: Term, limit: Duration) -> Result<(), RaftStoreError> {
    let told =
        raft.wait(Some(limit)).metrics(|now| now.current_term >= term, "the stored vote").await;
    told.map(drop).map_err(|error| RaftStoreError::Raft(error.to_string()))
}

/// 1.5 times the election timeout, rounded up to whole seconds, as in etcd.
fn min_lease_ttl(election: Duration) -> i64 {
    i64::try_from((election * 3 / 2).as_secs_f64().ceil() as u64).unwrap_or(i64::MAX).max(1)
}

/// Loads the data directory's identity, or creates one if the directory is new.
async fn identify(options: &Options, peers: &Peers) -> Result<Identity, RaftStoreError> {
    let member_id = match Identity::read(&options.data_dir)? {
        Some(found) => found.member_id,
        None if options.join => {
            find_id(peers, &options.name, &initial_nodes(&options.initial_members)).await?
        }
        None => position(&options.initial_members, &options.name),
    };
    Ok(Identity::new(options, member_id).claim(&options.data_dir)?.0)
}

/// The initial members, with this master under its real ID. The others' position-based IDs may be
/// wrong after membership changes, but they are used only for state queries.
fn nodes_around(id: MemberId, options: &Options) -> BTreeMap<MemberId, MemberNode> {
    let nodes = initial_nodes(&options.initial_members);
    let (own, mut others): (BTreeMap<_, _>, BTreeMap<_, _>) =
        nodes.into_iter().partition(|(_, info)| info.name == options.name);
    others.extend(own.into_values().map(|info| (id, info)));
    others
}

fn listen(listen: &PeerListen) -> Result<Listener, RaftStoreError> {
    let unknown = SocketAddr::from(([0, 0, 0, 0], 0));
    let (address, socket) = match listen {
        PeerListen::Address(address) => {
            (*address, std::net::TcpListener::bind(address).map(Bound::from))
        }
        PeerListen::Socket(socket) => (socket.local_addr().unwrap_or(unknown), socket.try_clone()),
    };
    socket.and_then(Bound::register).map_err(|source| RaftStoreError::Listen { address, source })
}
