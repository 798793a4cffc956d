//! Leader check, and etcd's "require leader" (`hasleader`) option for streams. The check is a
//! linearizable read, because a partitioned master keeps reporting the last leader it knew.

use std::time::Duration;

use quorate_store::{Store, StoreError};
use tokio::sync::watch::Receiver;
use tokio::time::{interval, timeout};
use tonic::Status;
use tonic::metadata::MetadataMap;

use super::{Etcd, error};

/// Sent, with the value "true", by clients that want an error rather than silence when there is no
/// leader (etcd: `rpctypes.MetadataRequireLeaderKey`).
const LEADER_WANTED: &str = "hasleader";
/// Longest wait for an answer, and the time between two questions.
const PATIENCE: Duration = Duration::from_secs(1);
/// So many questions in a row without an answer end the streams of those clients. As in etcd that
/// takes longer than an election: to open all streams elsewhere costs more than a short silence.
const FAILURES: u32 = 3;

/// Does the store reach a leader now? Takes [`PATIENCE`] at most.
pub(crate) async fn has_leader(store: &dyn Store) -> bool {
    let asked = timeout(PATIENCE, store.read_revision()).await;
    !matches!(asked, Err(_) | Ok(Err(StoreError::Unavailable { .. })))
}

/// Tells a stream that the leader is lost. The default, for clients that do not mind, never does.
#[derive(Debug, Default)]
pub(crate) struct Contact(Option<Receiver<()>>);

impl Contact {
    /// Waits until the leader is lost. Cancel-safe.
    pub(crate) async fn lost(&mut self) {
        let lost = match &mut self.0 {
            Some(news) => news.changed().await.is_ok(),
            None => false,
        };
        if !lost {
            std::future::pending::<()>().await;
        }
    }
}

impl Etcd {
    /// For a stream that is to be opened.
    ///
    /// # Errors
    /// When its client wants a leader, and there is none.
    pub(crate) async fn contact(&self, metadata: &MetadataMap) -> Result<Contact, Status> {
        if metadata.get(LEADER_WANTED).is_none_or(|wanted| wanted.as_encoded_bytes() != b"true") {
            return Ok(Contact::default());
        }
        if !has_leader(&*self.store).await {
            return Err(error::no_leader());
        }
        Ok(Contact(Some(self.leader_lost.subscribe())))
    }

    /// Task "etcd contact": asks for a leader as long as streams want one, until the master ends.
    pub(crate) async fn follow_leader(self) {
        let (mut failures, mut turns) = (0, interval(PATIENCE));
        while self.cancel.run_until_cancelled(turns.tick()).await.is_some() {
            if self.leader_lost.receiver_count() == 0 || has_leader(&*self.store).await {
                failures = 0;
                continue;
            }
            failures += 1;
            if failures == FAILURES {
                failures = 0;
                self.leader_lost.send_replace(());
            }
        }
    }
}
