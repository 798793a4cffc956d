//! Fatal error signal: records a failure after which the process must exit, so that the supervisor
//! restarts it and crash recovery runs, or a sign of damage, after which the master restarts itself.

use tokio::sync::watch;

use crate::sign::Sign;

/// Stores the first fatal error and the first sign of damage, and wakes all waiters.
#[derive(Clone, Debug)]
pub(crate) struct Fatal {
    error: watch::Sender<Option<String>>,
    sign: watch::Sender<Option<Sign>>,
}

impl Fatal {
    pub(crate) fn new() -> Self {
        Self { error: watch::Sender::new(None), sign: watch::Sender::new(None) }
    }

    pub(crate) fn signal_damage(&self, sign: Sign) {
        self.sign.send_if_modified(|first| {
            // A contradiction overrides other signs, because it forbids the repair.
            let forbids_repair = |sign: &Sign| matches!(sign, Sign::Contradicted { .. });
            if first.as_ref().is_some_and(|first| forbids_repair(first) || !forbids_repair(&sign)) {
                return false;
            }
            tracing::error!(reason = %sign, "data corruption detected (CORRUPT); restarting to repair it");
            *first = Some(sign);
            true
        });
    }

    /// Signals damage if a storage error shows any.
    pub(crate) fn check_for_damage(&self, error: &impl ToString) {
        if let Some(sign) = Sign::in_error(&error.to_string()) {
            self.signal_damage(sign);
        }
    }

    pub(crate) fn sign(&self) -> Option<Sign> {
        self.sign.borrow().clone()
    }

    pub(crate) async fn damaged(&self) {
        // Cannot fail: `self` owns the sender.
        let _ = self.sign.subscribe().wait_for(Option::is_some).await;
    }

    /// Records a fatal error. Only the first is kept, since later ones are its consequences.
    pub(crate) fn signal(&self, reason: String) {
        self.check_for_damage(&reason);
        self.error.send_if_modified(|first| {
            if first.is_some() {
                return false;
            }
            tracing::error!(%reason, "fatal store error; the process must exit");
            *first = Some(reason);
            true
        });
    }

    pub(crate) async fn wait(&self) -> String {
        let mut receiver = self.error.subscribe();
        let reason = receiver.wait_for(Option::is_some).await.map(|reason| reason.clone());
        match reason {
            Ok(reason) => reason.unwrap_or_default(),
            // Unreachable: `self` owns the sender.
            Err(_) => std::future::pending().await,
        }
    }
}
