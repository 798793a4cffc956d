//! Periodic maintenance on the leader: completes interrupted membership changes, clears stale alarms,
//! and compacts history.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use quorate_host::{next_tick, tick};
use quorate_store::{AlarmKind, Command, CommandKind, CompactRequest, Revision, Store as _, Term};
use tokio::time::{Instant, timeout_at};

use crate::options::AutoCompaction;
use crate::store::RaftStore;

/// How often the leader runs its maintenance.
const TICK_INTERVAL: Duration = Duration::from_millis(100);
/// A follower only samples the revision.
const FOLLOWER_INTERVAL: Duration = Duration::from_secs(1);
/// Number of age-based compactions per retention period.
const COMPACTIONS_PER_RETENTION: u32 = 10;
/// A member that has not responded to the leader for this long is considered down.
const MEMBER_DOWN_TIMEOUT: Duration = Duration::from_secs(2);
const TRANSFER_RETRY_DELAY: Duration = Duration::from_millis(500);

pub(crate) struct LeaderMaintenance {
    pub store: Arc<RaftStore>,
    pub compaction: AutoCompaction,
}

impl LeaderMaintenance {
    /// Runs the maintenance loop. Failed steps are retried on a later tick.
    pub(crate) async fn run(self) {
        let mut compactor = Compactor::new(self.compaction);
        let mut leadership = self.store.leadership();
        let mut leads_since = Instant::now();
        loop {
            let state = &self.store.state;
            compactor.note(state.machine.revision(), Instant::now());
            let ready = leadership.borrow_and_update().ready;
            let Some(term) = ready else {
                // A timeout is the usual reason to go on.
                let _ = timeout_at(next_tick(FOLLOWER_INTERVAL), leadership.changed()).await;
                leads_since = Instant::now();
                continue;
            };
            self.store.members.finish_change().await;
            self.step_down_as_standby().await;
            self.clear_stale_alarms(leads_since.elapsed()).await;
            let due = compactor.due(state.machine.revision(), state.machine.compact_revision());
            if let Some(revision) = due {
                self.compact(revision, term).await;
            }
            tick(TICK_INTERVAL).await;
        }
    }

    /// A voter that was elected while it was being swapped out goes on leading as a learner.
    async fn step_down_as_standby(&self) {
        let leads_as_standby =
            self.store.leadership.borrow().leader.as_ref().is_some_and(|it| it.standby);
        if leads_as_standby && let Err(error) = Box::pin(self.store.transfer_if_leader()).await {
            tracing::warn!(%error, "failed to transfer leadership from a standby");
            tokio::time::sleep(TRANSFER_RETRY_DELAY).await;
        }
    }

    /// Clears the alarms of removed members and the NOSPACE alarms of members that are down, since
    /// they cannot do so themselves. If the cluster is full, the remaining members raise their own.
    async fn clear_stale_alarms(&self, led_for: Duration) {
        let mut alarms = self.store.alarms().borrow().clone();
        if alarms.is_empty() {
            return;
        }
        let (members, limit) =
            (self.store.status().members, self.store.peers.timers.scale(MEMBER_DOWN_TIMEOUT));
        alarms.retain(|alarm| {
            members.iter().find(|status| status.member.id == alarm.member).is_none_or(|status| {
                let silence = status.last_contact_ms.map_or(led_for, Duration::from_millis);
                alarm.kind() == AlarmKind::NoSpace && silence > limit
            })
        });
        for alarm in alarms {
            let member = alarm.member;
            match self.store.set_alarm(alarm, false).await {
                Ok(()) => {
                    tracing::info!(member, "cleared the alarm of a removed or unreachable member")
                }
                Err(error) => tracing::debug!(%error, member, "failed to clear an alarm"),
            }
        }
    }

    async fn compact(&self, revision: Revision, fence: Term) {
        let kind = CommandKind::Compact(CompactRequest { revision });
        match self.store.propose(Command { fence, ..kind.into() }).await {
            Ok(_) => tracing::info!(revision, "compacted the history"),
            Err(error) => tracing::debug!(%error, revision, "failed to compact the history"),
        }
    }
}

/// Decides when to compact, and to which revision.
struct Compactor {
    policy: AutoCompaction,
    /// Samples of the current revision with their timestamps, oldest first.
    seen: VecDeque<(Instant, Revision)>,
}

impl Compactor {
    fn new(policy: AutoCompaction) -> Self {
        Self { policy, seen: VecDeque::new() }
    }

    /// Samples the current revision. Followers sample too, so that a new leader has the history.
    fn note(&mut self, revision: Revision, now: Instant) {
        let AutoCompaction::Age(age) = self.policy else { return };
        let step = age / COMPACTIONS_PER_RETENTION;
        if self.seen.back().is_none_or(|(last, _)| now >= *last + step) {
            self.seen.push_back((now, revision));
        }
        // Keep the newest sample that is older than the retention: it is the compaction target.
        while self.seen.get(1).is_some_and(|(at, _)| *at + age <= now) {
            self.seen.pop_front();
        }
        if self.seen.len() > 2 * COMPACTIONS_PER_RETENTION as usize {
            self.seen.pop_front();
        }
    }

    /// The revision to compact to, if a compaction is due.
    fn due(&self, revision: Revision, compacted: Revision) -> Option<Revision> {
        let target = match self.policy {
            AutoCompaction::Off => return None,
            // Wait for a tenth of `keep` to accumulate, rather than compacting on every revision.
            AutoCompaction::Revisions(keep) => {
                let target = revision.saturating_sub(keep);
                (target > compacted + keep / 10).then_some(target)?
            }
            AutoCompaction::Age(age) => {
                let (at, target) = *self.seen.front()?;
                (at.elapsed() >= age).then_some(target)?
            }
        };
        (target > compacted).then_some(target)
    }
}

#[cfg(test)]
#[path = "leader_test.rs"]
mod tests;
