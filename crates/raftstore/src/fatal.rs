//! Fatal error signal: records a failure after which the process must exit, so that the supervisor
//! restarts it and crash recovery runs.

use std::sync::Arc;

use tokio::sync::watch;

/// Stores the first fatal error and wakes all waiters.
#[derive(Clone, Debug)]
pub(crate) struct Fatal(Arc<watch::Sender<Option<String>>>);

impl Fatal {
    pub(crate) fn new() -> Self {
        Self(Arc::new(watch::Sender::new(None)))
    }

    /// Records a fatal error. Only the first is kept, since later ones are its consequences.
    pub(crate) fn signal(&self, reason: String) {
        self.0.send_if_modified(|first| {
            if first.is_some() {
                return false;
            }
            tracing::error!(%reason, "fatal store error; the process must exit");
            *first = Some(reason);
            true
        });
    }

    /// Waits for a fatal error and returns its reason.
    pub(crate) async fn wait(&self) -> String {
        let mut receiver = self.0.subscribe();
        let reason = receiver.wait_for(Option::is_some).await.map(|reason| reason.clone());
        match reason {
            Ok(reason) => reason.unwrap_or_default(),
            // Unreachable: `self` owns the sender.
            Err(_) => std::future::pending().await,
        }
    }
}
