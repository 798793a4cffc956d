#![allow(clippy::unwrap_used)]

use jsonwebtoken::DecodingKey;
use jsonwebtoken::jwk::JwkSet;
use k8s_openapi::ByteString;
use quorate_registry::{Consistency, RegistryOptions};
use quorate_store::MemoryStore;
use serde_json::json;
use tokio_util::sync::CancellationToken;

use super::*;
use crate::auth::{Auth, issuer_configuration};

/// Verifies a token as an OpenID Connect library does, with only the published documents.
async fn is_verified_by_discovery(registry: &Registry, token: &str) -> bool {
    let keys = Auth::new(registry.clone()).key_set().await.unwrap();
    let keys: JwkSet = serde_json::from_value(keys).unwrap();
    let id = jsonwebtoken::decode_header(token).unwrap().kid.unwrap();
    let mut validation = Validation::new(Algorithm::ES256);
    validation.set_issuer(&[issuer_configuration()["issuer"].as_str().unwrap()]);
    validation.set_audience(&[AUDIENCE]);
    keys.find(&id).is_some_and(|key| {
        let key = DecodingKey::from_jwk(key).unwrap();
        jsonwebtoken::decode::<Claims>(token, &key, &validation).is_ok()
    })
}

/// Sets the current and the previous signing key.
async fn set_keys(registry: &Registry, current: &ByteString, previous: Option<&ByteString>) {
    let change = |secret: &mut Secret| {
        let previous = previous.map(|key| (PREVIOUS_KEY_FIELD.to_owned(), key.clone()));
        let fields = previous.into_iter().chain([(KEY_FIELD.to_owned(), current.clone())]);
        secret.data = Some(fields.collect());
        true
    };
    let options = WriteOptions::default();
    registry.modify(&kinds::SECRET, KEY_NAMESPACE, KEY_SECRET, &options, change).await.unwrap();
    registry.sync_cache(Consistency::Linearizable).await.unwrap();
}

#[tokio::test]
async fn previous_key_verifies_tokens_until_removed() {
    let registry =
        Registry::start(MemoryStore::new(), RegistryOptions::default(), CancellationToken::new());
    registry.sync_cache(Consistency::Linearizable).await.unwrap();
    registry.ensure_system_objects(None).await.unwrap();
    let account = json!({"apiVersion": "v1", "kind": "ServiceAccount",
                         "metadata": {"name": "robot", "namespace": "default"}});
    registry.create(account, &WriteOptions::default()).await.unwrap();
    let [first, second] = [(); 2].map(|()| new_signing_key_secret().unwrap());
    registry.create_typed(&first, &WriteOptions::default()).await.unwrap();
    let [first, second] = [first, second].map(|secret| secret.data.unwrap()[KEY_FIELD].clone());
    let tokens = Tokens::new(registry.clone());
    let wanted = TokenRequest {
        namespace: "default".into(),
        account: "robot".into(),
        ..TokenRequest::default()
    };
    let old = tokens.issue(&wanted, None).await.unwrap().token;

    set_keys(&registry, &second, Some(&first)).await;
    let new = tokens.issue(&wanted, None).await.unwrap().token;
    assert!(tokens.authenticate(&old).is_ok() && tokens.authenticate(&new).is_ok());
    assert!(is_verified_by_discovery(&registry, &old).await);
    assert!(is_verified_by_discovery(&registry, &new).await);
    set_keys(&registry, &second, None).await;
    assert!(!is_verified_by_discovery(&registry, &old).await);
    assert!(is_verified_by_discovery(&registry, &new).await);
    assert!(tokens.authenticate(&old).is_err() && tokens.authenticate(&new).is_ok());
}
