//! Background work: mirrors the store's records into the gate and the certificate directory, and
//! keeps the records up to date.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use quorate_pki::Revocations;
use quorate_store::{KeyRange, WatchRequest};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::files::{self, Inventory};
use super::masters::has_departed;
use super::records::{ALL, Records, TRUST, UNFENCED};
use super::{Credentials, blocking};
use crate::Result;

/// The copy of the revocations in the data directory.
const REVOCATIONS_FILE: &str = "revocations";
/// How often the membership and the connections are compared with the records.
const RECORDS_INTERVAL: Duration = Duration::from_secs(1);
/// Longest time between two passes over the certificate directory.
const FILES_INTERVAL: Duration = Duration::from_secs(5);
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// Pause after handling a change, so that a burst of them is handled at once.
const COALESCE: Duration = Duration::from_millis(20);

/// The revocations that the master of `data_dir` knew when it last ran. They apply from before its
/// ports open until it has a quorum.
#[must_use]
pub fn stored_revocations(data_dir: &Path) -> Revocations {
    let path = data_dir.join(REVOCATIONS_FILE);
    let error = match std::fs::read_to_string(&path).map(|text| Revocations::from_text(&text)) {
        Ok(Some(revocations)) => return revocations,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Revocations::default(),
        Ok(None) => "invalid content".to_owned(),
        Err(error) => error.to_string(),
    };
    tracing::warn!(error, path = %path.display(), "failed to read the stored revocations");
    Revocations::default()
}

impl Credentials {
    /// Runs until `cancel`. Failures are logged and retried.
    pub async fn run(self: Arc<Self>, cancel: CancellationToken) {
        tokio::select! {
            () = cancel.cancelled() => {}
            () = Box::pin(self.mirror_records()) => {}
            () = Box::pin(self.store_revocations()) => {}
            () = Box::pin(self.maintain_records()) => {}
            () = Box::pin(self.maintain_files()) => {}
            () = Box::pin(self.run_signer()) => {}
            () = Box::pin(self.gate.tls().clone().follow_files()) => {}
        }
    }

    async fn mirror_records(&self) {
        loop {
            if let Err(error) = self.list_and_watch().await {
                tracing::debug!(%error, "failed to watch the credential records; retrying");
            }
            sleep(RETRY_INTERVAL).await;
        }
    }

    /// Starts with a linearizable read, because a restarted master's state may be older than its
    /// files.
    async fn list_and_watch(&self) -> Result<()> {
        let records = self.list(ALL).await?;
        let mut watcher = self.store.watch(WatchRequest {
            range: KeyRange::prefix(ALL),
            start_revision: records.listed_at + 1,
            ..WatchRequest::default()
        })?;
        self.change_mirror(|mirror| *mirror = records)?;
        loop {
            let events = watcher.next().await?.events;
            if !events.is_empty() {
                self.change_mirror(|mirror| events.into_iter().for_each(|it| mirror.apply(it)))?;
                sleep(COALESCE).await;
            }
        }
    }

    /// Changes the mirror, and updates the gate before anybody is notified.
    fn change_mirror(&self, change: impl FnOnce(&mut Records)) -> Result<()> {
        let mut learned = Ok(());
        self.records.send_modify(|mirror| {
            let mirror = mirror.get_or_insert_default();
            change(mirror);
            if let Some(stored) = mirror.get(TRUST) {
                learned = self.learn_trust(stored);
            }
            let mut revocations = mirror.revocations();
            // Those of a snapshot could lock the restored masters out before they discard them.
            if self.own_trust().is_none() {
                revocations.ids.clear();
            }
            self.gate.set_revocations(revocations);
        });
        learned
    }

    async fn store_revocations(&self) {
        let mut changes = self.records.subscribe();
        let mut stored = Arc::new(stored_revocations(&self.options.data_dir));
        // The sender lives in `self`.
        drop(changes.wait_for(Option::is_some).await);
        loop {
            let current = self.gate.revocations();
            if current != stored {
                let (path, text) =
                    (self.options.data_dir.join(REVOCATIONS_FILE), current.to_text());
                let write = move || quorate_fs_util::replace_file(&path, text.as_bytes(), 0o600);
                if let Ok(Err(error)) = blocking(write).await {
                    tracing::warn!(%error, "failed to store the revocations; retrying");
                    sleep(FILES_INTERVAL).await;
                } else {
                    stored = current;
                }
            } else if changes.changed().await.is_err() {
                return;
            }
        }
    }

    async fn maintain_records(&self) {
        let mut records = self.records.subscribe();
        let mut leadership = self.store.leadership();
        loop {
            if let Err(error) = self.update_records().await {
                tracing::debug!(%error, "failed to update the credential records; retrying");
            }
            self.publish();
            sleep(COALESCE).await;
            tokio::select! {
                Ok(()) = records.changed() => {}
                Ok(()) = leadership.changed() => {}
                () = quorate_host::tick(RECORDS_INTERVAL) => {}
            }
        }
    }

    async fn update_records(&self) -> Result<()> {
        let status = self.store.status();
        let restored = self.is_marked_restored();
        if let Some(term) = status.leadership.ready
            && self.own_trust().is_none()
        {
            Box::pin(self.adopt(term)).await?;
        }
        if self.own_trust().is_none() {
            return Ok(());
        }
        if restored {
            self.clear_marker()?;
        }
        let (changes, departed) = {
            let records = self.records.borrow();
            let Some(records) = records.as_ref() else { return Ok(()) };
            let mut changes = self.observed_nodes(records);
            changes.extend(self.registration(records, &status));
            (changes, has_departed(records, &status))
        };
        self.commit_each(changes, UNFENCED).await?;
        if departed && status.leadership.ready.is_some() {
            self.revoke_departed().await?;
        }
        Ok(())
    }

    async fn maintain_files(&self) {
        let mut trust = self.trust.subscribe();
        let interval = FILES_INTERVAL.min(self.options.lifetime / 10);
        loop {
            if let Err(error) = self.update_files().await {
                tracing::error!(%error, "failed to update the certificate directory");
            }
            // A timeout is the usual reason for the next pass.
            let _ = timeout(interval, trust.changed()).await;
        }
    }

    /// Brings the certificate directory up to date, and loads it.
    pub(super) async fn update_files(&self) -> Result<Inventory> {
        let (mut options, gate) = (self.options.clone(), self.gate.clone());
        options.extra_hosts.extend(self.ipv6_addresses.lock().iter().map(ToString::to_string));
        let trust = self.own_trust().unwrap_or_default();
        let inventory = blocking(move || {
            let inventory = files::reconcile(&options, &trust, &gate.revocations());
            // The master keeps the certificates that it has; `follow_files` reports bad ones.
            if let Err(error) = gate.tls().reload() {
                tracing::debug!(%error, "failed to reload the certificates");
            }
            inventory
        })
        .await?;
        let before = std::mem::replace(&mut *self.inventory.lock(), inventory.clone());
        for problem in inventory.problems.iter().filter(|new| !before.problems.contains(new)) {
            tracing::warn!(problem = problem.text, "failed to update the certificate directory");
        }
        self.publish();
        Ok(inventory)
    }
}
