//! Service account token controller: populates each Secret of type
//! `kubernetes.io/service-account-token` with a token for the account that it names. These tokens
//! do not expire and are meant for clients outside the cluster. They are replaced when the signing
//! key is.

use std::sync::Arc;

use async_trait::async_trait;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use quorate_objects::kinds;
use quorate_objects::service_account::{
    KEY_ID, KEY_NAMESPACE, KEY_SECRET, TOKEN_SECRET_TYPE, key_id,
};
use quorate_registry::{Object, ObjectEvent};

use crate::api_access::{ApiAccess, is_signing_key};
use crate::framework::{Context, Controller, ControllerError, Key, Requeue, key_of};

/// Annotations on the Secret. The user sets the account name; the controller adds the account's UID
/// when it writes the token.
const ACCOUNT: &str = "kubernetes.io/service-account.name";
const ACCOUNT_UID: &str = "kubernetes.io/service-account.uid";

/// Populates service account token Secrets. Keys are those Secrets.
pub struct AccountTokens {
    pub context: Arc<Context>,
    pub access: ApiAccess,
}

impl AccountTokens {
    fn keys(&self, namespace: Option<&str>) -> Vec<Key> {
        let secrets = self.context.registry().cache().list(&kinds::SECRET, namespace);
        secrets.iter().filter(|secret| is_ours(secret)).map(|secret| key_of(secret)).collect()
    }

    async fn fill(&self, object: Arc<Object>, account: &Object) -> Result<(), ControllerError> {
        let present = object.typed::<Secret>()?;
        let mut secret = Secret::clone(&present);
        let annotations = secret.metadata.annotations.get_or_insert_default();
        annotations.insert(ACCOUNT_UID.to_owned(), account.uid().to_owned());
        let signing =
            self.context.registry().cache().get(&kinds::SECRET, KEY_NAMESPACE, KEY_SECRET);
        let id = signing.as_ref().and_then(|signing| key_id(&signing.meta));
        let outdated = id.is_some() && id != key_id(&object.meta);
        annotations.extend(id.map(|id| (KEY_ID.to_owned(), id.to_owned())));
        let data = secret.data.get_or_insert_default();
        let mut put = |field: &str, text: &str| {
            data.insert(field.to_owned(), ByteString(text.as_bytes().to_vec()));
        };
        put("namespace", object.namespace());
        // The CA bundle is empty without TLS.
        let bundle = (self.access.ca_certificate)();
        if !bundle.is_empty() {
            put("ca.crt", &bundle);
        }
        if outdated || data.get("token").is_none_or(|token| token.0.is_empty()) {
            let made = (self.access.token)(Arc::clone(&object), account.name().to_owned());
            data.insert("token".to_owned(), ByteString(made.await?.into_bytes()));
        }
        if secret != *present {
            self.context.update(&secret).await?;
        }
        Ok(())
    }
}

#[async_trait]
impl Controller for AccountTokens {
    fn name(&self) -> &'static str {
        "accounttokens"
    }

    fn keys_for_event(&self, event: &ObjectEvent) -> Vec<Key> {
        match &event.object {
            Some(object) if is_ours(object) => vec![key_of(object)],
            Some(object) if is_signing_key(object) => self.keys(None),
            Some(object) if *object.kind == kinds::SERVICE_ACCOUNT => {
                self.keys(Some(object.namespace()))
            }
            _ => Vec::new(),
        }
    }

    fn all_keys(&self) -> Vec<Key> {
        self.keys(None)
    }

    async fn reconcile(&self, key: &Key) -> Result<Requeue, ControllerError> {
        let cache = self.context.registry().cache();
        let secret = cache.get(&kinds::SECRET, &key.namespace, &key.name);
        let Some(secret) = secret.filter(|secret| is_ours(secret) && !secret.is_deleting()) else {
            return Ok(Requeue::Done);
        };
        let annotation = |name: &str| {
            let all = secret.meta.annotations.as_ref();
            all.and_then(|all| all.get(name)).cloned().unwrap_or_default()
        };
        let (name, uid) = (annotation(ACCOUNT), annotation(ACCOUNT_UID));
        match cache.get(&kinds::SERVICE_ACCOUNT, &key.namespace, &name) {
            Some(account) if uid.is_empty() || uid == account.uid() => {
                self.fill(Arc::clone(&secret), &account).await?;
            }
            // The account may be applied after its Secret.
            None if uid.is_empty() => {}
            // The token belongs to a deleted service account.
            _ => self.context.remove(&kinds::SECRET, &secret.meta).await?,
        }
        Ok(Requeue::Done)
    }
}

fn is_ours(object: &Object) -> bool {
    *object.kind == kinds::SECRET && object.field("type") == Some(TOKEN_SECRET_TYPE)
}

#[cfg(test)]
#[path = "account_tokens_test.rs"]
mod tests;
