//! Restore commit: reads the cluster's state, stages the plan, and applies it with one fenced command.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_encryption::{ACTIVE_KEY, EncryptionError, Keys, is_protected, sealed_with};
use quorate_proto::v1::RestoreResponse;
use quorate_store::{
    Command, CommandKind, Consistency, KeyRange, RangeRequest, Revision, STAGING_PREFIX,
    SharedStore, StagedChanges, Store, StoreError, Term, TxnRequest, TxnResponse,
};
use ring::rand::{SecureRandom as _, SystemRandom};
use tokio::time::{Instant, sleep};

use super::plan::{Current, Plan, plan};
use super::snapshot::Snapshot;
use super::{Selection, task_failed};
use crate::{AdminError, Result};

/// How often the plan is computed when other writes conflict with it.
const MAX_ATTEMPTS: usize = 5;
/// Limit on the changes, which every master applies in memory and in one batch.
const MAX_CHANGE_BYTES: usize = 256 << 20;
/// Limit on staging them, during which the controllers are stopped.
const STAGING_TIMEOUT: Duration = Duration::from_secs(300);
/// How long a command of unknown outcome is retried. The store remembers its request ID for longer.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(20);
const RESOLVE_DELAY: Duration = Duration::from_millis(250);
/// Minimum number of keys per page, and a limit on pages: the store counts all remaining keys for each.
const MIN_PAGE_SIZE: u64 = 1000;
const MAX_PAGES: u64 = 8;

/// One restore by the leader of `term`.
pub(super) struct Restore {
    pub store: SharedStore,
    pub keys: Keys,
    pub term: Term,
    pub snapshot: Arc<Snapshot>,
    pub selection: Selection,
}

impl Restore {
    /// What a restore would change now.
    pub async fn preview(&self) -> Result<RestoreResponse> {
        Ok(self.prepare().await.map_err(nothing_restored)?.summary)
    }

    /// Restores the snapshot. The controllers must be stopped.
    pub async fn commit(&self) -> Result<RestoreResponse> {
        let result = self.commit_with_retries().await;
        if result.is_err()
            && let Err(error) = discard_staged(&*self.store, self.term).await
        {
            tracing::info!(%error, "failed to delete staged restore data; the leader will retry");
        }
        result.map_err(nothing_restored)
    }

    async fn commit_with_retries(&self) -> Result<RestoreResponse> {
        for _ in 0..MAX_ATTEMPTS {
            let Plan { changes, mut request, summary } = self.prepare().await?;
            request.checksum = self.stage(StagedChanges { changes }, request.base_revision).await?;
            match self.propose(request).await {
                Ok(done) if done.succeeded => {
                    return Ok(RestoreResponse { revision: done.revision, ..summary });
                }
                Ok(_) | Err(AdminError::Store(StoreError::Compacted(_))) => {}
                Err(error) => return Err(error),
            }
        }
        Err(AdminError::Precondition(
            "nothing was restored, because CRDs, role bindings, PVs, namespaces or restored objects \
             kept changing; stop the clients that write them and try again"
                .into(),
        ))
    }

    /// The plan, with sealed values.
    async fn prepare(&self) -> Result<Plan> {
        let mut current = read_current(&*self.store).await?;
        let (snapshot, keys) = (Arc::clone(&self.snapshot), self.keys.clone());
        let selection = self.selection.clone();
        let compute = move || -> Result<Plan> {
            decrypt(&mut current, &keys).map_err(key_failed)?;
            let mut plan = plan(&snapshot, &current, &selection)?;
            let mut bytes = 0;
            for change in &mut plan.changes {
                if let (Some(id), Some(value)) = (&current.active_key, &mut change.value)
                    && is_protected(&change.key)
                {
                    *value = keys.seal(id, &change.key, value).map_err(key_failed)?.into();
                }
                bytes += change.key.len() + change.value.as_ref().map_or(0, Bytes::len);
            }
            if bytes > MAX_CHANGE_BYTES {
                return Err(AdminError::Precondition(format!(
                    "the restore would write {} MiB, and at most {} MiB can be restored in place; \
                     use `quorate init --from-snapshot`",
                    bytes >> 20,
                    MAX_CHANGE_BYTES >> 20
                )));
            }
            Ok(plan)
        };
        quorate_host::spawn_blocking(compute).await.map_err(task_failed)?
    }

    /// Stores the changes, and returns their checksum.
    async fn stage(&self, changes: StagedChanges, base: Revision) -> Result<u64> {
        let deadline = Instant::now() + STAGING_TIMEOUT;
        let (checksum, txns) = changes.into_txns();
        for txn in txns {
            if Instant::now() > deadline {
                let reason = "staging the changes timed out".to_owned();
                return Err(StoreError::Overloaded(reason).into());
            }
            // The values may be plaintext, which must not be stored once encryption is enabled.
            let active = RangeRequest::key(ACTIVE_KEY);
            let active = self.store.range(active, Consistency::Linearizable).await?;
            if active.kvs.first().is_some_and(|record| record.mod_revision > base) {
                let text = "nothing was restored, because the encryption key changed; try again";
                return Err(AdminError::Precondition(text.into()));
            }
            self.store.propose(Command { fence: self.term, ..Command::from(txn) }).await?;
        }
        Ok(checksum)
    }

