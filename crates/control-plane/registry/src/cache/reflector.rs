//! Reflector: the task that keeps the cache in sync by listing and then watching the store.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use quorate_encryption::{EncryptionError, Keys};
use quorate_objects::{custom, kinds};
use quorate_store::{
    Consistency, Event, EventType, KeyRange, KeyValue, RangeRequest, SharedStore, StoreError,
    WatchRequest,
};
use tokio_util::sync::CancellationToken;

use crate::cache::history::{MAX_BYTES, retained_bytes};
use crate::cache::pending_writes::PendingWrites;
use crate::cache::prefetch::Prefetcher;
use crate::cache::{Cache, HistoricChange};
use crate::object::partial_decode::ScannedObject;
use crate::object::{Object, ObjectKey, PREFIX};
use crate::sealer::{Sealer, plaintext};

/// Minimum number of keys per page of a list.
const MIN_PAGE_SIZE: u64 = 1000;
/// Limit on the pages after the first, because the store counts all remaining keys for each page.
const MAX_PAGES: u64 = 8;
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
const TRIM_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Debug, thiserror::Error)]
enum SyncError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Encryption(#[from] EncryptionError),
}

/// Runs until cancelled. Store errors are logged and retried, and cache reads time out meanwhile.
/// Returns an error if a Secret cannot be decrypted, because a cache without it would report the
/// Secret as deleted.
pub(crate) async fn run(
    Sealer { store, keys }: Sealer,
    cache: Arc<Cache>,
    pending_writes: Arc<PendingWrites>,
    cancel: CancellationToken,
) -> Result<(), EncryptionError> {
    let prefetcher = Prefetcher::start(cancel.clone());
    // Task "history trimmer": exits on `cancel`.
    tokio::spawn(cancel.clone().run_until_cancelled_owned(trim_history(Arc::clone(&cache))));
    let mut listed = false;
    loop {
        let step = async {
            if !listed {
                relist(&store, &keys, &cache, &prefetcher).await?;
                listed = true;
            }
            follow(&store, &keys, &cache, &pending_writes, &prefetcher).await
        };
        let result = tokio::select! {
            () = cancel.cancelled() => return Ok(()),
            result = step => result,
        };
        match result {
            Ok(()) => {}
            // The store reports and repairs its own damage.
            Err(SyncError::Store(StoreError::Corrupt(_))) => {}
            Err(SyncError::Store(error)) => {
                if matches!(error, StoreError::Compacted(_)) {
                    listed = false;
                }
                tracing::warn!(%error, "failed to sync the watch cache from the store; retrying");
            }
            // The key source may have gained the key since it was last read.
            Err(SyncError::Encryption(EncryptionError::MissingKey { id, .. })) => {
                keys.require(&id).await?;
            }
            Err(SyncError::Encryption(error)) => return Err(error),
        }
        tokio::select! {
            () = cancel.cancelled() => return Ok(()),
            () = tokio::time::sleep(RETRY_INTERVAL) => {}
        }
    }
}

/// Lets the history shrink after a burst, even if no change follows.
async fn trim_history(cache: Arc<Cache>) {
    loop {
        tokio::time::sleep(TRIM_INTERVAL).await;
        cache.state.write().history.trim(tokio::time::Instant::now());
    }
}

async fn relist(
    store: &SharedStore,
    keys: &Keys,
    cache: &Cache,
    prefetcher: &Prefetcher,
) -> Result<(), SyncError> {
    load_crds(store).await?;
    let everything = KeyRange::prefix(PREFIX);
    let mut request = RangeRequest { limit: MIN_PAGE_SIZE, ..RangeRequest::new(everything) };
    let mut list = BTreeMap::new();
    loop {
        // Later pages are read at the first page's revision.
        let page = store.range(request.clone(), Consistency::Serializable).await?;
        if request.revision == 0 {
            request.revision = page.revision;
            request.limit = MIN_PAGE_SIZE.max(page.count / MAX_PAGES);
        }
        for kv in &page.kvs {
            if let Some((key, object)) = decode(&kv.key, &plaintext(keys, kv)?, kv.mod_revision) {
                prefetcher.note(&object);
                list.insert(key, object);
            }
        }
        let Some(last) = page.kvs.last().filter(|_| page.more) else { break };
        let next = [last.key.as_ref(), &[0]].concat();
        request.range.key = Bytes::from(next);
    }
    if !cache.synced() {
        let loaded = history(store, keys, &list, request.revision, cache.capacity()).await;
        let (floor, history) = match loaded {
            // Only old values need the missing key. Start without history; watchers that need it
            // relist.
            Err(SyncError::Encryption(_)) => (request.revision, Vec::new()),
            loaded => loaded?,
        };
        cache.begin(request.revision, list, floor, history);
        return Ok(());
    }
    for old in cache.list(&kinds::CUSTOM_RESOURCE_DEFINITION, None) {
        if !list.contains_key(&old.key()) {
            custom::unregister(old.name());
        }
    }
    cache.reset(request.revision, list);
    Ok(())
}

