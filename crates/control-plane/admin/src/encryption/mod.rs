//! Encryption at rest: its status, and the steps that enable it and rotate its key. The leader runs the
//! steps in order, some on every master; the registry does the encrypting.

mod request_cache;
mod values;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_encryption::{ACTIVE_KEY, COMPLETED_KEY, EncryptionError, KeySource, Keys};
use quorate_health::Subject;
use quorate_health::control_plane::{codes, own};
use quorate_metrics::Scrape;
use quorate_proto::v1;
use quorate_registry::{ActiveKey, Sealer};
use quorate_store::{
    Consistency, KeyRange, MemberId, RangeRequest, STAGING_PREFIX, SharedStore, StoreError,
    TxnRequest, WatchRequest,
};
use tokio_util::sync::CancellationToken;

use crate::{AdminError, Result};

/// Prefix of [`ACTIVE_KEY`] and [`COMPLETED_KEY`].
const RECORDS: &[u8] = b"\0quorate/encryption/";
/// How often the key file is checked for the active key.
const FILE_CHECK_INTERVAL: Duration = Duration::from_secs(60);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// One master's part in encryption at rest.
pub struct Encryption {
    store: SharedStore,
    keys: Keys,
    sealer: Sealer,
    /// As applied on this master.
    records: Mutex<Records>,
    /// Why the last reading of the key source failed.
    source_error: Mutex<Option<String>>,
}

#[derive(Clone, Default)]
struct Records {
    active: Option<String>,
    complete: bool,
}

impl Encryption {
    /// `keys` must be those of the master's registry.
    #[must_use]
    pub fn new(store: SharedStore, keys: Keys) -> Arc<Self> {
        let sealer = Sealer::new(Arc::clone(&store), keys.clone());
        let (records, source_error) = (Mutex::default(), Mutex::default());
        Arc::new(Self { store, keys, sealer, records, source_error })
    }

    /// What a joining master must write to its key file; `None` with a command or without keys.
    #[must_use]
    pub fn key_file_text(&self) -> Option<String> {
        let has_keys = !self.keys.ids().is_empty() || self.records.lock().active.is_some();
        (has_keys && self.key_command().is_none()).then(|| self.keys.to_text())
    }

    /// The command that prints the keys, if this master has one.
    #[must_use]
    pub fn key_command(&self) -> Option<String> {
        match self.keys.source() {
            Some(KeySource::Command(command)) => Some(command.clone()),
            _ => None,
        }
    }

    /// Reads the key source again, and describes it and the cluster's state.
    ///
    /// # Errors
    /// Without a quorum.
    pub async fn status(&self, count_values: bool) -> Result<v1::EncryptionStatusResponse> {
        self.reload().await;
        let records = self.read_records(Consistency::Linearizable).await?;
        let values = if count_values { self.count_values().await? } else { HashMap::new() };
        Ok(v1::EncryptionStatusResponse {
            active_key: records.active.unwrap_or_default(),
            complete: records.complete,
            key_ids: self.keys.ids(),
            key_file: match self.keys.source() {
                Some(KeySource::File(path)) => path.display().to_string(),
                _ => String::new(),
            },
            key_command: self.key_command().is_some(),
            source_error: self.source_error.lock().clone().unwrap_or_default(),
            values,
        })
    }

    /// Appends the keys in `text` to this master's key file.
    ///
    /// # Errors
    /// For invalid text; when there is no file, or it cannot be written.
    pub async fn install_key(&self, text: &str) -> Result<()> {
        let new = Keys::from_text(text).map_err(|e| AdminError::Invalid(e.to_string()))?;
        self.keys.append(&new).await.map_err(|error| match error {
            EncryptionError::NoFile => AdminError::Precondition(error.to_string()),
            _ => AdminError::Failed(format!(
                "{error}; the master must be able to write the file and its directory"
            )),
        })
    }

    /// Makes `id` the active key, if `previous` is ("": none). `members` are known to have it.
    ///
    /// # Errors
    /// [`AdminError::Precondition`] when a master may lack the key, and when another key is active;
    /// those of the store.
    pub async fn activate(&self, id: &str, previous: &str, members: &[MemberId]) -> Result<()> {
        let active = self.sealer.active(Consistency::Linearizable).await?;
        if active.id.as_deref() == Some(id) {
            return Ok(());
        }
        if active.id.as_deref().unwrap_or_default() != previous {
            return Err(key_changed());
        }
        self.require_all(members)?;
        self.keys.require(id).await.map_err(|e| AdminError::Precondition(e.to_string()))?;
        let mut txn = TxnRequest::put(ACTIVE_KEY, id.to_owned());
        // It may name this very key, if an unfinished rotation is being undone.
        txn.success.extend(TxnRequest::delete(KeyRange::single(COMPLETED_KEY)).success);
        self.commit_if_active(&active, txn).await?;
        tracing::info!(key = id, "activated an encryption key");
        Ok(())
    }

