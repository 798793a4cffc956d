//! The [`RaftStore`] type: owns the components of one member, routes requests to the leader with
//! retries, and shuts down gracefully.

mod api;
mod bypassed;
mod open;
mod start;
pub(crate) mod storage;

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::Bytes;
use openraft::async_runtime::WatchReceiver as _;
use parking_lot::Mutex;
use prost::Message as _;
use quorate_net_util::never_sent;
use quorate_proto::peer as pb;
use quorate_proto::peer::admin_request::Change;
use quorate_store::{
    ClusterInfo, Command, CommandKind, CommandResult, Leadership, LeaseId, Member, MemberId, Op,
    Revision, SERVING_VERSION, StoreError, TxnRequest, check_command,
};
use tokio::sync::{Semaphore, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::disk::files::directory_bytes;
use crate::disk::identity::{DirectoryLock, Identity};
use crate::error::RaftStoreError;
use crate::fatal::Fatal;
use crate::leases::Leases;
use crate::log::{LogReader, Promise, WriterThread};
use crate::maintenance::quota::SpacePressure;
use crate::membership::{self, AdminError, Members};
use crate::peer::query::QueryHandler;
use crate::peer::suspicion::SuspicionTimeout;
use crate::peer::{Peer, Peers};
use crate::raft::leadership::{self, LeaderRetry};
use crate::raft::server_changes::ServerChanges;
use crate::raft::types::MemberNode;
use crate::raft::{Raft, latest_membership};
use crate::reads::ReadIndex;
use crate::recovery::repair::journal::Journal;
use crate::recovery::repair::vote_guard::VoteGuard;
use crate::state::State;
use crate::write::forward::{LeaderForwarder, LocalProposer};
use crate::write::outcome::{Applied, ProposeError};

/// How long background tasks get to exit.
const TASK_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a measurement of the size on disk is cached.
const DISK_USAGE_TTL: Duration = Duration::from_secs(10);

/// The replicated store of one master.
pub struct RaftStore {
    pub(crate) id: MemberId,
    pub(crate) name: String,
    pub(crate) data_dir: PathBuf,
    pub(crate) request_timeout: Duration,
    pub(crate) raft: Raft,
    pub(crate) server: ServerChanges,
    pub(crate) log: LogReader,
    pub(crate) state: Arc<State>,
    pub(crate) peers: Arc<Peers>,
    pub(crate) proposer: Arc<LocalProposer>,
    pub(crate) forwarder: LeaderForwarder,
    pub(crate) reads: ReadIndex,
    /// Limits concurrent range scans to one per CPU.
    pub(crate) scans: Arc<Semaphore>,
    pub(crate) leases: Leases,
    pub(crate) members: Members,
    pub(crate) answers: QueryHandler,
    /// As last written to the data directory.
    pub(crate) identity: Mutex<Identity>,
    pub(crate) guard: VoteGuard,
    pub(crate) journal: Arc<Journal>,
    /// Whether this is a scratch store; see [`crate::recovery::repair::quarantine`].
    pub(crate) is_quarantined: bool,
    /// The last report about a quarantine or a doubt.
    pub(crate) damage: Mutex<Option<String>>,
    /// What the leader's last comparison of the members left open.
    pub(crate) unconfirmed: Mutex<Option<String>>,
    /// Why the last scrub reached no result.
    pub(crate) scrub_failure: Mutex<Option<String>>,
    /// Why this member refuses its vote although its own data is intact.
    pub(crate) vote_withheld: Mutex<Option<String>>,
    pub(crate) declared_standby: bool,
    /// Whether this member may participate in Raft; see [`crate::membership::bootstrap`].
    pub(crate) admitted: watch::Sender<bool>,
    /// Whether this member is shutting down.
    pub(crate) ends: watch::Sender<bool>,
    /// Whether this member knows that the cluster exists, even if it has no data.
    pub(crate) joins: bool,
    pub(crate) space: Arc<SpacePressure>,
    pub(crate) suspicion: Arc<SuspicionTimeout>,
    pub(crate) disk_stalled: AtomicBool,
    /// See [`quorate_store::Store::set_fail_fast`].
    pub(crate) fail_fast: AtomicBool,
    pub(crate) budget: u64,
    pub(crate) disk_reserve: u64,
    /// See [`Self::should_restart`].
    pub(crate) restart: CancellationToken,
    /// Minimum lease TTL, in seconds. A shorter lease could expire during a leader election.
    pub(crate) min_lease_ttl: i64,
    pub(crate) leadership: Arc<watch::Sender<Leadership>>,
    pub(crate) revision: watch::Receiver<Revision>,
    pub(crate) fatal: Fatal,
    pub(crate) cancel: CancellationToken,
    pub(crate) tasks: TaskTracker,
    pub(crate) writer: Mutex<Option<WriterThread>>,
    pub(crate) lock: Mutex<Option<DirectoryLock>>,
    pub(crate) disk: Mutex<Option<(Instant, u64)>>,
    pub(crate) stopped: tokio::sync::Mutex<bool>,
}

impl std::fmt::Debug for RaftStore {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RaftStore").field("id", &self.id).finish_non_exhaustive()
    }
}

