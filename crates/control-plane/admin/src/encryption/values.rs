//! Passes over all protected values: counting them by key, and rewriting them with the active one.

use std::collections::HashMap;

use bytes::Bytes;
use futures::future::try_join_all;
use quorate_encryption::{PROTECTED_PREFIXES, sealed_with};
use quorate_registry::ActiveKey;
use quorate_store::{
    Compare, Consistency, KeyRange, KeyValue, Op, PutRequest, RangeRequest, StoreError, TxnRequest,
};

use super::{Encryption, key_changed};
use crate::{AdminError, Result};

/// Values that are rewritten at a time.
const CONCURRENCY: usize = 16;
/// Attempts to rewrite one value across conflicts and leader changes.
const MAX_ATTEMPTS: usize = 8;

impl Encryption {
    /// The number of protected values by the ID of their key; "" for plaintext.
    pub(super) async fn count_values(&self) -> Result<HashMap<String, u64>> {
        let mut counts = HashMap::new();
        for key in self.protected_keys().await? {
            if let Some(record) = self.record(&key, Consistency::Serializable).await? {
                *counts.entry(sealed_with(&record.value).unwrap_or_default()).or_default() += 1;
            }
            // Reads of one key never wait, so this would keep its thread.
            tokio::task::coop::consume_budget().await;
        }
        Ok(counts)
    }

    /// Seals every protected value with `active`, and returns how many were not yet. One pass is
    /// enough, because all later writes use `active`.
    pub(super) async fn rewrite_values(&self, active: &ActiveKey) -> Result<u64> {
        let mut rewritten = 0;
        for keys in self.protected_keys().await?.chunks(CONCURRENCY) {
            let writes = Vec::from_iter(keys.iter().map(|key| self.rewrite(key, active)));
            rewritten += try_join_all(writes).await?.into_iter().map(u64::from).sum::<u64>();
        }
        Ok(rewritten)
    }

    async fn rewrite(&self, key: &Bytes, active: &ActiveKey) -> Result<bool> {
        for _ in 0..MAX_ATTEMPTS {
            let record = self.record(key, Consistency::Linearizable).await?;
            let Some(record) = record.filter(|record| sealed_with(&record.value) != active.id)
            else {
                return Ok(false);
            };
            let plain = self.sealer.open(key, record.value).await?;
            let value = self.sealer.seal(active, key, plain).await?;
            let put = PutRequest {
                key: key.clone(),
                value,
                lease: record.lease,
                ..PutRequest::default()
            };
            let compare =
                vec![Compare::mod_revision(key.clone(), record.mod_revision), active.unchanged()];
            let txn = TxnRequest { compare, ..TxnRequest::unconditional([Op::Put(put)]) };
            match self.store.txn(txn).await {
                Ok(response) if response.succeeded => return Ok(true),
                Ok(_) | Err(StoreError::OutcomeUnknown(_)) => {}
                Err(error) => return Err(error.into()),
            }
            if self.sealer.active(Consistency::Linearizable).await? != *active {
                return Err(key_changed());
            }
        }
        Err(AdminError::Unavailable(format!(
            "failed to rewrite {} in {MAX_ATTEMPTS} attempts",
            key.escape_ascii()
        )))
    }

    /// Without the values, which may not fit in memory together.
    async fn protected_keys(&self) -> Result<Vec<Bytes>> {
        let mut keys = Vec::new();
        for prefix in PROTECTED_PREFIXES {
            let request =
                RangeRequest { keys_only: true, ..RangeRequest::new(KeyRange::prefix(prefix)) };
            let found = self.store.range(request, Consistency::Linearizable).await?;
            keys.extend(found.kvs.into_iter().map(|record| record.key));
        }
        Ok(keys)
    }

    async fn record(&self, key: &Bytes, consistency: Consistency) -> Result<Option<KeyValue>> {
        Ok(self.store.range(RangeRequest::key(key.clone()), consistency).await?.kvs.pop())
    }
}
