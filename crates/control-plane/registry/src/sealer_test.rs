use std::sync::Arc;

use quorate_objects::kinds;
use quorate_store::{MemoryStore, Store as _, TxnRequest};
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use super::*;
use crate::txn::{Outcome, TxnBuilder};
use crate::{ObjectKey, Registry, RegistryOptions, WriteOptions};

const KEY: &[u8] = b"/registry/secrets/default/s";

fn new_keys() -> Keys {
    Keys::from_text(&Keys::generate().unwrap()).unwrap()
}

fn master(store: &Arc<MemoryStore>, keys: &Keys) -> Registry {
    let options = RegistryOptions { keys: keys.clone(), ..RegistryOptions::default() };
    Registry::start(store.clone(), options, CancellationToken::new())
}

fn secret(password: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "s", "namespace": "default"},
           "data": {"password": password}})
}

async fn key_of_secret(store: &MemoryStore) -> Option<String> {
    let found = store.range(RangeRequest::key(KEY), Consistency::Linearizable).await.unwrap();
    sealed_with(&found.kvs[0].value)
}

#[tokio::test]
async fn new_cluster_encrypts_secrets_transparently() {
    let (store, keys) = (MemoryStore::new(), new_keys());
    let first = master(&store, &keys);
    first.ensure_system_objects(None).await.unwrap();
    first.create(secret("b2xk"), &WriteOptions::default()).await.unwrap();
    first.update(secret("bmV3"), &WriteOptions::default()).await.unwrap();
    assert_eq!(key_of_secret(&store).await, keys.ids().pop());

    // The first master got the Secret by watch; the second gets it from its initial list.
    for registry in [&first, &master(&store, &keys)] {
        let read = registry.get(&kinds::SECRET, "default", "s", Consistency::Linearizable);
        assert_eq!(read.await.unwrap().value()["data"]["password"], "bmV3");
    }
    let loaded = first.reload(&ObjectKey::new(&kinds::SECRET, "default", "s")).await.unwrap();
    assert_eq!(loaded.object.value()["data"]["password"], "bmV3");

    let mut conflicting = TxnBuilder::default();
    conflicting.expect(KEY.into(), 0);
    conflicting.put(KEY.into(), "{}".into());
    let Outcome::Failed(found) = conflicting.commit(&first.inner.proposer, None).await.unwrap()
    else {
        panic!("the Secret exists");
    };
    assert!(found.get(KEY).unwrap().value.starts_with(b"{"));
}

#[tokio::test]
async fn encrypts_secret_created_before_bootstrap() {
    let (store, keys) = (MemoryStore::new(), new_keys());
    let registry = master(&store, &keys);
    let namespace =
        json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "default"}});
    registry.create(namespace, &WriteOptions::default()).await.unwrap();
    registry.create(secret("b2xk"), &WriteOptions::default()).await.unwrap();
    assert_eq!(key_of_secret(&store).await, keys.ids().pop());
}

#[tokio::test]
async fn existing_cluster_encrypts_only_after_activation() {
    let (store, keys) = (MemoryStore::new(), new_keys());
    master(&store, &Keys::default()).ensure_system_objects(None).await.unwrap();
    let registry = master(&store, &keys);
    registry.ensure_system_objects(None).await.unwrap();
    registry.create(secret("b2xk"), &WriteOptions::default()).await.unwrap();
    assert_eq!(key_of_secret(&store).await, None);

    store.txn(TxnRequest::put(ACTIVE_KEY, keys.ids().remove(0))).await.unwrap();
    registry.update(secret("bmV3"), &WriteOptions::default()).await.unwrap();
    assert_eq!(key_of_secret(&store).await, keys.ids().pop());
}

#[tokio::test]
async fn master_fails_with_missing_key_id() {
    let (store, keys) = (MemoryStore::new(), new_keys());
    let id = keys.ids().remove(0);
    let (founder, running) = (master(&store, &keys), master(&store, &new_keys()));
    founder.ensure_system_objects(None).await.unwrap();
    let refused = running.create(secret("b2xk"), &WriteOptions::default()).await.unwrap_err();
    assert!(refused.to_string().contains(&id), "{refused}");

    founder.create(secret("b2xk"), &WriteOptions::default()).await.unwrap();
    let restarted = master(&store, &Keys::default());
    for registry in [&running, &restarted] {
        assert!(registry.failed().await.contains(&id));
    }
    assert!(!restarted.cache().synced());
}
