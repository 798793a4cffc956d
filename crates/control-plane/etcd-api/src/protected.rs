//! Validation of Secrets that an administrator writes directly through the etcd API, which stores
//! values verbatim.

use quorate_encryption::{SECRETS_PREFIX, sealed_with};
use quorate_store::{Consistency, Op, PutRequest, TxnRequest};
use tonic::Status;

use crate::Etcd;
use crate::error::store_status;

/// The puts in `txn`, including nested ones, that set a Secret's value.
pub(crate) fn secret_puts(txn: &TxnRequest) -> Vec<PutRequest> {
    let mut puts = Vec::new();
    for op in txn.success.iter().chain(&txn.failure) {
        match &op.op {
            Some(Op::Put(put)) if put.key.starts_with(SECRETS_PREFIX) && !put.ignore_value => {
                puts.push(put.clone());
            }
            Some(Op::Txn(nested)) => puts.extend(secret_puts(nested)),
            _ => {}
        }
    }
    puts
}

impl Etcd {
    /// Rejects plaintext in an encrypted cluster, and ciphertext that uses an inactive key or
    /// belongs to another Secret. A value that cannot be decrypted would stop every master.
    pub(crate) async fn check_secrets(&self, puts: Vec<PutRequest>) -> Result<(), Status> {
        let active = self.sealer.active(Consistency::Linearizable).await.map_err(store_status)?;
        for PutRequest { key, value, .. } in puts {
            if sealed_with(&value) != active.id || self.sealer.open(&key, value).await.is_err() {
                return Err(Status::invalid_argument(format!(
                    "the value of {} does not match the cluster's encryption at rest; write \
                     Secrets through the Kubernetes API",
                    key.escape_ascii()
                )));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
#[path = "protected_test.rs"]
mod tests;
