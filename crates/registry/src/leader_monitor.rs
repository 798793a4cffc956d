//! Tells streams that their master has lost the leader, so that their clients can move to another.
//! The check is a linearizable read, because a partitioned master keeps reporting the last leader it
//! knew, and a removed one may never learn of its removal.

use std::time::Duration;

use quorate_store::{SharedStore, Store, StoreError};
use tokio::sync::watch;
use tokio::time::{MissedTickBehavior, interval, timeout};
use tokio_util::sync::CancellationToken;

/// Timeout of one leader check, and the interval between checks.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Consecutive failed checks that end the streams. As in etcd this outlasts an election, because
/// reopening all streams elsewhere costs more than a short stall.
const MAX_FAILED_CHECKS: u32 = 3;

/// Whether the store can currently reach a leader. Takes at most a second.
pub async fn has_leader(store: &dyn Store) -> bool {
    let asked = timeout(CHECK_INTERVAL, store.read_revision()).await;
    !matches!(asked, Err(_) | Ok(Err(StoreError::Unavailable { .. })))
}

/// Checks for a leader while any of its signals exists. Cheap to clone.
#[derive(Clone, Debug)]
pub struct LeaderMonitor(watch::Sender<()>);

impl LeaderMonitor {
    /// Spawns the task "leader monitor", which exits only on `cancel`.
    #[must_use]
    pub fn start(store: SharedStore, cancel: CancellationToken) -> Self {
        let monitor = Self(watch::Sender::new(()));
        tokio::spawn(cancel.run_until_cancelled_owned(monitor.clone().run(store)));
        monitor
    }

    /// A signal that fires every few seconds for as long as there is no leader.
    #[must_use]
    pub fn subscribe(&self) -> LeaderLossSignal {
        LeaderLossSignal(Some(self.0.subscribe()))
    }

    async fn run(self, store: SharedStore) {
        let (mut failures, mut revision, mut turns) = (0, 0, interval(CHECK_INTERVAL));
        // A process that was frozen must not make up for its missed checks all at once.
        turns.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            turns.tick().await;
            // A master that still receives writes is at worst slow.
            let previous = std::mem::replace(&mut revision, *store.applied().borrow());
            if self.0.receiver_count() == 0 || revision > previous || has_leader(&*store).await {
                failures = 0;
                continue;
            }
            failures += 1;
            if failures == MAX_FAILED_CHECKS {
                failures = 0;
                tracing::warn!(streams = self.0.receiver_count(), "no leader; ending watches");
                self.0.send_replace(());
            }
        }
    }
}

/// Notifies a stream that the leader is lost. The default never fires.
#[derive(Debug, Default)]
pub struct LeaderLossSignal(Option<watch::Receiver<()>>);

impl LeaderLossSignal {
    /// Waits until the leader is lost. Cancel-safe.
    pub async fn lost(&mut self) {
        let lost = match &mut self.0 {
            Some(news) => news.changed().await.is_ok(),
            None => false,
        };
        if !lost {
            std::future::pending::<()>().await;
        }
    }
}
