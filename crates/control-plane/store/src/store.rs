//! The [`Store`] trait: the etcd-like key-value interface that the rest of a master is written
//! against, with its status and membership types.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures::future::BoxFuture;
use tokio::sync::{mpsc, watch};

use crate::command::{
    Alarm, AlarmKind, AlarmRequest, Command, CommandKind, CommandResult, LeaseRevokeRequest,
};
use crate::error::StoreError;
use crate::metrics;
use crate::types::{
    HashKv, KeyRange, LeaseId, MemberId, RangeRequest, RangeResponse, Revision, Term, TxnRequest,
    TxnResponse,
};
use crate::version::{ClusterVersion, NEWEST_VERSION, SERVING_VERSION};
use crate::watch::Watcher;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Consistency {
    /// Sees every write that was acknowledged before the read began (ReadIndex).
    #[default]
    Linearizable,
    /// Reads this master's applied state, which may be stale. Needs no quorum and no network.
    Serializable,
}

/// A master's entry in the cluster membership.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// Never reused.
    pub id: MemberId,
    pub name: String,
    pub peer_url: String,
    pub client_url: String,
    /// Whether the member is non-voting.
    pub learner: bool,
    /// Empty if it has none.
    pub zone: String,
    /// Whether it is a learner that the leader may swap in for a voter.
    pub standby: bool,
    /// Whether it is a learner that was added to become a voter.
    pub joining: bool,
    /// Whether it last lost its vote for being lost or unfit.
    pub was_unfit: bool,
    /// The voter with the highest priority leads.
    pub leader_priority: u32,
    /// During joint consensus: a voter of the new set only.
    pub incoming: bool,
    /// During joint consensus: a voter of the old set only.
    pub outgoing: bool,
}

/// Priorities range from 0 to 100.
pub const DEFAULT_LEADER_PRIORITY: u32 = 50;

impl Default for Member {
    fn default() -> Self {
        Self {
            id: 0,
            name: String::new(),
            peer_url: String::new(),
            client_url: String::new(),
            learner: false,
            zone: String::new(),
            standby: false,
            joining: false,
            was_unfit: false,
            leader_priority: DEFAULT_LEADER_PRIORITY,
            incoming: false,
            outgoing: false,
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NewMember {
    /// If empty, the member sets it when it joins.
    pub name: String,
    pub peer_url: String,
    /// If empty, the member sets it when it joins.
    pub client_url: String,
    /// Keep the member non-voting instead of promoting it.
    pub learner: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberStatus {
    pub member: Member,
    /// Highest log index known to be replicated to the member. Set only on the leader.
    pub matched_index: Option<u64>,
    /// Time since the leader's last contact with the member. Set only on the leader.
    pub last_contact_ms: Option<u64>,
}

/// This master's current Raft role.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    Follower,
    Candidate,
    Leader,
    Learner,
}

/// This master's view of the current leadership.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Leadership {
    /// The newest term this master knows.
    pub term: Term,
    /// The leader of that term, when known.
    pub leader: Option<Member>,
    /// `Some(term)` exactly while this master is the leader *and* has applied an entry of that
    /// term. The controller manager and the scheduler may run only then.
    pub ready: Option<Term>,
}

/// A master's local status, for `status` and metrics. Needs no quorum.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoreStatus {
    pub id: MemberId,
    /// The name that this master was started with, which is also its member name.
    pub name: String,
    /// Its role in the term of `leadership`.
    pub role: Role,
    pub leadership: Leadership,
    /// All members, in order of id.
    pub members: Vec<MemberStatus>,
    pub last_index: u64,
    pub applied_index: u64,
    pub revision: Revision,
    /// Revision up to which history is compacted.
    pub compact_revision: Revision,
    /// Time since the leader last confirmed its quorum. Set only on the leader.
    pub quorum_ack_ms: Option<u64>,
    /// Active alarms of all members.
    pub alarms: Vec<Alarm>,
    pub cluster_version: ClusterVersion,
    /// A write to this member's log has been blocked for seconds, so it cannot contribute to a
    /// quorum.
    pub disk_stalled: bool,
    /// Its disk is nearly full. It runs only while the quorum needs it.
    pub disk_low: bool,
    /// Whether this master was started as a standby, whatever its present role.
    pub declared_standby: bool,
    /// What is wrong with this member's data, or with the leader's comparison of all members' data.
    pub damage: Option<String>,
    /// What has recently happened to this member's files, and why it does not vote; one sentence each.
    pub warnings: Vec<(StoreWarning, String)>,
}

/// The size of a master's store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StoreUsage {
    /// Disk usage of the state and the log (0 for an in-memory store).
    pub disk_bytes: u64,
    /// Disk usage of the state alone, which counts against the storage quota.
    pub state_bytes: u64,
    /// Estimated part of `state_bytes` that holds live data.
    pub state_bytes_in_use: u64,
    /// The storage quota; 0 means unlimited.
    pub budget_bytes: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoreWarning {
    Repaired,
    PossibleLoss,
    ScrubFailed,
    VoteWithheld,
}

impl StoreStatus {
    pub fn own_alarms(&self) -> impl Iterator<Item = AlarmKind> {
        self.alarms.iter().filter(|alarm| alarm.member == self.id).map(Alarm::kind)
    }