impl RaftStore {
    pub fn id(&self) -> MemberId {
        self.id
    }

    /// Resolves with the reason after a fatal error, such as a failure of Raft or of the log
    /// writer. The process must then exit.
    pub fn fatal(&self) -> impl Future<Output = String> + Send + 'static {
        let fatal = self.fatal.clone();
        async move { fatal.wait().await }
    }

    /// Resolves when this master should shut down and start again: before and after a repair, and to
    /// [wait for space](crate::wait_for_disk_space) if its disk is nearly full.
    pub async fn should_restart(&self) {
        self.restart.cancelled().await;
    }

    /// Call after [`Self::shutdown`]. If there was a sign of damage, leaves it for the next start to
    /// examine, and returns true.
    ///
    /// # Errors
    /// If the data directory cannot be written.
    pub fn record_damage(&self) -> Result<bool, RaftStoreError> {
        let Some(sign) = self.fatal.sign().filter(|_| !self.is_quarantined) else {
            return Ok(false);
        };
        self.journal.set_sign(Some(sign))?;
        // Both files may be damaged.
        self.identity.lock().write_to(&self.data_dir).map(|()| true)
    }

    /// A hash over the applied state, equal on all masters that have applied the same entries.
    ///
    /// # Errors
    /// If the state cannot be read.
    pub fn hash(&self) -> Result<u64, StoreError> {
        self.state.machine.hash().map_err(|error| StoreError::Internal(error.to_string()))
    }

    /// Marks this master as shutting down, so that peers stop counting it in quorum safety checks.
    pub fn announce_shutdown(&self) {
        self.ends.send_replace(true);
    }

    /// Transfers leadership to the most up-to-date voter, if this master is the leader.
    ///
    /// # Errors
    /// [`StoreError::Unavailable`] if the transfer times out.
    pub async fn transfer_if_leader(&self) -> Result<(), StoreError> {
        if !self.raft.is_leader() {
            return Ok(());
        }
        self.members.transfer(None).await.map_err(|error| error.into_store(self.leader_url()))
    }

    /// Shuts down gracefully: transfers leadership (with a timeout), then flushes everything.
    /// Idempotent.
    pub async fn shutdown(&self) {
        let mut stopped = self.stopped.lock().await;
        if std::mem::replace(&mut *stopped, true) {
            return;
        }
        self.announce_shutdown();
        if self.raft.is_leader()
            && self.raft.voter_ids().count() > 1
            && let Err(error) = self.transfer_if_leader().await
        {
            tracing::warn!(%error, "failed to transfer leadership before shutdown");
        }
        self.proposer.end().await;
        if let Err(error) = self.raft.shutdown().await {
            tracing::warn!(%error, "failed to shut down raft gracefully");
        }
        self.cancel.cancel();
        self.state.machine.hub().close();
        self.tasks.close();
        if tokio::time::timeout(TASK_SHUTDOWN_TIMEOUT, self.tasks.wait()).await.is_err() {
            tracing::warn!("timed out waiting for store tasks to exit");
        }
        if tokio::time::timeout(TASK_SHUTDOWN_TIMEOUT, self.state.settle()).await.is_err() {
            tracing::warn!("timed out waiting for the last entries to be applied");
        }
        let writer = self.writer.lock().take();
        let state = Arc::clone(&self.state);
        let flushed = quorate_host::spawn_blocking(move || {
            if let Some(writer) = writer {
                writer.join();
            }
            state.backend.flush()
        });
        match flushed.await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::warn!(%error, "failed to flush the state"),
            Err(error) => tracing::warn!(%error, "failed to flush the state"),
        }
        self.lock.lock().take();
    }

    #[cfg(test)]
    pub(crate) fn raft_metrics(&self) -> openraft::RaftMetrics<crate::raft::types::TypeConfig> {
        self.raft.metrics().borrow_watched().clone()
    }

    /// The current leader, as known to this master.
    fn leader(&self) -> Option<(MemberId, MemberNode)> {
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let leader = metrics.current_leader?;
        let info = metrics.membership_config.membership().get_node(&leader)?.clone();
        Some((leader, info))
    }

    /// All other members, as known to this master.
    pub(crate) fn others(&self) -> Vec<(MemberId, MemberNode)> {
        let stored = latest_membership(&self.raft);
        let nodes = stored.membership().nodes();
        nodes.filter(|(id, _)| **id != self.id).map(|(id, info)| (*id, info.clone())).collect()
    }

    /// The connections to the leader; `None` if this master is the leader.
    fn leading_peer(&self) -> Result<Option<Arc<Peer>>, String> {
        match self.leader() {
            None => Err("no leader is known".into()),
            Some((id, _)) if id == self.id => Ok(None),
            Some((id, info)) => {
                let peer = self.peers.get(id, &info);
                peer.map(Some).map_err(|status| status.message().to_owned())
            }
        }
    }

    /// Sends a lease request to the leader, retrying until the request timeout.
    async fn lease(&self, id: LeaseId, renew: bool) -> Result<pb::LeaseReply, StoreError> {
        self.check_not_bypassed().await?;
        let mut search = self.search();
        loop {
            let ask = async {
                let reply = match self.leading_peer()? {
                    None => self.leases.handle(pb::LeaseRequest { id, renew }).await,
                    Some(peer) => {
                        let mut client = peer.urgent();
                        tokio::select! {
                            reply = client.lease(pb::LeaseRequest { id, renew }) => {
                                reply.map(tonic::Response::into_inner)
                            }
                            () = leadership::replaced(&self.raft, peer.id) => {
                                Err(tonic::Status::unavailable("the leader changed"))
                            }
                        }
                    }
                };
                reply.map_err(|status| status.message().to_owned())
            };
            let reason = match tokio::time::timeout_at(search.deadline, ask).await {
                Ok(Ok(reply)) => return Ok(reply),
                Ok(Err(reason)) => reason,
                Err(_) => "timed out waiting for a quorum".into(),
            };
            if !search.again().await {
                return Err(self.unavailable(Some(reason)));
            }
        }
    }

    /// Executes a membership change or leadership transfer, forwarding it to the leader if needed.
    pub(crate) async fn admin(&self, change: Change) -> Result<Option<Member>, StoreError> {
        let mut search = self.search();
        let knows = |id| latest_membership(&self.raft).membership().get_node(&id).is_some();
        let known = matches!(change, Change::Remove(id) if knows(id));
        let mut again = false;
        loop {
            let ask = async {
                match self.leading_peer().map_err(|_| AdminError::NotLeader)? {
                    None => self.members.change(change.clone()).await,
                    Some(peer) => {
                        let request = pb::AdminRequest { change: Some(change.clone()) };
                        match peer.urgent().admin(request).await {
                            Ok(reply) => membership::decode(reply.into_inner()),
                            Err(status) if never_sent(&status).is_some() => {
                                Err(AdminError::NotLeader)
                            }
                            Err(status) => Err(AdminError::Unknown(status.message().to_owned())),
                        }
                    }
                }
            };
            match tokio::time::timeout_at(search.deadline, ask).await {
                Ok(Ok(member)) => return Ok(member),
                Ok(Err(AdminError::NotLeader)) => {}
                // An earlier attempt removed the member, though it did not report success.
                Ok(Err(AdminError::NotFound(_))) if known && again => return Ok(None),
                Ok(Err(error)) => return Err(error.into_store(self.leader_url())),
                Err(_) => {
                    let reason = "timed out waiting for a quorum to commit the change";
                    return Err(StoreError::OutcomeUnknown(reason.into()));
                }
            }
            again = true;
            if !search.again().await {
                return Err(self.unavailable(None));
            }
        }
    }

    /// Whether this member has a name in the membership. `None` until it sees itself in the
    /// membership.
    pub(crate) fn is_named(&self) -> Option<bool> {
        latest_membership(&self.raft)
            .membership()
            .get_node(&self.id)
            .map(|own| !own.name.is_empty())
    }

    /// Fails while this member's CORRUPT alarm is active.
    fn check_not_corrupt(&self) -> Result<(), StoreError> {
        if self.state.corrupt.load(Relaxed) {
            let reason = "see `quorate status` for its repair";
            return Err(StoreError::Corrupt(reason.into()));
        }
        Ok(())
    }

    fn cluster(&self) -> ClusterInfo {
        if self.is_quarantined {
            self.identity.lock().cluster()
        } else {
            self.state.machine.cluster()
        }
    }

    fn leader_url(&self) -> Option<String> {
        self.leadership.borrow().leader.as_ref().map(|leader| leader.client_url.clone())
    }

    fn search(&self) -> LeaderRetry {
        LeaderRetry::new(self.leadership.subscribe(), self.request_timeout)
    }

    fn unavailable(&self, last: Option<String>) -> StoreError {
        let reason = last.unwrap_or_else(|| {
            "no leader is known; a majority of the masters must be running and reachable".into()
        });
        StoreError::Unavailable { reason, leader: self.leader_url() }
    }

    /// Validates and encodes a command. Takes ownership so that the request is freed while it is
    /// still in the CPU cache, rather than after the write.
    fn encode(&self, mut command: Command) -> Result<Bytes, StoreError> {
        // The leader appends its own timestamp.
        command.time_ms = 0;
        // A corrupt member must still be able to raise and clear alarms.
        if !matches!(command.kind, Some(CommandKind::Alarm(_))) {
            self.check_not_corrupt()?;
        }
        self.space.check(&command)?;
        // Reject invalid commands early, before paying for replication.
        check_command(&command)?;
        Ok(command.encode_to_vec().into())
    }

    /// Gives a transaction a request ID when that is cheap, so that it can be retried safely after
    /// a leader change. The state machine caches its result for 30 s.
    fn with_request_id(&self, mut command: Command) -> Command {
        if self.proposer.is_lightly_loaded() && command.txns().iter().all(has_small_result) {
            command.request_id = Bytes::copy_from_slice(&rand::random::<[u8; 16]>());
        }
        command
    }

    /// Proposes a command, retrying until the deadline. After an unknown outcome, it is retried
    /// only if it has a request ID.
    async fn submit(&self, command: Command) -> Result<CommandResult, StoreError> {
        let is_repeatable = !command.request_id.is_empty();
        let needs_version = !matches!(
            command.kind,
            Some(CommandKind::Register(_) | CommandKind::Alarm(_) | CommandKind::Upgrade(_))
        );
        let command = self.encode(command)?;
        self.check_not_bypassed().await?;
        // Subscribe before the first attempt, so that a leader elected during it triggers an
        // immediate retry.
        let mut search = self.search();
        let mut unknown = None;
        loop {
            // Data is written only once the cluster is founded or migrated.
            let is_early = needs_version && self.state.machine.cluster().version < SERVING_VERSION;
            let proposed = match is_early {
                true => Err(ProposeError::NotLeader),
                false => self.try_propose(&command, search.deadline).await,
            };
            let error = match proposed {
                Ok((CommandResult { rejection: Some(rejection), .. }, _)) => {
                    return Err(rejection.into());
                }
                Ok((result, _)) => return Ok(result),
                Err(ProposeError::NotLeader) => None,
                Err(ProposeError::Unknown(reason)) if is_repeatable => {
                    unknown = Some(StoreError::OutcomeUnknown(reason));
                    None
                }
                Err(ProposeError::Unknown(reason)) => Some(StoreError::OutcomeUnknown(reason)),
                Err(ProposeError::Overloaded(reason)) => Some(StoreError::Overloaded(reason)),
                Err(ProposeError::Invalid(reason)) => Some(StoreError::Invalid(reason)),
            };
            if error.is_some()
                || self.cancel.is_cancelled() && unknown.is_some()
                || !search.again().await
            {
                return Err(unknown.or(error).unwrap_or_else(|| self.unavailable(None)));
            }
        }
    }

    async fn try_propose(
        &self,
        command: &Bytes,
        deadline: Instant,
    ) -> Result<Applied, ProposeError> {
        match self.leader() {
            None => Err(ProposeError::NotLeader),
            Some((leader, _)) if leader == self.id => {
                self.proposer.propose(command.clone(), deadline).await
            }
            Some((leader, info)) => {
                let _permit = self.proposer.admit(1)?;
                let peer = self.peers.get(leader, &info);
                let peer =
                    peer.map_err(|status| ProposeError::Invalid(status.message().to_owned()))?;
                self.forwarder.forward(peer, command.clone(), deadline).await
            }
        }
    }

    /// Waits until every write acknowledged before this call is applied locally.
    pub(crate) async fn catch_up(&self) -> Result<(), StoreError> {
        // A read relies on this member's term, which it may have forgotten.
        if self.guard.doubt().is_some_and(Promise::is_unknown) {
            return Err(self.unavailable(self.own_damage()));
        }
        self.check_not_bypassed().await?;
        let mut search = self.search();
        loop {
            let asked = self.reads.applied_index();
            let reason = match tokio::time::timeout_at(search.deadline, asked).await {
                Ok(Ok(_)) => return Ok(()),
                Ok(Err(reason)) => reason,
                Err(_) => "timed out waiting for a quorum, or for this master to catch up".into(),
            };
            if !search.again().await {
                return Err(self.unavailable(Some(reason)));
            }
        }
    }

    /// Waits until history compacted up to `revision` has been garbage-collected locally.
    pub(crate) async fn swept(&self, revision: Revision) -> Result<(), StoreError> {
        let mut compaction = self.state.machine.compaction();
        let swept = compaction.wait_for(|now| now.swept >= revision);
        let stopped = || self.unavailable(Some("this master is shutting down".into()));
        // `wait_for` cannot fail: the state owns the sender.
        self.cancel.run_until_cancelled(swept).await.map(drop).ok_or_else(stopped)
    }

    /// Runs I/O-heavy work on tokio's blocking pool.
    pub(crate) async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&State) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, StoreError> {
        let state = Arc::clone(&self.state);
        let done = quorate_host::spawn_blocking(move || work(&state)).await;
        let done = done.map_err(|error| StoreError::Internal(error.to_string()))?;
        if let Err(StoreError::Internal(error)) = &done {
            self.fatal.check_for_damage(error);
        }
        done
    }

    /// Like [`Self::blocking`], with a concurrency limit so that client scans cannot starve the
    /// Raft thread of CPU.
    async fn scan<T: Send + 'static>(
        &self,
        work: impl FnOnce(&State) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, StoreError> {
        // Cannot fail: the semaphore is never closed.
        let permit = Arc::clone(&self.scans).acquire_owned().await;
        // Move the permit into the closure, which keeps running if the caller is cancelled.
        let work = move |state: &State| {
            let _permit = permit;
            work(state)
        };
        self.blocking(work).await
    }

    fn disk_bytes(&self) -> u64 {
        let mut disk = self.disk.lock();
        if let Some((measured, bytes)) = *disk
            && measured.elapsed() < DISK_USAGE_TTL
        {
            return bytes;
        }
        let bytes =
            ["log", "state"].iter().map(|name| directory_bytes(&self.data_dir.join(name))).sum();
        *disk = Some((Instant::now(), bytes));
        bytes
    }
}

/// Whether the result holds no stored values, which may be large or secret.
fn has_small_result(txn: &TxnRequest) -> bool {
    txn.success.iter().chain(&txn.failure).all(|op| match &op.op {
        Some(Op::Put(put)) => !put.prev_kv,
        Some(Op::DeleteRange(delete)) => !delete.prev_kv,
        _ => false,
    })
}
