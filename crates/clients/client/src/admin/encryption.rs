//! Calls that enable encryption at rest and rotate its key. Each can be repeated.

use quorate_proto::v1;
use quorate_proto::v1::encryption_client::EncryptionClient;

use crate::transport::call::{RetryPolicy, call};
use crate::{Client, ClientError};

impl Client {
    /// The state of encryption at rest, and the keys of the master that answers.
    ///
    /// # Errors
    /// What every call can meet; `Unimplemented` from an older release.
    pub async fn encryption_status(
        &self,
        count_values: bool,
    ) -> Result<v1::EncryptionStatusResponse, ClientError> {
        let request = v1::EncryptionStatusRequest { count_values };
        let what = "read the encryption status";
        let done =
            call(&self.pool, &self.options, what, RetryPolicy::Safe, request, |c, r| async {
                EncryptionClient::new(c).status(r).await
            });
        done.await
    }

    /// Appends the keys in `key_text` to the key file of the master that answers.
    ///
    /// # Errors
    /// What every call can meet; `Unimplemented` from an older release.
    pub async fn install_encryption_key(&self, key_text: String) -> Result<(), ClientError> {
        let request = v1::InstallEncryptionKeyRequest { key_text };
        let what = "install the encryption key";
        let done =
            call(&self.pool, &self.options, what, RetryPolicy::Idempotent, request, |c, r| async {
                EncryptionClient::new(c).install_key(r).await
            });
        done.await.map(drop)
    }

    /// Makes a key that every master has the one that encrypts new values.
    ///
    /// # Errors
    /// What every call can meet; `Unimplemented` from an older release.
    pub async fn activate_encryption_key(
        &self,
        request: v1::ActivateEncryptionKeyRequest,
    ) -> Result<(), ClientError> {
        let what = "activate the encryption key";
        let done =
            call(&self.pool, &self.options, what, RetryPolicy::Idempotent, request, |c, r| async {
                EncryptionClient::new(c).activate(r).await
            });
        done.await.map(drop)
    }

    /// Rewrites every protected value with the active key; returns how many needed it.
    ///
    /// # Errors
    /// What every call can meet; `Unimplemented` from an older release.
    pub async fn reencrypt(&self, key_id: String) -> Result<u64, ClientError> {
        let request = v1::ReencryptRequest { key_id };
        let what = "re-encrypt Secrets";
        let done =
            call(&self.pool, &self.options, what, RetryPolicy::Idempotent, request, |c, r| async {
                EncryptionClient::new(c).reencrypt(r).await
            });
        Ok(done.await?.rewritten)
    }

    /// Removes compacted values from the files of the master that answers.
    ///
    /// # Errors
    /// What every call can meet; `Unimplemented` from an older release.
    pub async fn erase_compacted(&self) -> Result<(), ClientError> {
        let request = v1::EraseCompactedRequest {};
        let what = "erase old values";
        let done =
            call(&self.pool, &self.options, what, RetryPolicy::Idempotent, request, |c, r| async {
                EncryptionClient::new(c).erase(r).await
            });
        done.await.map(drop)
    }

    /// Records that the active key's activation is complete.
    ///
    /// # Errors
    /// What every call can meet; `Unimplemented` from an older release.
    pub async fn complete_encryption(
        &self,
        request: v1::CompleteEncryptionRequest,
    ) -> Result<(), ClientError> {
        let what = "complete the encryption";
        let done =
            call(&self.pool, &self.options, what, RetryPolicy::Idempotent, request, |c, r| async {
                EncryptionClient::new(c).complete(r).await
            });
        done.await.map(drop)
    }
}