    /// Proposes the restore command, and retries it under one request ID until its outcome is known.
    async fn propose(&self, request: quorate_store::RestoreRequest) -> Result<TxnResponse> {
        let mut id = [0_u8; 16];
        let no_id = |_| AdminError::Failed("failed to generate a request ID".into());
        SystemRandom::new().fill(&mut id).map_err(no_id)?;
        let request_id = Bytes::copy_from_slice(&id);
        let restore = Command::from(CommandKind::Restore(request));
        let command = Command { fence: self.term, request_id, ..restore };
        let (deadline, mut in_doubt) = (Instant::now() + RESOLVE_TIMEOUT, false);
        loop {
            match self.store.propose(command.clone()).await {
                Ok(result) => return Ok(result.into_txn()?),
                Err(StoreError::OutcomeUnknown(_)) => in_doubt = true,
                // Only a verdict of the state machine proves that no earlier attempt took effect.
                Err(error @ (StoreError::Fenced(_) | StoreError::Compacted(_))) => {
                    return Err(error.into());
                }
                Err(error) if !in_doubt => return Err(error.into()),
                Err(_) => {}
            }
            if Instant::now() > deadline {
                return Err(AdminError::Failed(
                    "the outcome of the restore is unknown: the cluster has either its earlier state \
                     or the restored one; check with `quorate restore --dry-run`, or repeat it"
                        .into(),
                ));
            }
            sleep(RESOLVE_DELAY).await;
        }
    }
}

/// Deletes staged chunks, if there are any.
pub(super) async fn discard_staged(store: &dyn Store, term: Term) -> Result<(), StoreError> {
    let staged = KeyRange::prefix(STAGING_PREFIX);
    let count = RangeRequest { count_only: true, ..RangeRequest::new(staged.clone()) };
    if store.range(count, Consistency::Serializable).await?.count > 0 {
        store.propose(Command { fence: term, ..Command::from(TxnRequest::delete(staged)) }).await?;
    }
    Ok(())
}

/// Reads the state as it is stored.
async fn read_current(store: &dyn Store) -> Result<Current, StoreError> {
    let active = store.range(RangeRequest::key(ACTIVE_KEY), Consistency::Linearizable).await?;
    let active_key = active.kvs.first().map(|kv| String::from_utf8_lossy(&kv.value).into_owned());
    let (revision, incarnation) = (active.revision, store.incarnation());
    let mut current = Current { revision, incarnation, active_key, ..Current::default() };
    let range = KeyRange { key: Bytes::from_static(&[1]), ..KeyRange::all() };
    let mut request = RangeRequest { revision, limit: MIN_PAGE_SIZE, ..RangeRequest::new(range) };
    loop {
        let page = store.range(request.clone(), Consistency::Serializable).await?;
        let last = page.kvs.last().filter(|_| page.more);
        let next = last.map(|last| [&last.key[..], &[0]].concat());
        for kv in page.kvs {
            if kv.lease == 0 {
                current.values.insert(kv.key, kv.value);
            } else {
                current.leased.insert(kv.key);
            }
        }
        let Some(next) = next else { return Ok(current) };
        request.range.key = next.into();
        request.limit = request.limit.max(page.count / MAX_PAGES);
    }
}

fn decrypt(current: &mut Current, keys: &Keys) -> Result<(), EncryptionError> {
    for (key, value) in current.values.iter_mut().filter(|(key, _)| is_protected(key)) {
        if sealed_with(value) != current.active_key {
            current.unsealed.insert(key.clone());
        }
        match keys.open(key, value).map(|plain| Bytes::copy_from_slice(&plain)) {
            Ok(plain) => *value = plain,
            // A restore is the remedy for that: the value differs from the snapshot's.
            Err(EncryptionError::Damaged { .. }) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

fn key_failed(error: EncryptionError) -> AdminError {
    AdminError::Precondition(format!("nothing was restored: {error}"))
}

/// Makes a store error final, so that no client repeats a restore by itself.
fn nothing_restored(error: AdminError) -> AdminError {
    match error {
        AdminError::Store(StoreError::OutcomeUnknown(reason)) => AdminError::Precondition(format!(
            "nothing was restored, because staging failed: {reason}; try again"
        )),
        AdminError::Store(error) => {
            AdminError::Precondition(format!("nothing was restored: {error}"))
        }
        error => error,
    }
}
