//! Storage quota and free disk space enforcement (the NOSPACE alarm).
//!
//! The cluster is full when no quorum of members has space. Kubernetes Events are rejected first;
//! at the quota, the NOSPACE alarm makes all members reject every write that stores data. Deletes,
//! compaction and [essential](Command::essential) writes still succeed.
//!
//! A single member never makes the cluster full. If its quota is smaller than the others', it
//! ignores its quota; if its disk is nearly full, it goes offline until space is freed.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed};
use std::time::Duration;

use quorate_proto::peer as pb;
use quorate_store::{
    Alarm, AlarmKind, Command, MemberId, Op, RequestOp, Store as _, StoreError, needs_space,
};

use crate::disk::identity::Identity;
use crate::error::RaftStoreError;
use crate::options::Options;
use crate::raft::latest_membership;
use crate::raft::types::Membership;
use crate::reads::quorum::is_quorum;
use crate::store::RaftStore;

/// How often disk usage is measured.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Timeout for querying the other members' storage pressure.
const STATE_QUERY_TIMEOUT: Duration = Duration::from_millis(500);
/// Essential writes may exceed the quota by a quarter, or by this much if that is more.
const ESSENTIAL_BYTES: u64 = 256 << 20;
/// Disk space left for the log during defragmentation.
const DEFRAG_RESERVE_BYTES: u64 = 64 << 20;
/// Key prefix of Kubernetes Events, which are the first writes to be rejected.
const EVENTS_PREFIX: &[u8] = b"/registry/events/";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Pressure {
    /// Below 80 % of the quota: this member's alarm is cleared.
    Low = 0,
    None = 1,
    /// At 90 % of the quota or more: Events are rejected.
    Events = 2,
    /// The quota is reached or the disk is nearly full.
    Full = 3,
    /// The reserve for essential writes is also used up.
    Exhausted = 4,
}

impl Pressure {
    fn of(bytes: u64, budget: u64, free: u64, reserve: u64) -> Self {
        let percent = |part: u64| budget / 100 * part;
        let hard_limit = budget.saturating_add(percent(25).max(ESSENTIAL_BYTES));
        match bytes {
            _ if free < reserve / 4 || bytes >= hard_limit => Self::Exhausted,
            _ if free < reserve || bytes >= budget => Self::Full,
            _ if bytes >= percent(90) => Self::Events,
            _ if bytes >= percent(80) || free < reserve * 2 => Self::None,
            _ => Self::Low,
        }
    }

    /// The effective pressure: this member's own, unless a quorum of the `others` has a lower one.
    fn of_quorum(self, members: &Membership, others: &[(MemberId, pb::StateReply)]) -> Self {
        let quorum_within = |level: &Self| {
            let within = others.iter().filter(|(_, state)| state.space_pressure <= *level as u32);
            *level < self && is_quorum(members, &serving(within).collect::<Vec<_>>())
        };
        [Self::Low, Self::None, Self::Events].into_iter().find(quorum_within).unwrap_or(self)
    }
}

/// The IDs of the healthy members: admitted, and not shutting down, corrupt or low on disk.
fn serving<'a>(
    states: impl IntoIterator<Item = &'a (MemberId, pb::StateReply)>,
) -> impl Iterator<Item = MemberId> {
    let usable = |state: &pb::StateReply| {
        state.admitted && !(state.ends || state.corrupt || state.disk_low || state.doubt.is_some())
    };
    states.into_iter().filter(move |(_, state)| usable(state)).map(|(id, _)| *id)
}

/// Whether the other voters form a quorum without this member. It is counted as a voter even if it
/// is a learner, because it cannot know its role while it is not running.
fn is_spare(other_voters: &[MemberId], states: &[(MemberId, pb::StateReply)]) -> bool {
    serving(states).filter(|id| other_voters.contains(id)).count() * 2 > other_voters.len() + 1
}

