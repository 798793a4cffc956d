//! Store startup: opens the data directory, starts Raft and the peer server, and spawns the
//! background tasks.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver as _;
use parking_lot::Mutex;
use quorate_host::{Bound, Listener};
use quorate_store::{Leadership, MemberId};
use tokio::sync::{Semaphore, watch};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::disk::identity::{DirectoryLock, RECOVERING, REMOVED};
use crate::error::RaftStoreError;
use crate::failpoint::Defect;
use crate::leases::{self, Leases};
use crate::log::{Promise, extent_path};
use crate::maintenance::leader::LeaderMaintenance;
use crate::maintenance::log_purge::LogPurger;
use crate::maintenance::quota::QuotaMonitor;
use crate::maintenance::{disk_stall, idle_flush, mvcc_gc};
use crate::membership::Members;
use crate::membership::bootstrap::{admit, notice_removal, register};
use crate::membership::{attributes, cluster_version, outdated};
use crate::options::{Options, PeerListen, initial_nodes};
use crate::peer::failure_detector::FailureDetector;
use crate::peer::heartbeat::{HeartbeatTask, QuorumCheck};
use crate::peer::query::QueryHandler;
use crate::peer::server::{self, Handlers};
use crate::peer::suspicion::SuspicionTimeout;
use crate::raft::leadership::LeadershipTask;
use crate::raft::types::MemberNode;
use crate::raft::{running_clock, server_changes};
use crate::reads::ReadIndex;
use crate::recovery::repair::inspect::Findings;
use crate::recovery::repair::{alarm, compare, doubt, quarantine, scrub, vote_guard};
use crate::store::RaftStore;
use crate::store::open::{Claimed, Opened};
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
        let data_dir = &options.data_dir;
        // A sole master has no peers to wait for, so fail immediately. Write nothing, since the
        // disk may just not be mounted.
        let alone = options.initial_members.len() == 1;
        let log = data_dir.join("log");
        if alone && options.cluster_exists() && !log.exists() && !extent_path(&log).exists() {
            let (name, path) = (options.name, options.data_dir);
            return Err(RaftStoreError::AlreadyBootstrapped { name, path });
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
        let claimed = Claimed::claim(&options).await?;
        let opened = Box::pin(claimed.open(&options)).await?;
        let (surveyor, doubt) = (claimed.surveyor(&options), opened.doubt.clone());
        let (findings, pristine) = (opened.quarantine.clone(), opened.pristine);
        let store = Arc::new(Self::on(claimed, opened, lock, &options));
        store.spawn_peer_service(listener, findings.clone());
        store.spawn_shutdown(cancel);
        let this = || Arc::clone(&store);
        if let Some(findings) = findings {
            let repair = quarantine::run(this(), findings, surveyor, options.max_repairs);
            store.spawn_while_running(repair);
            return Ok(store);
        }
        store.spawn_while_running(cluster_version::record(this()));
        store.spawn_while_running(outdated::watch(this()));
        store.spawn_tasks(&options);
        store.spawn_while_running(attributes::publish(this(), attributes::configured(&options)));
        if pristine {
            let nodes = nodes_around(store.id, &options);
            store.spawn_while_running(admit(this(), nodes));
        } else if !Defect::TrustLog.is_present() {
            store.spawn_while_running(vote_guard::ask_witnesses(this()));
        }
        if store.guard.doubt().is_some() {
            store.spawn_while_running(doubt::resolve(this(), surveyor, doubt));
        }
        Ok(store)
    }

    fn on(claimed: Claimed, opened: Opened, lock: DirectoryLock, options: &Options) -> Self {
        let Claimed { identity, peers, journal } = claimed;
        let Opened { raft, state, guard, .. } = opened;
        let knows_vote = !guard.doubt().is_some_and(Promise::is_unknown);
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
            choose_successor: Arc::default(),
        };
        let leadership = Leadership { term: opened.term, leader: None, ready: None };
        Self {
            id,
            name: options.name.clone(),
            data_dir: options.data_dir.clone(),
            request_timeout: options.request_timeout,
            forwarder: LeaderForwarder::new(&raft, &state, options, cancel.clone()),
            server: server_changes::follow(&raft),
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
            admitted: watch::Sender::new(!opened.pristine && knows_vote),
            ends,
            joins: options.cluster_exists() || identity.incarnation.is_some(),
            identity: Mutex::new(identity),
            guard,
            journal,
            is_quarantined: opened.quarantine.is_some(),
            damage: Mutex::default(),
            unconfirmed: Mutex::default(),
            scrub_failure: Mutex::default(),
            vote_withheld: Mutex::default(),
            declared_standby: options.standby,
            space: Arc::default(),
            suspicion: Arc::new(SuspicionTimeout::new(
                options.leader_overdue(),
                options.election_timeout,
            )),
            disk_stalled: false.into(),
            fail_fast: false.into(),
            budget: options.size_budget,
            disk_reserve: options.disk_reserve,
            restart: CancellationToken::new(),
            leadership: Arc::new(watch::Sender::new(leadership)),
            log: opened.reader,
            fatal: opened.fatal,
            cancel,
            tasks: TaskTracker::new(),
            writer: Mutex::new(Some(opened.writer)),
            lock: Mutex::new(Some(lock)),
            disk: Mutex::new(None),
            stopped: tokio::sync::Mutex::new(false),
        }
    }

    fn spawn_peer_service(&self, listener: Listener, quarantine: Option<Findings>) {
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
            joins: self.joins || self.is_quarantined,
            space: Arc::clone(&self.space),
            log: self.log.clone(),
            guard: self.guard.clone(),
            leadership: self.leadership.subscribe(),
            quarantine,
            fatal: self.fatal.clone(),
            cancel: self.cancel.clone(),
        };
        // A failure of the peer server is fatal, since it cuts this master off.
        let fatal = self.fatal.clone();
        self.tasks.spawn(async move {
            if let Err(error) = server::serve(handlers, listener).await {
                fatal.signal(format!("the peer gRPC server failed: {error}"));
            }
        });
    }

    fn spawn_tasks(self: &Arc<Self>, options: &Options) {
        let election = options.election_timeout;
        // If this task dies, a failed leader is still detected by the election timeout.
        let watch = FailureDetector {
            raft: self.raft.clone(),
            server: self.server.clone(),
            peers: Arc::clone(&self.peers),
            state: Arc::clone(&self.state),
            guard: self.guard.clone(),
            id: self.id,
            timeout: Arc::clone(&self.suspicion),
        };
        self.tasks.spawn(watch.run(self.cancel.clone()));
        self.state.machine.lessor().set_election_grace(election);
        // This task exits early only if Raft stops, which is fatal.
        let leadership = LeadershipTask {
            raft: self.raft.clone(),
            server: self.server.clone(),
            state: Arc::clone(&self.state),
            sender: Arc::clone(&self.leadership),
            quorum_timeout: election * 4,
        };
        self.tasks.spawn(leadership.run(self.cancel.clone()));
        let (lessor, proposer) = (Arc::clone(&self.leases.lessor), Arc::clone(&self.proposer));
        self.spawn_while_running(leases::expire(lessor, proposer, self.request_timeout));
        let duties =
            LeaderMaintenance { store: Arc::clone(self), compaction: options.auto_compaction };
        self.spawn_while_running(duties.run());
        let trim = LogPurger {
            raft: self.raft.clone(),
            log: self.log.clone(),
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
        self.tasks.spawn(idle_flush::run(Arc::clone(self)));
        self.spawn_while_running(QuotaMonitor { store: Arc::clone(self), rewritten: 0 }.run());
        self.spawn_while_running(alarm::watch(Arc::clone(self), election));
        self.spawn_while_running(alarm::clear_after_refill(Arc::clone(self)));
        self.spawn_while_running(scrub::run(Arc::clone(self), options.scrub_every));
        self.spawn_while_running(compare::run(Arc::clone(self), options.check_every));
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
        self.tasks.spawn(self.cancel.clone().run_until_cancelled_owned(task));
    }

    /// Spawns a task that signals a fatal error if RaftCore exits unexpectedly.
    fn spawn_raft_watch(&self) {
        let (mut server, metrics) = (self.server.clone(), self.raft.metrics());
        let (fatal, cancel) = (self.fatal.clone(), self.cancel.clone());
        self.tasks.spawn(async move {
            // These end with RaftCore, and unlike the full metrics they rarely change.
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

/// 1.5 times the election timeout, rounded up to whole seconds, as in etcd.
fn min_lease_ttl(election: Duration) -> i64 {
    i64::try_from((election * 3 / 2).as_secs_f64().ceil() as u64).unwrap_or(i64::MAX).max(1)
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
