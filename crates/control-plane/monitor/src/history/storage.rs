//! The history in the store: one key for each entry, outside the objects. So a restore in place
//! keeps it.

use quorate_objects::time;
use quorate_proto::v1;
use quorate_store::{
    Command, Consistency, KeyRange, KeyValue, MAX_TXN_OPS, RangeRequest, RequestOp, SharedStore,
    StoreError, Term, TxnRequest,
};
use serde::Serialize;

use super::ledger::Ledger;
use super::outage::Outage;

const HEADER: &str = "\0quorate/health/header";
const ENTRIES: &str = "\0quorate/health/entries/";
/// Any master writes these, and the leader turns them into entries.
const OUTAGES: &str = "\0quorate/health/outages/";

/// This master's copy of the history, oldest first, without what ended more than `since_seconds`
/// ago, unless that is 0. It is not filtered by anybody's rights.
///
/// # Errors
/// If the local state cannot be read.
pub async fn read(
    store: &SharedStore,
    since_seconds: u64,
) -> Result<v1::HistoryResponse, StoreError> {
    let Ledger { header, entries } = load(store).await?;
    let from = time::timestamp().as_second().saturating_sub_unsigned(since_seconds);
    let mut entries: Vec<v1::HistoryEntry> = entries.into_values().map(Into::into).collect();
    entries.retain(|entry| since_seconds == 0 || entry.ended == 0 || entry.ended >= from);
    entries.sort_by_key(|entry| entry.began);
    Ok(v1::HistoryResponse { entries, complete_since: header.complete_since })
}

async fn records(store: &SharedStore, prefix: &'static str) -> Result<Vec<KeyValue>, StoreError> {
    let request = RangeRequest::new(KeyRange::prefix(prefix));
    Ok(store.range(request, Consistency::Serializable).await?.kvs)
}

/// On a ready leader, the result includes all that earlier leaders have saved.
pub(crate) async fn load(store: &SharedStore) -> Result<Ledger, StoreError> {
    let mut ledger = Ledger::default();
    for record in records(store, HEADER).await? {
        ledger.header = serde_json::from_slice(&record.value).unwrap_or_default();
    }
    for record in records(store, ENTRIES).await? {
        let id = String::from_utf8_lossy(&record.key[ENTRIES.len()..]).into_owned();
        match serde_json::from_slice(&record.value) {
            Ok(entry) => drop(ledger.entries.insert(id, entry)),
            Err(error) => tracing::warn!(%id, %error, "failed to decode a history entry"),
        }
    }
    Ok(ledger)
}

/// The outages that masters have submitted.
pub(crate) async fn outages(store: &SharedStore) -> Result<Vec<Outage>, StoreError> {
    let records = records(store, OUTAGES).await?;
    Ok(records.iter().filter_map(|record| serde_json::from_slice(&record.value).ok()).collect())
}

fn outage_key(outage: &Outage) -> String {
    format!("{OUTAGES}{}/{}", outage.observer, outage.began)
}

pub(crate) async fn submit(store: &SharedStore, outage: &Outage) -> Result<(), StoreError> {
    write(store, 0, put(outage_key(outage), outage)?).await
}

/// Writes what differs from `saved`, if anything, and deletes the outages that are now `recorded`.
pub(crate) async fn save(
    store: &SharedStore,
    term: Term,
    ledger: &Ledger,
    saved: &mut Ledger,
    recorded: &[Outage],
) -> Result<(), StoreError> {
    let mut writes = Vec::new();
    if ledger.header != saved.header {
        writes.extend(put(HEADER.to_owned(), &ledger.header)?);
    }
    for (id, entry) in &ledger.entries {
        if saved.entries.get(id) != Some(entry) {
            writes.extend(put(format!("{ENTRIES}{id}"), entry)?);
        }
    }
    for id in saved.entries.keys().filter(|id| !ledger.entries.contains_key(*id)) {
        writes.extend(delete(format!("{ENTRIES}{id}")));
    }
    writes.extend(recorded.iter().map(outage_key).flat_map(delete));
    if !writes.is_empty() {
        write(store, term, writes).await?;
        saved.clone_from(ledger);
    }
    Ok(())
}

fn put(key: String, value: &impl Serialize) -> Result<Vec<RequestOp>, StoreError> {
    let json =
        serde_json::to_vec(value).map_err(|error| StoreError::Internal(error.to_string()))?;
    Ok(TxnRequest::put(key, json).success)
}

fn delete(key: String) -> Vec<RequestOp> {
    TxnRequest::delete(KeyRange::single(key)).success
}

/// The writes are essential, because a full store must be recorded and notified too.
async fn write(store: &SharedStore, fence: Term, writes: Vec<RequestOp>) -> Result<(), StoreError> {
    for chunk in writes.chunks(MAX_TXN_OPS) {
        let txn = TxnRequest { success: chunk.to_vec(), ..TxnRequest::default() };
        store.propose(Command { fence, essential: true, ..Command::from(txn) }).await?;
    }
    Ok(())
}