/// The current storage pressure; checked before every proposal.
#[derive(Debug, Default)]
pub(crate) struct SpacePressure {
    /// The effective pressure, which takes the other members into account.
    pressure: AtomicU32,
    /// This member's local pressure.
    own: AtomicU32,
    disk_low: AtomicBool,
}

impl SpacePressure {
    fn set(&self, pressure: Pressure) {
        self.pressure.store(pressure as u32, Relaxed);
    }

    pub(crate) fn own_pressure(&self) -> u32 {
        self.own.load(Relaxed)
    }

    pub(crate) fn is_disk_low(&self) -> bool {
        self.disk_low.load(Relaxed)
    }

    /// Rejects `command` if the current pressure does not allow it.
    pub(crate) fn check(&self, command: &Command) -> Result<(), StoreError> {
        let pressure = self.pressure.load(Relaxed);
        let limit = if command.essential { Pressure::Exhausted } else { Pressure::Full };
        if pressure >= limit as u32 && needs_space(command) {
            let reason = "this master's storage quota is exceeded or its disk is full";
            return Err(StoreError::NoSpace(reason.into()));
        }
        if pressure >= Pressure::Events as u32 && stores_events(command) {
            let reason = "more than 90 % of the storage quota is used, so Events are rejected";
            return Err(StoreError::NoSpace(reason.into()));
        }
        Ok(())
    }
}

fn stores_events(command: &Command) -> bool {
    fn any(ops: &[RequestOp]) -> bool {
        ops.iter().any(|op| match &op.op {
            Some(Op::Put(put)) => put.key.starts_with(EVENTS_PREFIX),
            Some(Op::Txn(nested)) => any(&nested.success) || any(&nested.failure),
            _ => false,
        })
    }
    command.txns().iter().any(|txn| any(&txn.success) || any(&txn.failure))
}

/// Bytes available to this process on the file system, or `u64::MAX` if the query fails.
pub(crate) fn free_bytes(path: &Path) -> u64 {
    if let Some(free) = quorate_host::simulated_free_bytes() {
        return free;
    }
    match nix::sys::statvfs::statvfs(path) {
        Ok(stat) => stat.blocks_available() * stat.fragment_size(),
        Err(error) => {
            tracing::debug!(%error, path = %path.display(), "failed to query free disk space");
            u64::MAX
        }
    }
}

/// Fails if rewriting `bytes` could fill the disk, since the old files remain until it finishes.
pub(crate) fn check_defrag_space(bytes: u64, free: u64) -> Result<(), StoreError> {
    if free >= bytes.saturating_add(DEFRAG_RESERVE_BYTES) {
        return Ok(());
    }
    let mib = |bytes: u64| bytes >> 20;
    let reason = format!(
        "defragmenting this member may need {} MiB of additional disk space, and {} MiB are free",
        mib(bytes.saturating_add(DEFRAG_RESERVE_BYTES)),
        mib(free),
    );
    Err(StoreError::NoSpace(reason))
}

/// Measures this member's disk usage, and takes it offline if its disk is nearly full and the
/// quorum does not need it. Returns the local and the effective pressure.
pub(crate) async fn measure(store: &RaftStore) -> (Pressure, Pressure) {
    let (budget, reserve) = (store.budget, store.disk_reserve);
    let (bytes, free) = (store.state.backend.disk_bytes(), free_bytes(&store.data_dir));
    let own = Pressure::of(bytes, budget, free, reserve);
    // Publish before querying peers, so that two members low on space never rely on each other.
    store.space.own.store(own as u32, Relaxed);
    store.space.disk_low.store(free < reserve, Relaxed);
    let mut pressure = own;
    if own > Pressure::Low {
        let stored = latest_membership(&store.raft);
        let (members, others) = (stored.membership(), store.others());
        let others =
            store.peers.states(others.iter().map(|(id, n)| (*id, n)), STATE_QUERY_TIMEOUT).await;
        pressure = own.of_quorum(members, &others);
        let voters: Vec<_> = members.voter_ids().filter(|id| *id != store.id).collect();
        let is_changing = members.get_joint_config().len() > 1;
        if free < reserve && !is_changing && is_spare(&voters, &others) {
            tracing::error!(free, reserve, "disk nearly full; going offline until space is freed");
            store.restart.cancel();
            // The remaining members decide whether the cluster is full.
            pressure = Pressure::Low;
        }
    }
    store.space.set(pressure);
    (own, pressure)
}

