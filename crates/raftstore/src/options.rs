//! Configuration of a [`crate::RaftStore`], with its defaults and validation.

use std::collections::BTreeMap;
use std::net::{SocketAddr, TcpListener};
use std::path::PathBuf;
use std::time::Duration;

use quorate_pki::Gate;
use quorate_store::MemberId;

use crate::error::RaftStoreError;
use crate::raft::timers::{DEFAULT_HEARTBEAT, Timers};
use crate::raft::types::{MemberInfo, MemberNode};

/// Where the other masters reach this one.
#[derive(Debug)]
pub enum PeerListen {
    /// Bind this address.
    Address(SocketAddr),
    /// Use this socket.
    Socket(TcpListener),
}

impl From<SocketAddr> for PeerListen {
    fn from(address: SocketAddr) -> Self {
        Self::Address(address)
    }
}

impl From<TcpListener> for PeerListen {
    fn from(listener: TcpListener) -> Self {
        Self::Socket(listener)
    }
}

/// A member of the first membership. All masters get the same list in the same order; the
/// position, from 1, is the member's id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InitialMember {
    /// For people; unique.
    pub name: String,
    /// Where the other masters reach it.
    pub peer_url: String,
    /// Where clients reach it.
    pub client_url: String,
}

/// When history is forgotten by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AutoCompaction {
    /// Never; somebody else sees to it.
    Off,
    /// So many revisions are kept.
    Revisions(u64),
    /// Everything younger than this is kept.
    Age(Duration),
}

/// Options of a [`crate::RaftStore`].
#[derive(Debug)]
pub struct Options {
    /// Holds `identity.json`, `lock`, `log/` and `state/`.
    pub data_dir: PathBuf,
    /// Masters of different clusters refuse each other.
    pub cluster_id: String,
    /// This master's name in `initial_members`.
    pub name: String,
    /// Where the other masters reach this one.
    pub peer_listen: PeerListen,
    /// The first membership. Ignored once the directory holds a log.
    pub initial_members: Vec<InitialMember>,
    /// Interval of the leader's heartbeats, and the longest round trip between masters that is
    /// supported. All other timeouts between masters grow with it.
    pub heartbeat: Duration,
    /// Silence after which a follower stands for election, at least; at most a fifth longer. A quarter
    /// as long, but at least 2.5 heartbeats and 250 ms, when the leader is frozen or unreachable.
    pub election_timeout: Duration,
    /// Entries between two snapshots, at most.
    pub snapshot_every: u64,
    /// Bytes of the log between two snapshots, roughly at most.
    pub snapshot_bytes: u64,
    /// Entries kept in the log though a snapshot has them, for members that lag a little.
    pub log_keep: u64,
    /// The same in bytes: of large entries fewer are kept.
    pub log_keep_bytes: u64,
    /// After this time every request gives up.
    pub request_timeout: Duration,
    /// Longest wait for what is in flight before leadership is handed over.
    pub drain: Duration,
    /// How long a follower still waits for responses from a leader that was replaced.
    pub old_leader_grace: Duration,
    /// Most proposals in flight on this master.
    pub max_in_flight: usize,
    /// Bytes of the state on disk at which only deletions and compaction are accepted.
    pub size_budget: u64,
    /// Bytes that must stay free on the file system; with fewer this member steps aside, or, when
    /// the others have no quorum without it, the same holds as at the quota.
    pub disk_reserve: u64,
    /// When history is forgotten by itself.
    pub auto_compaction: AutoCompaction,
    /// How often the leader compares the members' states.
    pub check_every: Duration,
    /// How often a member reads its whole state and compares it with the hash that it kept.
    pub scrub_every: Duration,
    /// This master is new in a cluster that exists already, and has been added to its members.
    pub join: bool,
    /// May this start found the cluster, if no initial member has any data? False for a master that
    /// is known to have run before.
    pub may_found: bool,
    /// Speak TLS with the other masters (their URLs begin with `https` then); without it
    /// everything travels in the clear, which is for loopback only.
    pub tls: Option<Gate>,
}

impl Options {
    /// Options with the defaults for everything that has one.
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
            join: false,
            may_found: true,
            tls: None,
        }
    }

    /// Is the cluster known to exist, whatever the directory holds?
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

    /// openraft's least and greatest election timeout, in milliseconds. A follower of a leader
    /// waits for the lease, which is the greatest, and then for a random time between the two:
    /// one to one and a fifth of ours.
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
            // Only the timeout of a heartbeat: see `peer/heartbeat.rs`.
            heartbeat_interval: millis(self.heartbeat * 3).min(election_min.saturating_sub(1)),
            enable_heartbeat: false,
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
            backoff: "20ms 40ms 80ms ..500ms".into(),
            // The state is not flushed when it is applied: a restarted leader must be elected.
            enable_leader_restore: Some(false),
            // A follower that comes back with an older copy of its directory gets the rest again.
            // One that has lost all of it is refused earlier: see `membership/bootstrap.rs`.
            allow_log_reversion: Some(true),
            ..openraft::Config::default()
        }
        .validate()
        .map_err(|error| RaftStoreError::Options(error.to_string()))
    }
}

/// Ids are positions in the list, from 1.
pub(crate) fn position(members: &[InitialMember], name: &str) -> MemberId {
    let position = members.iter().position(|member| member.name == name).unwrap_or(0);
    MemberId::try_from(position).unwrap_or(0) + 1
}

pub(crate) fn initial_nodes(members: &[InitialMember]) -> BTreeMap<MemberId, MemberNode> {
    let infos = members.iter().map(|member| MemberInfo {
        name: member.name.clone(),
        peer_url: member.peer_url.clone(),
        client_url: member.client_url.clone(),
        promote: false,
    });
    (1..).zip(infos.map(MemberNode::new)).collect()
}

#[cfg(test)]
#[path = "options_test.rs"]
mod tests;