    /// Whether this master is in its own member list. A master that has just lost its disk or has
    /// yet to join is not, and its member list must not be trusted.
    #[must_use]
    pub fn knows_itself(&self) -> bool {
        self.members.iter().any(|status| status.member.id == self.id)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WatchRequest {
    pub range: KeyRange,
    /// First revision wanted; 0 means "from now on" (strictly after the applied revision).
    pub start_revision: Revision,
    /// Include each key's previous record.
    pub prev_kv: bool,
    /// Filter out put events.
    pub no_put: bool,
    /// Filter out delete events.
    pub no_delete: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseGranted {
    pub id: LeaseId,
    /// May be higher than the requested TTL.
    pub ttl_seconds: i64,
    /// The store's revision.
    pub revision: Revision,
}

/// A lease's TTLs and attached keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaseInfo {
    pub id: LeaseId,
    /// In seconds.
    pub granted_ttl: i64,
    /// Remaining TTL in whole seconds.
    pub ttl: i64,
    /// The attached keys, if requested.
    pub keys: Vec<Bytes>,
}

/// A stream of the whole state, to be written to a file: see [`crate::read_snapshot_file`].
#[derive(Debug)]
pub struct Snapshot {
    pub revision: Revision,
    /// Estimated total size.
    pub bytes: u64,
    /// The file's chunks, in order. The file is complete if the channel closes without an error.
    pub chunks: mpsc::Receiver<Result<Bytes, StoreError>>,
}

/// Handles queries from other members; see [`Store::ask_members`]. Runs on an async thread, so it
/// must not block.
pub type PeerQueryHandler = Arc<dyn Fn(Bytes) -> BoxFuture<'static, Bytes> + Send + Sync>;

/// The key-value store interface, implemented by the replicated and the in-memory store.
///
/// Every method can be called from any task on any master: followers forward writes to the leader.
/// Every method times out after the store's request timeout.
#[async_trait]
pub trait Store: Send + Sync + 'static {
    /// Reads a range.
    ///
    /// # Errors
    /// [`StoreError::Compacted`] and [`StoreError::FutureRevision`] for revisions that cannot be
    /// read; [`StoreError::Unavailable`] when a linearizable read finds no quorum.
    async fn range(
        &self,
        request: RangeRequest,
        consistency: Consistency,
    ) -> Result<RangeResponse, StoreError>;

    /// Proposes a command and waits until it is applied locally or its outcome is known. The leader
    /// sets `time_ms`. A rejection by `apply` is returned as the matching [`StoreError`].
    ///
    /// # Errors
    /// [`StoreError::OutcomeUnknown`] when the command may or may not take effect.
    async fn propose(&self, command: Command) -> Result<CommandResult, StoreError>;

    /// ReadIndex for cache readers: returns a locally applied revision that includes every write
    /// acknowledged before this call.
    ///
    /// # Errors
    /// [`StoreError::Unavailable`] when there is no quorum.
    async fn read_revision(&self) -> Result<Revision, StoreError>;

    /// Succeeds only if this member was the leader at some time during the call, so that any later
    /// leader is elected after the call began. A replicated store must ask a quorum.
    ///
    /// # Errors
    /// [`StoreError::Unavailable`] on a follower, or when there is no quorum.
    async fn confirm_leadership(&self) -> Result<(), StoreError> {
        let reason = "this master is not the leader".to_owned();
        let ready = self.leadership().borrow().ready;
        ready.map(drop).ok_or(StoreError::Unavailable { reason, leader: None })
    }

    /// Watches a range. Watchers are pull-based, so a slow reader buffers nothing.
    ///
    /// # Errors
    /// [`StoreError::Compacted`] if `start_revision` is compacted.
    fn watch(&self, request: WatchRequest) -> Result<Watcher, StoreError>;

    /// Subscribes to the locally applied revision. A revision is published only once it is
    /// readable.
    fn applied(&self) -> watch::Receiver<Revision>;

    fn leadership(&self) -> watch::Receiver<Leadership>;

    /// The random ID chosen when this cluster was created, which distinguishes it from other
    /// clusters with the same cluster ID. A replicated store knows it before [`Leadership::ready`]
    /// is set.
    fn incarnation(&self) -> Option<u64> {
        None
    }

    /// Reads only memory, so it can be polled.
    fn status(&self) -> StoreStatus;

    /// May read the disk.
    fn usage(&self) -> StoreUsage {
        StoreUsage::default()
    }

    /// Grants a lease. If `id` is 0, the store picks one. A TTL too short to survive a leader
    /// election is raised to the minimum.
    ///
    /// # Errors
    /// [`StoreError::LeaseExists`], and as [`Store::propose`].
    async fn lease_grant(&self, id: LeaseId, ttl_seconds: i64) -> Result<LeaseGranted, StoreError>;

    /// Revokes a lease and deletes its keys at one revision. Returns the resulting revision.
    ///
    /// # Errors
    /// [`StoreError::LeaseNotFound`], and as [`Store::propose`].
    async fn lease_revoke(&self, id: LeaseId) -> Result<Revision, StoreError> {
        let revoke = CommandKind::LeaseRevoke(LeaseRevokeRequest { id });
        Ok(self.propose(revoke.into()).await?.revision)
    }

    /// Resets a lease to its full TTL and returns that in seconds, or 0 if the lease does not
    /// exist. Only the leader's in-memory state changes.
    ///
    /// # Errors
    /// [`StoreError::Unavailable`] when there is no leader with a quorum.
    async fn lease_keep_alive(&self, id: LeaseId) -> Result<i64, StoreError>;

    /// A lease's remaining TTL according to the leader, or `None` if it does not exist.
    ///
    /// # Errors
    /// [`StoreError::Unavailable`] when there is no leader with a quorum.
    async fn lease_time_to_live(
        &self,
        id: LeaseId,
        with_keys: bool,
    ) -> Result<Option<LeaseInfo>, StoreError>;

    /// All leases, in order of their ids.
    ///
    /// # Errors
    /// [`StoreError::Unavailable`] when there is no quorum.
    async fn leases(&self) -> Result<Vec<LeaseId>, StoreError>;

    /// Discards the history before `revision`. With `physical`, also waits until this master has
    /// deleted the superseded records.
    ///
    /// # Errors
    /// [`StoreError::Compacted`] and [`StoreError::FutureRevision`]; as [`Store::propose`].
    async fn compact(&self, revision: Revision, physical: bool) -> Result<Revision, StoreError>;

    /// Adds a member as a learner, so that one that never starts cannot cost quorum. Unless
    /// `member.learner` is set, it is [`Member::joining`].
    ///
    /// # Errors
    /// [`StoreError::MemberExists`]; [`StoreError::Membership`] if another change is in progress.
    async fn member_add(&self, member: NewMember) -> Result<Member, StoreError>;

    /// Promotes a learner that has caught up to voter. For a standby, that raises [`crate::Roster::voters`].
    ///
    /// # Errors
    /// [`StoreError::MemberNotFound`]; [`StoreError::Membership`] if the learner lags.
    async fn member_promote(&self, id: MemberId) -> Result<(), StoreError>;

    /// Removes a member permanently. Its ID is never reused.
    ///
    /// # Errors
    /// [`StoreError::MemberNotFound`]; [`StoreError::Membership`] if the remaining reachable
    /// members would have no quorum.
    async fn member_remove(&self, id: MemberId) -> Result<(), StoreError>;

    /// Updates a member's URLs. An empty URL is left unchanged.
    ///
    /// # Errors
    /// [`StoreError::MemberNotFound`]; [`StoreError::MemberExists`] when another member has one of
    /// them; [`StoreError::Membership`] when the change is not possible now.
    async fn member_update(
        &self,
        _id: MemberId,
        _peer_url: String,
        _client_url: String,
    ) -> Result<Member, StoreError> {
        Err(StoreError::Membership("this store has a fixed membership".to_owned()))
    }

    /// Transfers leadership to `to`, or to the most up-to-date member. Returns once another master
    /// is the leader.
    ///
    /// # Errors
    /// [`StoreError::MemberNotFound`]; [`StoreError::Unavailable`] if the transfer times out.
    async fn transfer_leadership(&self, to: Option<MemberId>) -> Result<(), StoreError>;

    /// Hashes everything that can be read or watched at `revision` (0: the current one). Scans the
    /// whole history.
    ///
    /// # Errors
    /// [`StoreError::Compacted`] and [`StoreError::FutureRevision`].
    async fn hash_kv(&self, revision: Revision) -> Result<HashKv, StoreError>;

    /// Streams a snapshot of this master's applied state.
    ///
    /// # Errors
    /// If the state cannot be read.
    async fn snapshot(&self) -> Result<Snapshot, StoreError>;

    /// Returns the disk space of deleted and compacted data to the file system. I/O-heavy, but does
    /// not block requests.
    ///
    /// # Errors
    /// If the storage fails.
    async fn defragment(&self) -> Result<(), StoreError>;

    /// Removes every value that has been compacted from this master's files, including its log and
    /// its Raft snapshot.
    ///
    /// # Errors
    /// If the storage fails.
    async fn erase_compacted(&self) -> Result<(), StoreError> {
        self.defragment().await
    }

    /// Writes the metrics that [`Store::status`] does not cover, under etcd's names where they
    /// match.
    fn write_metrics(&self, scrape: &mut metrics::Scrape);

    /// Queries the in-memory state of every other member. Nothing is replicated, and no quorum is
    /// needed. Returns the responses that arrive before the timeout; none in a single-member store.
    async fn ask_members(&self, _question: Bytes, _patience: Duration) -> Vec<(MemberId, Bytes)> {
        Vec::new()
    }

    /// Like [`Store::ask_members`], for the leader alone; the caller limits the time. `None` if the
    /// call fails or no other member leads.
    async fn ask_leader(&self, _question: Bytes) -> Option<Bytes> {
        None
    }

    /// Whether another member reports a working leader. For a member that reaches none itself.
    async fn has_leader_elsewhere(&self) -> bool {
        false
    }

    /// While set, requests wait only briefly for a leader, so that their clients try another master.
    fn set_fail_fast(&self, _fail_fast: bool) {}

    /// The other members that do not respond within `timeout`.
    async fn unreachable_members(&self, _timeout: Duration) -> Vec<Member> {
        Vec::new()
    }

    /// The names of the members that have called this one in the last seconds, each with what it is
    /// doing if its ports are not open yet.
    fn recent_callers(&self) -> Vec<(String, String)> {
        Vec::new()
    }

    /// Raises the cluster version to the newest one that this binary supports, and returns it. With
    /// `dry_run` it only checks.
    ///
    /// # Errors
    /// [`StoreError::Membership`] when a member does not answer or does not support that version.
    async fn finalize_upgrade(&self, _dry_run: bool) -> Result<ClusterVersion, StoreError> {
        Ok(NEWEST_VERSION)
    }

    /// Raises the cluster version to [`SERVING_VERSION`], unless the term `fence` is over. Unlike
    /// [`Store::finalize_upgrade`], it needs only a quorum.
    ///
    /// # Errors
    /// [`StoreError::Membership`] while a member runs a release that is too old.
    async fn migrate(&self, fence: Term) -> Result<(), StoreError> {
        self.propose(Command { fence, ..Command::upgrade(SERVING_VERSION) }).await.map(drop)
    }

    /// Sets the handler for queries from other members.
    fn answer_members(&self, _answerer: PeerQueryHandler) {}

    fn alarms(&self) -> watch::Receiver<Vec<Alarm>>;

    /// Raises or clears an alarm.
    ///
    /// # Errors
    /// As [`Store::propose`].
    async fn set_alarm(&self, alarm: Alarm, active: bool) -> Result<(), StoreError> {
        let request = CommandKind::Alarm(AlarmRequest { alarm, active });
        self.propose(request.into()).await.map(drop)
    }

    /// Runs a transaction without fence or request id.
    ///
    /// # Errors
    /// As [`Store::propose`].
    async fn txn(&self, request: TxnRequest) -> Result<TxnResponse, StoreError> {
        self.propose(Command::from(request)).await?.into_txn()
    }
}

pub type SharedStore = Arc<dyn Store>;
