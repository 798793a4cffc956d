use jsonwebtoken::DecodingKey;
use jsonwebtoken::jwk::JwkSet;
use k8s_openapi::ByteString;
use quorate_registry::{Consistency, DeleteOptions, RegistryOptions};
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

async fn registry_with_account() -> Registry {
    let registry =
        Registry::start(MemoryStore::new(), RegistryOptions::default(), CancellationToken::new());
    registry.sync_cache(Consistency::Linearizable).await.unwrap();
    registry.ensure_system_objects(None).await.unwrap();
    let account = json!({"apiVersion": "v1", "kind": "ServiceAccount",
                         "metadata": {"name": "robot", "namespace": "default"}});
    registry.create(account, &WriteOptions::default()).await.unwrap();
    registry
}

#[tokio::test]
async fn automatic_token_is_extended_until_pod_deletion() {
    let registry = Box::pin(registry_with_account()).await;
    registry.sync_cache(Consistency::Linearizable).await.unwrap();
    let pod = json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": {"name": "p", "namespace": "default", "finalizers": ["example.com/keep"]},
        "spec": {"serviceAccountName": "robot", "containers": [{"name": "c", "image": "i"}]},
    });
    Box::pin(registry.create(pod, &WriteOptions::default())).await.unwrap();
    let tokens = Tokens::new(registry.clone());
    let automatic = || TokenRequest {
        namespace: "default".into(),
        account: "robot".into(),
        seconds: Some(TOKEN_TTL_SECONDS),
        pod: Some(("p".into(), String::new())),
        ..TokenRequest::default()
    };
    let audiences = vec![AUDIENCE.to_owned(), "vault".to_owned()];
    let mut all = Vec::new();
    for (wanted, lifetime) in [
        (automatic(), EXTENDED_SECONDS),
        (TokenRequest { seconds: None, ..automatic() }, DEFAULT_SECONDS),
        (TokenRequest { pod: None, ..automatic() }, TOKEN_TTL_SECONDS),
        (TokenRequest { audiences, ..automatic() }, TOKEN_TTL_SECONDS),
    ] {
        let issued = Box::pin(tokens.issue(&wanted, None)).await.unwrap();
        registry.sync_cache(Consistency::Linearizable).await.unwrap();
        let claims = tokens.verified(&issued.token).unwrap();
        assert_eq!(claims.exp - claims.iat, lifetime, "{wanted:?}");
        assert_eq!(issued.expires.as_second() - claims.iat, wanted.lifetime());
        all.push(claims);
    }

    let is_valid_after = |seconds: i64| tokens.bound_user(&all[0], all[0].iat + seconds).is_ok();
    assert!(is_valid_after(2 * TOKEN_TTL_SECONDS));
    let options = DeleteOptions::default();
    Box::pin(registry.delete(&kinds::POD, "default", "p", &options)).await.unwrap();
    registry.sync_cache(Consistency::Linearizable).await.unwrap();
    assert!(is_valid_after(TOKEN_TTL_SECONDS) && !is_valid_after(2 * TOKEN_TTL_SECONDS));
}

#[tokio::test]
async fn previous_key_verifies_tokens_until_removed() {
    let registry = Box::pin(registry_with_account()).await;
    let [first, second] = [(); 2].map(|()| key_secret(token_key().unwrap()));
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
