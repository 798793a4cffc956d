//! Configuration of a [`crate::RaftStore`], with its defaults and validation.

use std::collections::BTreeMap;
use std::net::{SocketAddr, TcpListener};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use quorate_host::Bound;
use quorate_pki::Gate;
use quorate_store::{DEFAULT_LEADER_PRIORITY, MemberId};

use crate::error::RaftStoreError;
use crate::raft::timers::{DEFAULT_HEARTBEAT, Timers};
use crate::raft::types::{MemberInfo, MemberNode};

#[derive(Debug)]
pub enum PeerListen {
    Address(SocketAddr),
    Socket(Bound),
}

impl From<SocketAddr> for PeerListen {
    fn from(address: SocketAddr) -> Self {
        Self::Address(address)
    }
}

impl From<TcpListener> for PeerListen {
    fn from(listener: TcpListener) -> Self {
        Self::Socket(listener.into())
    }
}

/// A member of the initial membership. All masters must get the same list in the same order,
/// because the 1-based position is the member ID.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InitialMember {
    /// Unique, human-readable name.
    pub name: String,
    pub peer_url: String,
    pub client_url: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AutoCompaction {
    /// Never compact automatically.
    Off,
    /// Retain this many revisions.
    Revisions(u64),
    /// Retain revisions younger than this.
    Age(Duration),
}

/// Finds the newest backup of the cluster with the given incarnation, to name it when data is lost.
#[derive(Clone)]
pub struct FindBackup(pub Arc<dyn Fn(Option<u64>) -> Option<PathBuf> + Send + Sync>);

impl std::fmt::Debug for FindBackup {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("FindBackup")
    }
}

#[derive(Debug)]
pub struct Options {
    /// Holds `identity.json`, `lock`, `log/` and `state/`.
    pub data_dir: PathBuf,
    /// Masters reject peers with a different cluster ID.
    pub cluster_id: String,
    /// This master's name in `initial_members`.
    pub name: String,
    pub peer_listen: PeerListen,
    /// The initial membership. Ignored once the directory holds a log.
    pub initial_members: Vec<InitialMember>,
    /// The leader's heartbeat interval, and the longest supported round-trip time between masters.
    /// All other peer timeouts scale with it.
    pub heartbeat: Duration,
    /// Time without leader contact after which a follower campaigns, plus up to 20 % of jitter. A
    /// frozen or unreachable leader is detected in a quarter of this, but no sooner than 2.5
    /// heartbeats or 250 ms.
    pub election_timeout: Duration,
    /// Maximum number of entries between two snapshots.
    pub snapshot_every: u64,
    /// Approximate maximum log growth, in bytes, between two snapshots.
    pub snapshot_bytes: u64,
    /// Number of entries retained for slightly lagging members even though a snapshot covers them.
    pub log_keep: u64,
    /// Limit in bytes on the entries retained by `log_keep`.
    pub log_keep_bytes: u64,
    pub request_timeout: Duration,
    /// Maximum time to drain in-flight writes before a leadership transfer.
    pub drain: Duration,
    /// How long a follower still waits for responses from a leader that was replaced.
    pub old_leader_grace: Duration,
    /// Maximum number of in-flight proposals on this master.
    pub max_in_flight: usize,
    /// Storage quota: the state's size on disk, in bytes, at which only deletes and compaction are
    /// accepted.
    pub size_budget: u64,
    /// Minimum free disk space, in bytes. Below it this member goes offline or, if the quorum needs
    /// it, behaves as if the quota were reached.
    pub disk_reserve: u64,
    pub auto_compaction: AutoCompaction,
    /// How often the leader compares the members' state hashes.
    pub check_every: Duration,
    /// How often a member reads and verifies all its data.
    pub scrub_every: Duration,
    /// Repairs within 24 hours after which a member with further damage is left out.
    pub max_repairs: usize,
    pub find_backup: FindBackup,
    /// Whether this master is joining an existing cluster that has already added it as a member.
    pub join: bool,
    /// This master's zone; empty for none.
    pub zone: String,
    /// Whether this master, while it is a learner, may replace a voter.
    pub standby: bool,
    pub leader_priority: u32,
    /// Whether this start may bootstrap the cluster if no initial member has data. False for a
    /// master that is known to have run before.
    pub may_found: bool,
    /// TLS for peer connections, whose URLs must then use `https`. `None` means plaintext, which is
    /// for loopback only.
    pub tls: Option<Gate>,
}

impl Options {
    /// Creates options with defaults for all other fields.
    pub fn new(
        data_dir: impl Into<PathBuf>,
        cluster_id: impl Into<String>,
        name: impl Into<String>,
        peer_listen: impl Into<PeerListen>,
        initial_members: Vec<InitialMember>,
    ) -> Self {
        Self {
            data_dir: data_dir.into(),
            cluster_id: cluster_id.into(),
            name: name.into(),
            peer_listen: peer_listen.into(),
            initial_members,
            heartbeat: DEFAULT_HEARTBEAT,
            election_timeout: Duration::from_millis(1000),
            snapshot_every: 50_000,
            snapshot_bytes: 64 << 20,
            log_keep: 10_000,
            log_keep_bytes: 32 << 20,
            request_timeout: Duration::from_secs(5),
            drain: Duration::from_millis(200),
            old_leader_grace: Duration::from_millis(50),
            max_in_flight: 8192,
            size_budget: 8 << 30,
            disk_reserve: 128 << 20,
            auto_compaction: AutoCompaction::Age(Duration::from_secs(600)),
            check_every: Duration::from_secs(10),
            scrub_every: Duration::from_secs(3600),
            max_repairs: 3,
            find_backup: FindBackup(Arc::new(|_| None)),
            join: false,
            zone: String::new(),
            standby: false,
            leader_priority: DEFAULT_LEADER_PRIORITY,
            may_found: true,
            tls: None,
        }
    }

