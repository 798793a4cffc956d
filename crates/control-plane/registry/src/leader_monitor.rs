//! Tells streams and connections that their master has lost the leader, so that clients can move.
//! The check is a linearizable read, because a partitioned master keeps reporting the last leader it
//! knew, and a removed one may never learn of its removal.

use std::time::Duration;

use quorate_store::{SharedStore, Store, StoreError};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

const READ_TIMEOUT: Duration = Duration::from_secs(1);
const READ_RETRY_DELAY: Duration = Duration::from_millis(100);
/// The interval between checks. An outage is counted in these, so that a stall of this process
/// counts as one.
const TICK: Duration = Duration::from_millis(500);
/// Ticks after which the leader is lost. They outlast a stall of a second.
const LOST_TICKS: u64 = 3;
/// Ticks that end the streams although no better master is known. As in etcd this outlasts an
/// election, because reopening all streams elsewhere costs more than a short stall.
const STREAM_TICKS: u64 = 6;

/// Whether this master can serve requests that need the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaderContact {
    /// It can, or could a moment ago.
    Reached,
    /// It cannot, and knows of no master that can.
    Lost,
    /// It cannot, but another master can.
    Bypassed,
}

/// Whether the store can currently reach a leader. Takes at most a second.
pub async fn has_leader(store: &dyn Store) -> bool {
    let asked = timeout(READ_TIMEOUT, store.read_revision()).await;
    !matches!(asked, Err(_) | Ok(Err(StoreError::Unavailable { .. })))
}

/// Resolves at the next sign of a leader. A master that still receives writes is at worst slow.
async fn leader_responds(store: &dyn Store) {
    let mut applied = store.applied();
    applied.mark_unchanged();
    let read = async {
        while matches!(store.read_revision().await, Err(StoreError::Unavailable { .. })) {
            sleep(READ_RETRY_DELAY).await;
        }
    };
    tokio::select! {
        biased;
        Ok(()) = applied.changed() => {}
        () = read => {}
    }
}

/// Checks for a leader while it has subscribers. Cheap to clone.
#[derive(Clone, Debug)]
pub struct LeaderMonitor {
    streams: watch::Sender<()>,
    contact: watch::Sender<LeaderContact>,
}

impl LeaderMonitor {
    /// Spawns the task "leader monitor", which exits only on `cancel`.
    #[must_use]
    pub fn start(store: SharedStore, cancel: CancellationToken) -> Self {
        let monitor = Self {
            streams: watch::Sender::new(()),
            contact: watch::Sender::new(LeaderContact::Reached),
        };
        tokio::spawn(cancel.run_until_cancelled_owned(monitor.clone().run(store)));
        monitor
    }

    /// A signal that fires every few seconds for as long as there is no leader.
    #[must_use]
    pub fn subscribe(&self) -> LeaderLossSignal {
        LeaderLossSignal(Some(self.streams.subscribe()))
    }

    pub(crate) fn contact(&self) -> watch::Receiver<LeaderContact> {
        self.contact.subscribe()
    }

    async fn run(self, store: SharedStore) {
        loop {
            quorate_host::tick(TICK).await;
            if self.streams.is_closed() && self.contact.is_closed() {
                continue;
            }
            tokio::select! {
                biased;
                () = leader_responds(&*store) => {}
                () = self.report_outage(&*store) => {}
            }
            self.publish(LeaderContact::Reached);
        }
    }

    /// Runs for as long as no leader responds.
    async fn report_outage(&self, store: &dyn Store) {
        for _ in 1..LOST_TICKS {
            sleep(TICK).await;
        }
        for ticks in LOST_TICKS..=u64::MAX {
            // A leader that was just elected has the rest of the tick to reach this master too.
            let (is_bypassed, ()) = tokio::join!(store.has_leader_elsewhere(), sleep(TICK));
            let contact = if is_bypassed { LeaderContact::Bypassed } else { LeaderContact::Lost };
            let sheds = self.publish(contact) && is_bypassed;
            if (sheds || ticks.is_multiple_of(STREAM_TICKS)) && self.streams.send(()).is_ok() {
                tracing::warn!(
                    streams = self.streams.receiver_count(),
                    "no leader; ending watches"
                );
            }
        }
    }

    /// Returns whether that is a change.
    fn publish(&self, contact: LeaderContact) -> bool {
        self.contact.send_if_modified(|known| std::mem::replace(known, contact) != contact)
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
