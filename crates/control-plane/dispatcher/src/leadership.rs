//! Leadership announcer: wakes the sessions of a master that was not leading, a few at a time.
//!
//! Thousands of sessions that wake at once would queue ahead of the first requests after a failover. An
//! election also changes the leadership several times, and agents act only when their master is the ready
//! leader, so any other change waits until it has settled.

use std::time::Duration;

use quorate_store::Leadership;
use tokio::sync::{Semaphore, watch};
use tokio::time::sleep;

use crate::table::SessionTable;

/// How long a change that does not make this master the leader must last before it is announced.
const SETTLE_TIME: Duration = Duration::from_secs(1);

/// Calls `announce` after each change, and abandons it at the next. Returns when the store has stopped.
pub(crate) async fn follow<F: Future<Output = ()>>(
    mut changes: watch::Receiver<Leadership>,
    announce: impl Fn() -> F,
) {
    let mut changed = changes.changed().await;
    while changed.is_ok() {
        let leads = changes.borrow_and_update().ready.is_some();
        let announced = async {
            if !leads {
                sleep(SETTLE_TIME).await;
            }
            announce().await;
            std::future::pending().await
        };
        changed = tokio::select! {
            changed = changes.changed() => changed,
            never = announced => never,
        };
    }
}

/// Wakes every session. The sessions that it has woken queue for `sync_permits`, and it queues behind them.
pub(crate) async fn wake_sessions(table: &SessionTable, sync_permits: &Semaphore) {
    for session in table.all() {
        drop(sync_permits.acquire().await);
        session.leadership_changed.notify_one();
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use tokio::sync::mpsc;
    use tokio::time::Instant;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_election_is_announced_once_and_own_leadership_at_once() {
        let state = |term, ready| Leadership { term, leader: None, ready };
        let (store, changes) = watch::channel(state(1, None));
        let (sender, mut announced) = mpsc::unbounded_channel();
        let announce = move || {
            sender.send(Instant::now()).unwrap();
            std::future::ready(())
        };
        tokio::spawn(follow(changes, announce));
        for term in 2..=4 {
            sleep(SETTLE_TIME / 2).await;
            store.send_replace(state(term, None));
        }
        let settled = Instant::now() + SETTLE_TIME;
        assert_eq!(announced.recv().await, Some(settled));
        store.send_replace(state(5, Some(5)));
        assert_eq!(announced.recv().await, Some(settled));
        drop(store);
        assert_eq!(announced.recv().await, None);
    }
}