    /// Whether the cluster is known to exist, regardless of the data directory's contents.
    pub(crate) fn cluster_exists(&self) -> bool {
        self.join || !self.may_found
    }

    pub(crate) fn timers(&self) -> Timers {
        Timers::new(self.heartbeat)
    }

    pub(crate) fn validate(&self) -> Result<(), RaftStoreError> {
        self.validate_with(self.tls.is_some())
    }

    pub(crate) fn validate_with(&self, tls: bool) -> Result<(), RaftStoreError> {
        let invalid = |reason: String| Err(RaftStoreError::Options(reason));
        if self.cluster_id.is_empty() {
            return invalid("the cluster id is empty".into());
        }
        if !self.initial_members.iter().any(|member| member.name == self.name) {
            let names: Vec<_> = self.initial_members.iter().map(|m| m.name.as_str()).collect();
            return invalid(format!(
                "master {:?} is not in the list of initial masters ({})",
                self.name,
                names.join(", ")
            ));
        }
        for (i, member) in self.initial_members.iter().enumerate() {
            let before = &self.initial_members[..i];
            if before.iter().any(|m| m.name == member.name || m.peer_url == member.peer_url) {
                return invalid(format!("initial master {:?} is listed twice", member.name));
            }
        }
        let scheme = if tls { "https://" } else { "http://" };
        if let Some(member) = self.initial_members.iter().find(|m| !m.peer_url.starts_with(scheme))
        {
            return invalid(format!(
                "the peer address of {:?} is {:?}, it must begin with {scheme}",
                member.name, member.peer_url
            ));
        }
        if self.heartbeat.is_zero() || self.election_timeout < self.heartbeat * 3 {
            return invalid(format!(
                "the election timeout ({:?}) must be at least three heartbeats ({:?} each)",
                self.election_timeout, self.heartbeat
            ));
        }
        Ok(())
    }

    /// openraft's minimum and maximum election timeout, in milliseconds. A follower waits for the
    /// leader lease (the maximum) plus a random time between the two, which totals 1 to 1.2 times
    /// `election_timeout`.
    pub(crate) fn election_range(&self) -> (u64, u64) {
        let silence = u64::try_from(self.election_timeout.as_millis()).unwrap_or(u64::MAX);
        (silence.saturating_mul(2) / 5, silence.saturating_mul(3) / 5)
    }

    /// Time without a heartbeat or a beacon after which a follower suspects the leader. Raising either
    /// option raises it, and it always spans several beacons.
    pub(crate) fn leader_overdue(&self) -> Duration {
        self.heartbeat.max(self.election_timeout / 10).max(DEFAULT_HEARTBEAT) * 5 / 2
    }

    pub(crate) fn raft_config(&self) -> Result<openraft::Config, RaftStoreError> {
        let millis = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
        let (election_min, election_max) = self.election_range();
        openraft::Config {
            cluster_name: self.cluster_id.clone(),
            heartbeat_interval: millis(self.heartbeat),
            election_timeout_min: election_min,
            election_timeout_max: election_max,
            max_payload_entries: 512,
            max_append_entries: Some(4096),
            replication_lag_threshold: self.snapshot_every + self.log_keep,
            snapshot_policy: openraft::SnapshotPolicy::LogsSinceLast(self.snapshot_every),
            // `maintenance/log_purge.rs` purges the log: it knows what lagging members still need.
            max_in_snapshot_log_to_keep: u64::MAX,
            api_channel_size: Some(16_384),
            notification_channel_size: Some(16_384),
            // `peer/heartbeat.rs` checks the quorum.
            quorum_loss_probe_interval: None,
            enable_pre_vote: Some(true),
            backoff: Some("20ms 40ms 80ms ..500ms".into()),
            // A restarted leader would campaign without a pre-vote, and depose its successor.
            enable_leader_restore: Some(false),
            // Lets the leader refill a follower that has lost entries. Refusing would undo no
            // acknowledgement; `recovery/repair/vote_guard.rs` is what keeps the loss out of elections.
            allow_log_reversion: Some(true),
            ..openraft::Config::default()
        }
        .validate()
        .map_err(|error| RaftStoreError::Options(error.to_string()))
    }
}

/// The ID of the initial member called `name`: its 1-based position in the list.
pub(crate) fn position(members: &[InitialMember], name: &str) -> MemberId {
    let position = members.iter().position(|member| member.name == name).unwrap_or(0);
    MemberId::try_from(position).unwrap_or(0) + 1
}

pub(crate) fn initial_nodes(members: &[InitialMember]) -> BTreeMap<MemberId, MemberNode> {
    let infos = members.iter().map(|member| MemberInfo {
        name: member.name.clone(),
        peer_url: member.peer_url.clone(),
        client_url: member.client_url.clone(),
        ..MemberInfo::default()
    });
    (1..).zip(infos.map(MemberNode::new)).collect()
}

#[cfg(test)]
#[path = "options_test.rs"]
mod tests;
