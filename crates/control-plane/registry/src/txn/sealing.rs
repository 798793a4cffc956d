//! Encryption on the write path: seals the protected values that a transaction puts, and opens those
//! that it returns.

use bytes::Bytes;
use quorate_encryption::{ACTIVE_KEY, COMPLETED_KEY, PROTECTED_PREFIXES, is_protected};
use quorate_objects::kinds;
use quorate_store::{
    Compare, Consistency, KeyRange, Op, OpResult, RangeRequest, RequestOp, Term, TxnRequest,
    TxnResponse,
};

use super::proposer::{Conditions, Proposer};
use crate::error::RegistryError;
use crate::object::ObjectKey;
use crate::sealer::{ActiveKey, Sealer};

/// Maximum attempts of a transaction while the active key keeps changing.
const MAX_ATTEMPTS: usize = 4;

/// A [`Proposer`] whose callers see only plaintext. Transactions must not be nested.
pub(crate) struct SealingProposer {
    pub proposer: Proposer,
    pub sealer: Sealer,
}

impl SealingProposer {
    /// Like [`Proposer::propose`], but encrypts and decrypts protected values.
    pub async fn propose(
        &self,
        txn: TxnRequest,
        conditions: Conditions,
    ) -> Result<TxnResponse, RegistryError> {
        let protected = |op: &RequestOp| match &op.op {
            Some(Op::Put(put)) => is_protected(&put.key),
            _ => false,
        };
        let mut response = if txn.success.iter().any(protected) {
            Box::pin(self.propose_sealed(txn, conditions)).await?
        } else {
            self.proposer.propose(txn, conditions).await?
        };
        if !response.succeeded {
            Box::pin(self.open(&mut response)).await?;
        }
        Ok(response)
    }

    async fn propose_sealed(
        &self,
        txn: TxnRequest,
        conditions: Conditions,
    ) -> Result<TxnResponse, RegistryError> {
        // A stale read is safe: the comparison fails and returns the current record.
        let mut active = self.sealer.active(Consistency::Serializable).await?;
        if active.id.is_none() && !self.sealer.keys.ids().is_empty() {
            self.encrypt_new_cluster(conditions.fence).await?;
            // Plaintext would enter the Raft log even if the comparison failed.
            active = self.sealer.active(Consistency::Linearizable).await?;
        }
        for _ in 0..MAX_ATTEMPTS {
            let mut sealed = txn.clone();
            for op in &mut sealed.success {
                if let Some(Op::Put(put)) = &mut op.op {
                    put.value = self.sealer.seal(&active, &put.key, put.value.clone()).await?;
                }
            }
            sealed.compare.push(active.unchanged());
            sealed.failure.push(Op::Range(RangeRequest::key(ACTIVE_KEY)).into());
            let mut response = self.proposer.propose(sealed, conditions).await?;
            if response.succeeded {
                return Ok(response);
            }
            let Some(OpResult::Range(found)) = response.responses.pop().and_then(|r| r.result)
            else {
                return Err(RegistryError::Internal("store response is missing a result".into()));
            };
            let current = ActiveKey::of(found.kvs.first());
            if current == active {
                return Ok(response);
            }
            active = current;
        }
        Err(RegistryError::contended())
    }

    async fn open(&self, response: &mut TxnResponse) -> Result<(), RegistryError> {
        for op in &mut response.responses {
            let Some(OpResult::Range(found)) = &mut op.result else { continue };
            for record in &mut found.kvs {
                record.value = self.sealer.open(&record.key, record.value.clone()).await?;
            }
        }
        Ok(())
    }

    /// Activates this master's first key if the cluster is new: it has no system namespaces and no
    /// protected value. An existing cluster is left alone, because its backups would begin to need a
    /// key that its operator does not know of.
    pub async fn encrypt_new_cluster(&self, fence: Option<Term>) -> Result<(), RegistryError> {
        let Sealer { store, keys } = &self.sealer;
        let Some(id) = keys.ids().into_iter().next() else { return Ok(()) };
        let system = ObjectKey::new(&kinds::NAMESPACE, "", "kube-system").store_key();
        let found = store.range(RangeRequest::key(system.clone()), Consistency::Serializable);
        if !found.await?.kvs.is_empty() {
            return Ok(());
        }
        let mut txn = TxnRequest::put(ACTIVE_KEY, id.clone());
        txn.success.extend(TxnRequest::put(COMPLETED_KEY, id.clone()).success);
        txn.compare = vec![Compare::mod_revision(system, 0), ActiveKey::default().unchanged()];
        for prefix in PROTECTED_PREFIXES {
            let absent = Compare::mod_revision(Bytes::new(), 0);
            txn.compare.push(Compare { range: KeyRange::prefix(prefix), ..absent });
        }
        if self.proposer.propose(txn, Conditions { fence, essential: true }).await?.succeeded {
            tracing::info!(key = id, "enabled encryption at rest for the new cluster");
        }
        Ok(())
    }
}