/// Loads the changes that led to the first list, so that watches can resume after a restart or from
/// another master. Returns them with the revision after which they begin.
async fn history(
    store: &SharedStore,
    keys: &Keys,
    list: &BTreeMap<ObjectKey, Arc<Object>>,
    revision: u64,
    capacity: usize,
) -> Result<(u64, Vec<HistoricChange>), SyncError> {
    let oldest = revision.saturating_sub(u64::try_from(capacity).unwrap_or(u64::MAX));
    let mut floor = oldest.max(store.status().compact_revision).min(revision);
    loop {
        if let Some(changes) = read_changes(store, keys, list, floor, revision).await? {
            return Ok((floor, changes));
        }
        // Halving bounds the work at startup, however much was written.
        floor += (revision - floor).div_ceil(2);
    }
}

/// The changes after `floor` up to `revision`; `None` if they exceed the history's memory limit.
async fn read_changes(
    store: &SharedStore,
    keys: &Keys,
    list: &BTreeMap<ObjectKey, Arc<Object>>,
    floor: u64,
    revision: u64,
) -> Result<Option<Vec<HistoricChange>>, SyncError> {
    let mut watcher = store.watch(WatchRequest {
        range: KeyRange::prefix(PREFIX),
        start_revision: floor + 1,
        prev_kv: true,
        ..WatchRequest::default()
    })?;
    let (mut history, mut reached, mut bytes) = (Vec::new(), floor, 0);
    // A change's old value is the previous change's new value, so reuse the decoded object.
    let mut newest: HashMap<ObjectKey, Arc<Object>> = HashMap::new();
    while reached < revision {
        let batch = watcher.next().await?;
        reached = batch.revision;
        for event in batch.events.iter().filter(|event| event.kv.mod_revision <= revision) {
            // Skip keys of kinds that are no longer served.
            let Some(key) = ObjectKey::parse(&event.kv.key) else { continue };
            let at = |kv: Option<&KeyValue>| -> Result<Option<Arc<Object>>, EncryptionError> {
                let Some(kv) = kv else { return Ok(None) };
                let mut known = [newest.get(&key), list.get(&key)].into_iter().flatten();
                if let Some(known) = known.find(|object| object.revision == kv.mod_revision) {
                    return Ok(Some(Arc::clone(known)));
                }
                let plain = plaintext(keys, kv)?;
                Ok(Object::decode(key.kind, &plain, kv.mod_revision).ok().map(Arc::new))
            };
            let old = at(event.prev_kv.as_ref())?;
            let new = at((event.kind == EventType::Put).then_some(&event.kv))?;
            bytes += retained_bytes(old.as_deref());
            if bytes > MAX_BYTES {
                return Ok(None);
            }
            match &new {
                Some(object) => newest.insert(key.clone(), Arc::clone(object)),
                None => newest.remove(&key),
            };
            if old.is_some() || new.is_some() {
                let revision = event.kv.mod_revision;
                history.push(HistoricChange { kind: key.kind, revision, old, new });
            }
        }
    }
    Ok(Some(history))
}

/// Registers all CRDs, without which the keys of custom resources cannot be parsed. A CRD created
/// between this call and the list has no objects until its names are accepted, and that arrives as
/// a later change.
async fn load_crds(store: &SharedStore) -> Result<(), StoreError> {
    let resource = kinds::CUSTOM_RESOURCE_DEFINITION.resource();
    let range = KeyRange::prefix(format!("{PREFIX}{resource}/"));
    let found = store.range(RangeRequest::new(range), Consistency::Serializable).await?;
    for kv in &found.kvs {
        if let Some((key, definition)) = decode(&kv.key, &kv.value, kv.mod_revision) {
            sync_crd(&key, Some(&definition));
        }
    }
    Ok(())
}

