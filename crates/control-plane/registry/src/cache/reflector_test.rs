//! Tests of the cache's initial list and change history at startup.

use quorate_objects::Selector;
use quorate_store::{CommandKind, CompactRequest, MemoryStore, Store as _, TxnRequest};
use serde_json::Value;

use super::*;
use crate::testing::{TEST_TIMEOUT, config_map};
use crate::{
    Code, DeleteOptions, EventKind, ListOptions, ListRevision, Registry, RegistryError,
    RegistryOptions, WriteOptions,
};

async fn start(store: &Arc<MemoryStore>, watch_ring: usize) -> Registry {
    let options = RegistryOptions { watch_ring, ..RegistryOptions::default() };
    let registry = Registry::start(store.clone(), options, CancellationToken::new());
    registry.wait_synced(TEST_TIMEOUT).await.unwrap();
    registry
}

/// Creates, updates and deletes ConfigMaps. Returns the revisions before the first change and after
/// the last.
async fn live(registry: &Registry) -> (u64, u64) {
    let options = WriteOptions::default();
    registry.ensure_system_objects(Some(1)).await.unwrap();
    let first = registry.create(config_map("a", "x"), &options).await.unwrap().revision;
    registry.create(config_map("b", "x"), &options).await.unwrap();
    registry.update(config_map("a", "y"), &options).await.unwrap();
    registry.update(config_map("a", "z"), &options).await.unwrap();
    let kind = &kinds::CONFIG_MAP;
    let options_of_deletion = DeleteOptions::default();
    registry.delete(kind, "default", "b", &options_of_deletion).await.unwrap();
    let last = registry.create(config_map("b", "x"), &options).await.unwrap().revision;
    registry.cache().wait(last, TEST_TIMEOUT).await.unwrap();
    (first - 1, last)
}

type Seen = (EventKind, u64, Option<Value>);

async fn watched(registry: &Registry, from: u64, to: u64) -> Result<Vec<Seen>, RegistryError> {
    // With a label selector, the event type also depends on the previous object.
    let x = Selector::parse("app in (x, z)").unwrap();
    let mut watcher = registry.watch(Some(&kinds::CONFIG_MAP), None, x, from)?;
    let mut seen = Vec::new();
    while seen.last().is_none_or(|(_, revision, _)| *revision < to) {
        let event = tokio::time::timeout(TEST_TIMEOUT, watcher.next()).await.unwrap()?;
        let value = event.object.map(|object| object.value());
        seen.push((event.kind, event.revision, value));
    }
    Ok(seen)
}

#[tokio::test]
async fn wait_reaches_revision_without_object_changes() {
    let store = MemoryStore::new();
    let registry = start(&store, 1024).await;
    for _ in 0..3 {
        let revision = store.txn(TxnRequest::put("elsewhere", "")).await.unwrap().revision;
        registry.cache().wait(revision, TEST_TIMEOUT).await.unwrap();
        assert_eq!(registry.cache().revision(), revision);
    }
}

#[tokio::test]
async fn serializable_list_uses_applied_revision() {
    let store = MemoryStore::new();
    let registry = start(&store, 1024).await;
    let options = ListOptions::default();
    for _ in 0..3 {
        let revision = store.txn(TxnRequest::put("elsewhere", "")).await.unwrap().revision;
        let list = registry.list(&kinds::POD, None, &options, Consistency::Serializable);
        assert_eq!(list.await.unwrap().revision, revision);
    }
}

#[tokio::test]
async fn startup_loads_change_history() {
    let store = MemoryStore::new();
    let before = start(&store, 1024).await;
    let (from, to) = live(&before).await;
    let after = start(&store, 1024).await;
    let seen = watched(&before, from, to).await.unwrap();
    assert_eq!(watched(&after, from, to).await.unwrap(), seen);
    assert!(seen.iter().any(|(kind, ..)| *kind == EventKind::Deleted), "{seen:?}");
    for revision in from..=to {
        let options = ListOptions { at: ListRevision::Exactly(revision), ..ListOptions::default() };
        let list = async |registry: &Registry| {
            let kind = &kinds::CONFIG_MAP;
            let read = registry.list(kind, None, &options, Consistency::Serializable);
            let list = read.await.unwrap().items.into_iter();
            list.map(|object| (object.revision, object.value())).collect::<Vec<_>>()
        };
        assert_eq!(list(&after).await, list(&before).await, "as of revision {revision}");
    }
}

#[tokio::test]
async fn startup_history_is_bounded_by_compaction_and_capacity() {
    let store = MemoryStore::new();
    let (from, to) = live(&start(&store, 1024).await).await;
    let small = start(&store, 2).await;
    assert_eq!(watched(&small, from, to).await.unwrap_err().code(), Code::Gone);
    assert_eq!(watched(&small, to - 2, to).await.unwrap().len(), 2);
    let compact = CommandKind::Compact(CompactRequest { revision: to - 2 });
    store.propose(compact.into()).await.unwrap();
    let compacted = start(&store, 1024).await;
    assert_eq!(watched(&compacted, from, to).await.unwrap_err().code(), Code::Gone);
    assert_eq!(watched(&compacted, to - 2, to).await.unwrap().len(), 2);
}

#[tokio::test]
async fn startup_history_respects_memory_limit() {
    let store = MemoryStore::new();
    let key = ObjectKey::new(&kinds::CONFIG_MAP, "default", "large").store_key();
    let mut large = config_map("large", "x");
    large["data"]["key"] = "x".repeat(1 << 20).into();
    let (text, mut last) = (large.to_string(), 0);
    for _ in 0..100 {
        last = store.txn(TxnRequest::put(key.clone(), text.clone())).await.unwrap().revision;
    }
    let registry = start(&store, 1024).await;
    assert_eq!(watched(&registry, last - 2, last).await.unwrap().len(), 2);
    assert_eq!(watched(&registry, last - 80, last).await.unwrap_err().code(), Code::Gone);
}

#[test]
fn deletion_drops_pending_write() {
    let key = ObjectKey::new(&kinds::POD, "default", "a").store_key();
    let text = Bytes::from_static(br#"{"metadata":{"name":"a"}}"#);
    let seen = Arc::new(crate::object::scan_metadata(&kinds::POD, &text).unwrap());
    let pending = PendingWrites::default();
    pending.note(key.clone(), text.clone(), seen, None);
    let kv = KeyValue { key: key.clone(), ..KeyValue::default() };
    let event = Event { kind: EventType::Delete, kv, prev_kv: None };
    assert!(change(&event, b"", &pending).is_some());
    assert!(pending.take(&key, &text).is_none());
}

#[tokio::test(start_paused = true)]
async fn idle_history_shrinks() {
    let value = config_map("a", &"x".repeat(30_000));
    let old = Arc::new(Object::from_value(&kinds::CONFIG_MAP, value, 1).unwrap());
    let cache = Arc::new(Cache::new(1000));
    for revision in 1..=600 {
        cache.state.write().history.record(old.kind, revision, Some(Arc::clone(&old)), None);
    }
    assert_eq!(Arc::strong_count(&old), 601);
    let trim = trim_history(Arc::clone(&cache));
    assert!(tokio::time::timeout(Duration::from_secs(70), trim).await.is_err());
    assert!(Arc::strong_count(&old) < 400);
}