    /// Rewrites every protected value with the active key `id`, and removes the earlier copies from
    /// the replicated state. Returns how many it rewrote.
    ///
    /// # Errors
    /// [`AdminError::Precondition`] when another key is active; when a value cannot be opened;
    /// those of the store.
    pub async fn reencrypt(&self, id: &str) -> Result<u64> {
        let active = self.require_active(id).await?;
        let rewritten = self.rewrite_values(&active).await?;
        // What a restore has staged under the earlier key can no longer be committed.
        self.store.txn(TxnRequest::delete(KeyRange::prefix(STAGING_PREFIX))).await?;
        request_cache::evict_stale_values(&*self.store, id).await?;
        let revision = self.store.read_revision().await?;
        match self.store.compact(revision, false).await {
            Ok(_) | Err(StoreError::Compacted(_)) => Ok(rewritten),
            Err(error) => Err(error.into()),
        }
    }

    /// Removes from this master's files what was compacted before the call.
    ///
    /// # Errors
    /// Those of the store.
    pub async fn erase(&self) -> Result<()> {
        self.store.read_revision().await?;
        Ok(self.store.erase_compacted().await?)
    }

    /// Records that only `id` is in use, and that `members` have erased the earlier copies.
    ///
    /// # Errors
    /// [`AdminError::Precondition`] when another key is active or a member is missing; those of
    /// the store.
    pub async fn complete(&self, id: &str, members: &[MemberId]) -> Result<()> {
        let active = self.require_active(id).await?;
        self.require_all(members)?;
        self.commit_if_active(&active, TxnRequest::put(COMPLETED_KEY, id.to_owned())).await
    }

    /// Adds the active key and findings to a master's status.
    pub fn report(&self, status: &mut v1::StatusResponse) {
        let Records { active: Some(id), complete } = self.records.lock().clone() else { return };
        if !complete {
            let cause = format!(
                "encryption with key {id} is unfinished, so masters' disks may hold older copies \
                 of Secrets"
            );
            own::report(status, codes::ENCRYPTION_UNFINISHED.finding(Subject::cluster(), cause));
        }
        let error = self.source_error.lock().clone();
        let error = error.or_else(|| {
            let source = self.keys.source().filter(|_| !self.keys.ids().contains(&id))?;
            Some(format!("the active encryption key {id} is not in {source}"))
        });
        if let Some(error) = error {
            let cause = format!("master {} could not restart: {error}", status.name);
            let subject = Subject::master(&status.name);
            own::report(status, codes::ENCRYPTION_KEY_MISSING.finding(subject, cause));
        }
        status.encryption_key = id;
    }

    /// Adds `quorate_encryption_enabled`.
    pub fn write_metrics(&self, scrape: &mut Scrape) {
        let enabled = u8::from(self.records.lock().active.is_some());
        scrape.gauge("quorate_encryption_enabled", "1 if Secrets are encrypted at rest.", enabled);
    }

    /// Keeps what [`Self::report`] shows current, until `cancel`. Failures are retried.
    pub async fn run(self: Arc<Self>, cancel: CancellationToken) {
        let records = async {
            loop {
                if let Err(error) = self.follow_records().await {
                    tracing::debug!(%error, "failed to watch the encryption records; retrying");
                }
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
        };
        // A command may be slow or billed, so it runs only when it is needed.
        let file = async {
            while matches!(self.keys.source(), Some(KeySource::File(_))) {
                tokio::time::sleep(FILE_CHECK_INTERVAL).await;
                self.reload().await;
            }
        };
        cancel.run_until_cancelled(futures::future::join(records, file)).await;
    }

    async fn follow_records(&self) -> Result<()> {
        let range = KeyRange::prefix(RECORDS);
        let mut watcher = self.store.watch(WatchRequest { range, ..WatchRequest::default() })?;
        loop {
            let records = self.read_records(Consistency::Serializable).await?;
            *self.records.lock() = records;
            while watcher.next().await?.events.is_empty() {}
        }
    }

    async fn read_records(&self, consistency: Consistency) -> Result<Records> {
        let found = self.store.range(RangeRequest::new(KeyRange::prefix(RECORDS)), consistency);
        let found = found.await?.kvs;
        let value = |key: &[u8]| {
            let record = found.iter().find(|record| record.key == key)?;
            Some(String::from_utf8_lossy(&record.value).into_owned())
        };
        let active = value(ACTIVE_KEY);
        Ok(Records { complete: active.is_some() && active == value(COMPLETED_KEY), active })
    }

    async fn reload(&self) {
        let error = self.keys.reload().await.err().map(|error| error.to_string());
        *self.source_error.lock() = error;
    }

    async fn require_active(&self, id: &str) -> Result<ActiveKey> {
        let active = self.sealer.active(Consistency::Linearizable).await?;
        if active.id.as_deref() == Some(id) { Ok(active) } else { Err(key_changed()) }
    }

    fn require_all(&self, members: &[MemberId]) -> Result<()> {
        let all = self.store.status().members;
        match all.iter().find(|status| !members.contains(&status.member.id)) {
            None => Ok(()),
            Some(missed) => Err(AdminError::Precondition(format!(
                "master {} has joined meanwhile; run the command again",
                missed.member.name
            ))),
        }
    }

    async fn commit_if_active(&self, active: &ActiveKey, mut txn: TxnRequest) -> Result<()> {
        txn.compare.push(active.unchanged());
        if self.store.txn(txn).await?.succeeded { Ok(()) } else { Err(key_changed()) }
    }
}

fn key_changed() -> AdminError {
    let text = "the active encryption key has changed meanwhile; see `quorate encryption status`";
    AdminError::Precondition(text.to_owned())
}

#[cfg(test)]
#[path = "encryption_test.rs"]
mod tests;
