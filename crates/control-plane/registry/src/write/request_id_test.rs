use quorate_objects::kinds;
use quorate_store::{MemoryStore, SharedStore};
use serde_json::{Value, json};

use super::*;
use crate::options::{DeleteOptions, RegistryOptions, WriteOptions};

/// Two masters on one store.
async fn masters() -> (SharedStore, [Registry; 2]) {
    let store: SharedStore = MemoryStore::new();
    let start = || {
        Registry::start(Arc::clone(&store), RegistryOptions::default(), CancellationToken::new())
    };
    let masters = [start(), start()];
    masters[0].ensure_system_objects(None).await.unwrap();
    (store, masters)
}

fn keyed(key: u8) -> WriteOptions {
    WriteOptions { request_id: Some(RequestId::new(&[key], false)), ..WriteOptions::default() }
}

fn secret(mut metadata: Value, password: &str) -> Value {
    metadata["namespace"] = json!("default");
    json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "data": {"p": password}})
}

async fn records(store: &SharedStore) -> Vec<KeyValue> {
    let all = RangeRequest::new(KeyRange::prefix(PREFIX));
    store.range(all, Consistency::Linearizable).await.unwrap().kvs
}

#[tokio::test]
async fn repeated_create_generates_one_name() {
    let (store, [one, other]) = masters().await;
    let new = || secret(json!({"generateName": "s-"}), "b25l");
    let (first, second) = (keyed(1), keyed(1));
    let (a, b) = tokio::join!(one.create(new(), &first), other.create(new(), &second));
    let (a, b) = (a.unwrap(), b.unwrap());
    assert_eq!(a.value(), b.value());
    assert_ne!(one.create(new(), &keyed(2)).await.unwrap().name(), a.name());
    let record = records(&store).await.remove(0);
    assert_eq!(record.value, format!("c/registry/secrets/default/{}", a.name()));
}

#[tokio::test]
async fn retry_replays_first_result_after_later_writes() {
    let (_store, [one, other]) = masters().await;
    let named = |password| secret(json!({"name": "s"}), password);
    let created = one.create(named("b25l"), &keyed(1)).await.unwrap();
    let updated = one.update(named("dHdv"), &keyed(2)).await.unwrap();
    let delete = || DeleteOptions { request_id: keyed(3).request_id, ..DeleteOptions::default() };
    let deleted = one.delete(&kinds::SECRET, "default", "s", &delete()).await.unwrap();
    let successor = one.create(named("bmV3"), &WriteOptions::default()).await.unwrap();

    assert_eq!(other.create(named("b25l"), &keyed(1)).await.unwrap().value(), created.value());
    assert_eq!(other.update(named("dHdv"), &keyed(2)).await.unwrap().value(), updated.value());
    let again = other.delete(&kinds::SECRET, "default", "s", &delete()).await.unwrap();
    assert_eq!((again.gone, again.object.value()), (true, deleted.object.value()));
    let now = other.get(&kinds::SECRET, "default", "s", Consistency::Linearizable).await.unwrap();
    assert_eq!(now.revision, successor.revision);
}

#[tokio::test]
async fn failed_request_can_be_retried() {
    let (_store, [one, _]) = masters().await;
    let named = |password| secret(json!({"name": "s"}), password);
    assert!(one.update(named("dHdv"), &keyed(1)).await.unwrap_err().is_not_found());
    one.create(named("b25l"), &WriteOptions::default()).await.unwrap();
    assert_eq!(one.update(named("dHdv"), &keyed(1)).await.unwrap().value()["data"]["p"], "dHdv");
}

#[tokio::test]
async fn retry_after_compaction_is_not_reapplied() {
    let (store, [one, _]) = masters().await;
    let named = |name, password| secret(json!({"name": name}), password);
    let kept = one.create(named("kept", "b25l"), &keyed(1)).await.unwrap();
    one.create(named("changed", "b25l"), &keyed(2)).await.unwrap();
    let last = one.update(named("changed", "dHdv"), &WriteOptions::default()).await.unwrap();
    store.compact(last.revision, false).await.unwrap();
    assert_eq!(one.create(named("kept", "b25l"), &keyed(1)).await.unwrap().uid(), kept.uid());
    let error = one.create(named("changed", "b25l"), &keyed(2)).await.unwrap_err();
    assert!(error.to_string().contains("was applied at revision"), "{error}");
}

#[tokio::test]
async fn only_old_records_expire() {
    let (store, [one, _]) = masters().await;
    let new = || secret(json!({"generateName": "s-"}), "b25l");
    let old = one.create(new(), &keyed(1)).await.unwrap();
    let young = one.create(new(), &keyed(2)).await.unwrap();
    let term = store.leadership().borrow().term;
    let mut revisions = VecDeque::from([young.revision; INTERVALS_KEPT - 1]);
    one.sweep(&revisions, term).await.unwrap();
    assert_eq!(records(&store).await.len(), 2);
    revisions.push_back(old.revision);
    one.sweep(&revisions, term).await.unwrap();
    let left: Vec<_> = records(&store).await.iter().map(|record| record.mod_revision).collect();
    assert_eq!(left, [young.revision]);
}

#[tokio::test]
async fn no_op_retry_blocks_delayed_attempt() {
    let (_store, [frozen, other]) = masters().await;
    let named = |password| secret(json!({"name": "s"}), password);
    let retry = |key| WriteOptions { request_id: Some(RequestId::new(&[key], true)), ..keyed(key) };
    let (concluded, overtaken) = (retry(1), retry(2));
    for options in [&concluded, &overtaken] {
        assert!(other.update(named("b2xk"), options).await.unwrap_err().is_not_found());
    }
    other.conclude(concluded.request_id.as_ref()).await.unwrap();
    other.create(named("bmV3"), &WriteOptions::default()).await.unwrap();

    let error = frozen.update(named("b2xk"), &keyed(1)).await.unwrap_err();
    assert!(error.to_string().contains("without effect"), "{error}");
    frozen.update(named("b2xk"), &keyed(2)).await.unwrap();
    assert!(other.conclude(overtaken.request_id.as_ref()).await.unwrap_err().retryable());
}
