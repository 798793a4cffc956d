//! Raft log purging, by size as well as by entry count. openraft's own policy only counts entries,
//! and one entry may hold hundreds of commands, so the log could grow to gigabytes between
//! snapshots. It would also purge the entries that a member needs after the snapshot it is still
//! receiving.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use openraft::Instant as _;
use openraft::async_runtime::WatchReceiver as _;
use tokio::time::Instant;

use crate::log::LogReader;
use crate::maintenance::quota::free_bytes;
use crate::peer::Peers;
use crate::raft::Raft;
use crate::raft::types::LogId;
use crate::state::State;

/// How often the log size is checked.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A lagging member counts as catching up if it has answered a heartbeat within this time.
const CATCH_UP_CONTACT_TIMEOUT: Duration = Duration::from_secs(5);
/// The log is retained for members that are catching up until it reaches this size, or the state's
/// size if that is larger. Beyond that, sending a snapshot is cheaper.
const MAX_RETAINED_BYTES: u64 = 1 << 30;

pub(crate) struct LogPurger {
    pub raft: Raft,
    pub log: LogReader,
    pub peers: Arc<Peers>,
    pub state: Arc<State>,
    pub data_dir: PathBuf,
    /// Log growth in bytes that triggers a snapshot.
    pub snapshot_bytes: u64,
    /// Number of entries retained even though a snapshot covers them.
    pub keep_entries: u64,
    /// The limit in bytes on those retained entries.
    pub keep_bytes: u64,
    /// Below this much free disk space, no entries are retained for members that are catching up.
    pub min_free_bytes: u64,
}

pub(super) fn index(id: Option<LogId>) -> u64 {
    id.map_or(0, |id| id.index)
}

impl LogPurger {
    /// Runs the purge loop, on every member, until Raft stops or the caller cancels it.
    pub(crate) async fn run(self) {
        // After installing a snapshot, a member takes a moment to answer heartbeats again.
        let mut transfer_until = Instant::now();
        loop {
            quorate_host::tick(CHECK_INTERVAL).await;
            if self.peers.transfers.load(Relaxed) > 0 {
                transfer_until = Instant::now() + self.peers.timers.scale(CATCH_UP_CONTACT_TIMEOUT);
            }
            if self.check(Instant::now() < transfer_until).await.is_none() {
                return;
            }
        }
    }

    /// Triggers a snapshot or a purge if one is due. Returns `None` if Raft has stopped.
    async fn check(&self, is_transferring: bool) -> Option<()> {
        let (snapshot, purged) = {
            let metrics = self.raft.metrics();
            let metrics = metrics.borrow_watched();
            (index(metrics.snapshot), index(metrics.purged))
        };
        if self.log.bytes_after(snapshot) >= self.snapshot_bytes {
            self.raft.trigger().snapshot().await.ok()?;
        }
        // Purge rarely and in large batches: each purge leaves a tombstone that slows iterators.
        let mut upto = snapshot.saturating_sub(self.keep_entries);
        if upto < purged + self.keep_entries / 2 {
            upto = purged;
        }
        let bytes = self.log.bytes_after(purged);
        if bytes >= 2 * self.keep_bytes
            && let Some(first) = self.log.first_of_last(self.keep_bytes)
        {
            upto = upto.max(snapshot.min(first.saturating_sub(1)));
        }
        if upto > purged && self.may_hold(bytes) {
            upto = if is_transferring {
                purged
            } else {
                upto.min(replicated(&self.raft, &self.peers))
            };
        }
        if upto > purged {
            self.raft.trigger().purge_log(upto).await.ok()?;
        }
        Some(())
    }

    fn may_hold(&self, log_bytes: u64) -> bool {
        log_bytes < MAX_RETAINED_BYTES.max(self.state.backend.disk_bytes())
            && free_bytes(&self.data_dir) >= self.min_free_bytes
    }
}

/// The lowest match index among the members that recently answered this leader's heartbeats.
pub(super) fn replicated(raft: &Raft, peers: &Peers) -> u64 {
    let metrics = raft.metrics();
    let metrics = metrics.borrow_watched();
    let answers = |id| {
        let contact = metrics.heartbeat.as_ref().and_then(|all| *all.get(id)?);
        contact.is_some_and(|at| at.elapsed() <= peers.timers.scale(CATCH_UP_CONTACT_TIMEOUT))
    };
    let members = metrics.replication.iter().flatten().filter(|(id, _)| answers(*id));
    members.map(|(_, matched)| index(*matched)).min().unwrap_or(u64::MAX)
}