/// Delays a master's startup while its disk is nearly full and the other members have a quorum
/// without it.
///
/// # Errors
/// If the directory's identity cannot be read.
pub async fn wait_for_disk_space(options: &Options) -> Result<(), RaftStoreError> {
    let Some(identity) = Identity::read(&options.data_dir)? else { return Ok(()) };
    let (peers, others) = (identity.connect(options)?, identity.others(options));
    let voters = identity.peers.iter().filter(|peer| peer.voter).map(|peer| peer.id);
    let voters: Vec<_> = voters.collect();
    // Once waiting, require twice the reserve, so that the member does not flap with every flush.
    let mut needed = options.disk_reserve;
    loop {
        let free = free_bytes(&options.data_dir);
        if free >= needed {
            return Ok(());
        }
        let states =
            peers.states(others.iter().map(|(id, node)| (*id, node)), STATE_QUERY_TIMEOUT).await;
        if !is_spare(&voters, &states) {
            tracing::warn!(free, "disk nearly full; starting because the quorum needs this master");
            return Ok(());
        }
        if needed == options.disk_reserve {
            needed *= 2;
            let path = options.data_dir.display();
            tracing::error!(%path, free, needed, "disk nearly full; waiting for space before starting");
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}

/// Monitors one member's disk usage, and raises or clears its NOSPACE alarm.
pub(crate) struct QuotaMonitor {
    pub store: Arc<RaftStore>,
    /// The compaction revision at the last defragmentation.
    pub rewritten: u64,
}

impl QuotaMonitor {
    /// Runs the monitoring loop. Failed steps are retried on the next tick.
    pub(crate) async fn run(mut self) {
        loop {
            let (own, pressure) = measure(&self.store).await;
            if let Err(error) = self.alarm(pressure).await {
                tracing::warn!(%error, "failed to update the NOSPACE alarm");
            }
            if own >= Pressure::Events {
                self.rewrite().await;
            }
            quorate_host::tick(CHECK_INTERVAL).await;
        }
    }

    async fn alarm(&self, pressure: Pressure) -> Result<(), StoreError> {
        let alarm = Alarm { member: self.store.id, kind: AlarmKind::NoSpace.into() };
        let on = self.store.alarms().borrow().contains(&alarm);
        let (bytes, quota) = (self.store.state.backend.disk_bytes(), self.store.budget);
        if pressure >= Pressure::Full && !on {
            let free = free_bytes(&self.store.data_dir);
            tracing::error!(bytes, quota, free, "out of space (NOSPACE); refusing new data");
            self.store.set_alarm(alarm, true).await?;
        } else if pressure == Pressure::Low && on {
            // Clear the alarm no matter who raised it. It may date from before a restart, since a
            // full disk often crashes the process.
            tracing::info!(bytes, quota, "space is available again");
            self.store.set_alarm(alarm, false).await?;
        }
        Ok(())
    }

    /// Defragments once per compaction, to reclaim the freed space.
    async fn rewrite(&mut self) {
        let compacted = self.store.state.machine.compaction().borrow().swept;
        if compacted <= self.rewritten {
            return;
        }
        match self.store.defragment().await {
            // Retry later: disk space may be freed without another compaction.
            Err(StoreError::NoSpace(reason)) => {
                return tracing::debug!(reason, "postponed defragmentation");
            }
            Err(error) => tracing::warn!(%error, "failed to defragment the state database"),
            Ok(()) => {}
        }
        self.rewritten = compacted;
    }
}

#[cfg(test)]
#[path = "quota_test.rs"]
mod tests;
