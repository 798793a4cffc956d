//! Eviction of old protected values from the store's cache of request results.
//!
//! A write that conflicts returns the current value, and the state machine keeps that result for
//! retries. Compaction does not remove it: only newer requests do, so an idle cluster would keep a
//! plaintext Secret in its state and in every snapshot.

use std::time::Duration;

use bytes::Bytes;
use futures::future::try_join_all;
use prost::Message as _;
use quorate_encryption::{is_protected, sealed_with};
use quorate_store::{
    Command, CommandResult, Keyspace, OpResult, REQUEST_ID_AGE_MS, REQUEST_IDS_KEPT, Store,
    TxnRequest, TxnResponse, read_snapshot_file,
};
use ring::rand::{SecureRandom as _, SystemRandom};

use crate::chunk_reader::ChunkReader;
use crate::{AdminError, Result};

/// Each round evicts up to twice [`REQUEST_IDS_KEPT`] results.
const MAX_ROUNDS: usize = 8;
const CONCURRENCY: usize = 128;

/// Returns once no cached result has a protected value that is not sealed with `id`.
pub(super) async fn evict_stale_values(store: &dyn Store, id: &str) -> Result<()> {
    for round in 0..MAX_ROUNDS {
        if !has_stale_values(store, id).await? {
            return Ok(());
        }
        if round == 1 {
            // What the first round has left is too young to be evicted.
            tokio::time::sleep(Duration::from_millis(REQUEST_ID_AGE_MS)).await;
        }
        for _ in 0..REQUEST_IDS_KEPT.div_ceil(CONCURRENCY) {
            let mut requests = Vec::new();
            for _ in 0..CONCURRENCY {
                requests.push(store.propose(no_op()?));
            }
            try_join_all(requests).await?;
        }
    }
    let text = "the store still caches old copies of Secrets for retried requests; try again";
    Err(AdminError::Precondition(text.to_owned()))
}

/// A command that changes nothing and takes a place in the cache.
fn no_op() -> Result<Command> {
    let mut id = [0; 16];
    let failed = |_| AdminError::Failed("failed to generate random bytes".to_owned());
    SystemRandom::new().fill(&mut id).map_err(failed)?;
    Ok(Command { request_id: Bytes::copy_from_slice(&id), ..Command::from(TxnRequest::default()) })
}

pub(super) async fn has_stale_values(store: &dyn Store, id: &str) -> Result<bool> {
    let snapshot = ChunkReader::new(store.snapshot().await?.chunks);
    let id = id.to_owned();
    let scan = move || {
        let mut found = false;
        let read = read_snapshot_file(snapshot, |space, _, value| {
            // The keyspace also holds the queue of request IDs, which are not results.
            if space == Keyspace::Requests
                && let Ok(CommandResult { txn: Some(txn), .. }) = CommandResult::decode(value)
            {
                found |= is_stale(&txn, &id);
            }
            Ok(())
        });
        read.map(|()| found)
    };
    let scanned = quorate_host::spawn_blocking(scan).await.unwrap_or_else(|e| Err(e.into()));
    scanned.map_err(|error| AdminError::Failed(format!("failed to read the state: {error}")))
}

fn is_stale(response: &TxnResponse, id: &str) -> bool {
    response.responses.iter().any(|op| match &op.result {
        Some(OpResult::Txn(nested)) => is_stale(nested, id),
        Some(OpResult::Range(found)) => found.kvs.iter().any(|record| {
            is_protected(&record.key) && sealed_with(&record.value).as_deref() != Some(id)
        }),
        _ => false,
    })
}
