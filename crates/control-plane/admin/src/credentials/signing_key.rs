//! The key that signs service account tokens. It is replaced along with the CA.

use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use quorate_objects::kinds;
use quorate_objects::service_account::{
    KEY_FIELD, KEY_ID, KEY_NAMESPACE, KEY_SECRET, PREVIOUS_KEY_FIELD, key_id, key_secret,
};
use quorate_pki::token_key;
use quorate_registry::{Consistency, RegistryError, WriteOptions};

use super::{Credentials, failed};
use crate::Result;

/// What nodes are told of a key that has no ID.
const FIRST_KEY_ID: &str = "initial";

impl Credentials {
    pub(super) fn signing_key_id(&self) -> String {
        let secret = self.registry.cache().get(&kinds::SECRET, KEY_NAMESPACE, KEY_SECRET);
        secret.as_ref().and_then(|secret| key_id(&secret.meta)).unwrap_or(FIRST_KEY_ID).to_owned()
    }

    /// Signs with a new key of this ID from now on, unless that is the current key's. The replaced
    /// key still verifies tokens.
    pub(super) async fn rotate_signing_key(&self, id: &str) -> Result<()> {
        let key = ByteString(token_key().map_err(failed)?);
        self.change_signing_key(|secret| {
            if key_id(&secret.metadata) == Some(id) {
                return false;
            }
            let annotations = secret.metadata.annotations.get_or_insert_default();
            annotations.insert(KEY_ID.to_owned(), id.to_owned());
            let data = secret.data.get_or_insert_default();
            if let Some(replaced) = data.insert(KEY_FIELD.to_owned(), key.clone()) {
                data.insert(PREVIOUS_KEY_FIELD.to_owned(), replaced);
            }
            true
        })
        .await
    }

    /// Invalidates the tokens of the replaced key.
    pub(super) async fn drop_previous_signing_key(&self) -> Result<()> {
        self.change_signing_key(|secret| {
            secret.data.as_mut().and_then(|data| data.remove(PREVIOUS_KEY_FIELD)).is_some()
        })
        .await
    }

    /// Changes the Secret, after creating it if no token has been issued yet.
    async fn change_signing_key(
        &self,
        change: impl FnMut(&mut Secret) -> bool + Send,
    ) -> Result<()> {
        // The signing key is never sent to a webhook.
        let options = WriteOptions { skip_plugins: true, ..WriteOptions::default() };
        let (registry, kind) = (&self.registry, &kinds::SECRET);
        registry.sync_cache(Consistency::Linearizable).await?;
        if registry.cache().get(kind, KEY_NAMESPACE, KEY_SECRET).is_none() {
            let first = key_secret(token_key().map_err(failed)?);
            match Box::pin(registry.create_typed(&first, &options)).await {
                Ok(_) | Err(RegistryError::AlreadyExists { .. }) => {}
                Err(error) => return Err(error.into()),
            }
        }
        let modify = registry.modify::<Secret>(kind, KEY_NAMESPACE, KEY_SECRET, &options, change);
        Box::pin(modify).await?;
        Ok(())
    }
}