/// Updates the table of kinds for a CRD that was written or deleted.
fn sync_crd(key: &ObjectKey, definition: Option<&Object>) {
    if *key.kind != kinds::CUSTOM_RESOURCE_DEFINITION {
        return;
    }
    match definition.map(Object::typed::<CustomResourceDefinition>) {
        None => custom::unregister(&key.name),
        Some(Ok(definition)) => custom::register(&definition),
        Some(Err(error)) => tracing::error!(name = key.name, %error, "failed to decode CRD"),
    }
}

async fn follow(
    store: &SharedStore,
    keys: &Keys,
    cache: &Cache,
    pending_writes: &PendingWrites,
    prefetcher: &Prefetcher,
) -> Result<(), SyncError> {
    let mut watcher = store.watch(WatchRequest {
        range: KeyRange::prefix(PREFIX),
        start_revision: cache.revision() + 1,
        ..WatchRequest::default()
    })?;
    let (mut waiting, mut applied) = (cache.waiting(), store.applied());
    loop {
        let seen = cache.revision();
        let asked = async {
            // These cannot fail: both senders outlive this task.
            let _ = waiting.wait_for(|waiting| *waiting > 0).await;
            let _ = applied.wait_for(|applied| *applied > seen).await;
        };
        let batch = tokio::select! {
            batch = watcher.next() => batch?,
            () = asked => watcher.next().await?,
        };
        let mut changes = Vec::with_capacity(batch.events.len());
        for event in &batch.events {
            changes.extend(change(event, &plaintext(keys, &event.kv)?, pending_writes));
        }
        changes.iter().filter_map(|(_, _, new)| new.as_ref()).for_each(|new| prefetcher.note(new));
        cache.apply(batch.revision, changes);
    }
}

fn change(
    event: &Event,
    value: &[u8],
    pending_writes: &PendingWrites,
) -> Option<(ObjectKey, u64, Option<Arc<Object>>)> {
    let revision = event.kv.mod_revision;
    match event.kind {
        EventType::Put => {
            let (key, object) = match pending_writes.take(&event.kv.key, &event.kv.value) {
                Some((seen, pod)) => {
                    let (key, object) = of_seen(&event.kv.key, seen, value, revision)?;
                    if let Some(pod) = pod {
                        object.keep_typed(pod);
                    }
                    (key, object)
                }
                None => decode(&event.kv.key, value, revision)?,
            };
            // Register a CRD now, so that its custom resources later in the batch can be decoded.
            sync_crd(&key, Some(&object));
            Some((key, revision, Some(object)))
        }
        EventType::Delete => {
            pending_writes.forget(&event.kv.key);
            let key = ObjectKey::parse(&event.kv.key)?;
            sync_crd(&key, None);
            Some((key, revision, None))
        }
    }
}

/// Builds the object for one of this master's own writes from its already parsed metadata.
fn of_seen(
    key: &[u8],
    seen: ScannedObject,
    value: &[u8],
    revision: u64,
) -> Option<(ObjectKey, Arc<Object>)> {
    let key = ObjectKey::parse(key)?;
    let object = Object::of_stored(key.kind, seen, value, revision).ok()?;
    Some((key, Arc::new(object)))
}

/// Logs and skips values that cannot be decoded, such as a kind from a newer master or a write that
/// bypassed the registry.
fn decode(key: &[u8], value: &[u8], revision: u64) -> Option<(ObjectKey, Arc<Object>)> {
    let Some(parsed) = ObjectKey::parse(key) else {
        tracing::warn!(key = %String::from_utf8_lossy(key), "skipped store key of an unknown kind");
        return None;
    };
    match Object::decode(parsed.kind, value, revision) {
        Ok(object) => Some((parsed, Arc::new(object))),
        Err(error) => {
            tracing::error!(key = %String::from_utf8_lossy(key), %error, "failed to decode stored object; omitted from the watch cache");
            None
        }
    }
}

#[cfg(test)]
#[path = "reflector_test.rs"]
mod tests;
