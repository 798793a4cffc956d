//! Encryption at rest: seals protected values with the cluster's active key, and opens them.

use std::borrow::Cow;

use bytes::Bytes;
use quorate_encryption::{ACTIVE_KEY, EncryptionError, Keys, is_protected, sealed_with};
use quorate_store::{
    Compare, Consistency, KeyValue, RangeRequest, Revision, SharedStore, StoreError,
};

use crate::error::RegistryError;

/// A snapshot of the store record that names the active encryption key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ActiveKey {
    /// `None`: encryption is not enabled.
    pub id: Option<String>,
    /// The record's revision; 0 if it does not exist.
    pub revision: Revision,
}

impl ActiveKey {
    pub(crate) fn of(record: Option<&KeyValue>) -> Self {
        record.map_or_else(Self::default, |record| Self {
            id: Some(String::from_utf8_lossy(&record.value).into_owned()),
            revision: record.mod_revision,
        })
    }

    /// Every transaction that puts a protected value must have this condition, so that nothing is
    /// written in plaintext or with an old key after another key has been activated.
    #[must_use]
    pub fn unchanged(&self) -> Compare {
        Compare::mod_revision(ACTIVE_KEY, self.revision)
    }
}

/// Seals and opens the protected values of a store. Cheap to clone.
#[derive(Clone)]
pub struct Sealer {
    pub(crate) store: SharedStore,
    pub(crate) keys: Keys,
}

impl Sealer {
    #[must_use]
    pub fn new(store: SharedStore, keys: Keys) -> Self {
        Self { store, keys }
    }

    /// Reads the active key record.
    ///
    /// # Errors
    /// If the store cannot be read.
    pub async fn active(&self, consistency: Consistency) -> Result<ActiveKey, StoreError> {
        let found = self.store.range(RangeRequest::key(ACTIVE_KEY), consistency).await?;
        Ok(ActiveKey::of(found.kvs.first()))
    }

    /// Encrypts `plain` if `key` is protected and encryption is enabled. The write must compare
    /// [`ActiveKey::unchanged`].
    ///
    /// # Errors
    /// If this master lacks the active key.
    pub async fn seal(
        &self,
        active: &ActiveKey,
        key: &[u8],
        plain: Bytes,
    ) -> Result<Bytes, RegistryError> {
        let Some(id) = active.id.as_deref().filter(|_| is_protected(key)) else { return Ok(plain) };
        self.keys.require(id).await?;
        Ok(self.keys.seal(id, key, &plain)?.into())
    }

    /// The plaintext of the value that is stored under `key`.
    ///
    /// # Errors
    /// If this master lacks the value's encryption key, or the value is corrupt.
    pub async fn open(&self, key: &[u8], stored: Bytes) -> Result<Bytes, RegistryError> {
        let Some(id) = sealed_with(&stored).filter(|_| is_protected(key)) else {
            return Ok(stored);
        };
        Box::pin(self.keys.require(&id)).await?;
        Ok(self.keys.open(key, &stored)?.into_owned().into())
    }
}

/// Decrypts a record using only the keys that are already loaded.
pub(crate) fn plaintext<'a>(
    keys: &Keys,
    record: &'a KeyValue,
) -> Result<Cow<'a, [u8]>, EncryptionError> {
    if is_protected(&record.key) {
        keys.open(&record.key, &record.value)
    } else {
        Ok(Cow::Borrowed(&record.value[..]))
    }
}

#[cfg(test)]
#[path = "sealer_test.rs"]
mod tests;
