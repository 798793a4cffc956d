//! Certificate revocation by name. Removing a Node revokes its certificates in the same transaction.

use bytes::Bytes;
use quorate_objects::time;
use quorate_store::{Consistency, RangeRequest};

use crate::error::RegistryError;
use crate::registry::Registry;
use crate::txn::TxnBuilder;

/// The issuance and revocation state of a common name. Both fields are creation times of credential
/// IDs, in Unix milliseconds; 0 means none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Issuance {
    /// The newest ID that is known to exist. It makes revocation independent of clock skew.
    pub issued_ms: u64,
    /// IDs that were created at or before this time are revoked.
    pub revoked_ms: u64,
}

impl Issuance {
    /// The store key prefix, followed by the common name.
    pub const PREFIX: &str = "\0quorate/credentials/names/";

    /// The store key of a common name.
    #[must_use]
    pub fn key(common_name: &str) -> String {
        format!("{}{common_name}", Self::PREFIX)
    }

    /// Parses a stored value.
    #[must_use]
    pub fn decode(stored: &[u8]) -> Option<Self> {
        let (issued, revoked) = std::str::from_utf8(stored).ok()?.split_once(' ')?;
        Some(Self { issued_ms: issued.parse().ok()?, revoked_ms: revoked.parse().ok()? })
    }

    /// The value to store.
    #[must_use]
    pub fn encode(self) -> Bytes {
        format!("{} {}", self.issued_ms, self.revoked_ms).into()
    }

    /// The time after which a new ID must be created.
    #[must_use]
    pub fn latest_ms(self) -> u64 {
        self.issued_ms.max(self.revoked_ms)
    }

    /// The record that revokes everything issued so far.
    #[must_use]
    pub fn revoke_all(self) -> Self {
        let now = u64::try_from(time::timestamp().as_millisecond()).unwrap_or_default();
        Self { revoked_ms: self.latest_ms().max(now).max(1), ..self }
    }
}

impl Registry {
    /// Adds the revocation of a node's certificates to the transaction that removes its Node. The
    /// transaction fails, and is built again, if a certificate is issued meanwhile.
    pub(super) async fn revoke_node(
        &self,
        name: &str,
        txn: &mut TxnBuilder,
    ) -> Result<(), RegistryError> {
        let store = &self.inner.store;
        let record = Bytes::from(Issuance::key(&format!("system:node:{name}")));
        let read = store.range(RangeRequest::key(record.clone()), Consistency::Linearizable);
        let found = read.await?.kvs.pop();
        let issuance = found.as_ref().and_then(|kv| Issuance::decode(&kv.value));
        txn.expect(record.clone(), found.map_or(0, |kv| kv.mod_revision));
        txn.put(record, issuance.unwrap_or_default().revoke_all().encode());
        Ok(())
    }
}

#[cfg(test)]
#[path = "revocation_test.rs"]
mod tests;
