//! Calls that enable encryption at rest and rotate its key. Each can be repeated.

use quorate_proto::v1;
use quorate_proto::v1::encryption_client::EncryptionClient;

use crate::transport::call::RetryPolicy::{Idempotent, Safe};
use crate::transport::call::rpc;
use crate::{Client, ClientError};

impl Client {
    /// The state of encryption at rest, and the keys of the master that answers.
    pub async fn encryption_status(
        &self,
        count_values: bool,
    ) -> Result<v1::EncryptionStatusResponse, ClientError> {
        let request = v1::EncryptionStatusRequest { count_values };
        let what = "read the encryption status";
        self.call(what, Safe, request, rpc!(EncryptionClient::new, status)).await
    }

    /// Appends the keys in `key_text` to the key file of the master that answers.
    pub async fn install_encryption_key(&self, key_text: String) -> Result<(), ClientError> {
        let request = v1::InstallEncryptionKeyRequest { key_text };
        let what = "install the encryption key";
        self.call(what, Idempotent, request, rpc!(EncryptionClient::new, install_key)).await?;
        Ok(())
    }

    /// Makes a key that every master has the one that encrypts new values.
    pub async fn activate_encryption_key(
        &self,
        request: v1::ActivateEncryptionKeyRequest,
    ) -> Result<(), ClientError> {
        let what = "activate the encryption key";
        self.call(what, Idempotent, request, rpc!(EncryptionClient::new, activate)).await.map(drop)
    }

    /// Rewrites every protected value with the active key; returns how many needed it.
    pub async fn reencrypt(&self, key_id: String) -> Result<u64, ClientError> {
        let request = v1::ReencryptRequest { key_id };
        let what = "re-encrypt Secrets";
        let response = self.call(what, Idempotent, request, rpc!(EncryptionClient::new, reencrypt));
        Ok(response.await?.rewritten)
    }

    /// Removes compacted values from the files of the master that answers.
    pub async fn erase_compacted(&self) -> Result<(), ClientError> {
        let request = v1::EraseCompactedRequest {};
        let what = "erase old values";
        self.call(what, Idempotent, request, rpc!(EncryptionClient::new, erase)).await.map(drop)
    }

    /// Records that the active key's activation is complete.
    pub async fn complete_encryption(
        &self,
        request: v1::CompleteEncryptionRequest,
    ) -> Result<(), ClientError> {
        let what = "complete the encryption";
        self.call(what, Idempotent, request, rpc!(EncryptionClient::new, complete)).await.map(drop)
    }
}
