//! Watch workload: watches the clients' objects and etcd keys from a given revision, and records
//! every event.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use quorate_client::{Client, ClientError, Event, ListOptions, Object, WatchOptions};
use quorate_proto::etcd::etcdserverpb::WatchResponse;
use quorate_proto::etcd::mvccpb;
use tokio_util::sync::CancellationToken;

use super::{History, LABEL, NAMESPACE, OBJECTS, TRANSACTIONS, config_map_kind, value_of};
use crate::etcd::{Etcd, WatchStream, text};
use crate::evidence::{WatchItem, WatchLog};

/// Delay before a watch that failed to open is retried on another master.
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// Minimum interval between the progress requests of an etcd watcher.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);

/// How long an etcd watcher waits for a response before it sends a progress request.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);

/// Watches until cancelled. A watch that ends with an error (its history is compacted, or
/// nobody answers) is one log; the next begins with a new list.
pub(super) async fn run(
    number: u32,
    client: Client,
    revision: u64,
    history: Arc<History>,
    cancel: CancellationToken,
) {
    let watcher_index = watcher_index(&history, revision);
    let mut from = revision;
    let mut turn = 0;
    while !cancel.is_cancelled() {
        turn += 1;
        let mut log = WatchLog {
            name: format!("watcher {number}.{turn}"),
            prefix: OBJECTS.to_owned(),
            from,
            items: Vec::new(),
        };
        let options = WatchOptions {
            namespace: NAMESPACE.to_owned(),
            labels: LABEL.to_owned(),
            revision: from,
            ..WatchOptions::default()
        };
        let mut watch = client.watch(config_map_kind(), options);
        while let Some(Ok(event)) = cancel.run_until_cancelled(watch.next()).await {
            let item = item(event);
            if let WatchItem::Change { revision, .. } | WatchItem::Bookmark(revision) = &item {
                reach(&history, watcher_index, *revision);
            }
            log.items.push(item);
        }
        history.recorded.lock().watches.push(log);
        // As every client does that is told its history is gone: list, and go on from there.
        while let Some(Err(_)) = cancel.run_until_cancelled(relist(&client, &mut from)).await {
            tokio::time::sleep(RETRY_DELAY).await;
        }
        reach(&history, watcher_index, from);
    }
}

async fn relist(client: &Client, from: &mut u64) -> Result<(), ClientError> {
    *from = client.list(config_map_kind(), &ListOptions::default()).await?.revision;
    Ok(())
}

fn watcher_index(history: &History, revision: u64) -> usize {
    let mut reached = history.reached.lock();
    reached.push(revision);
    reached.len() - 1
}

/// Notes the newest revision that the watcher has seen something of.
fn reach(history: &History, watcher_index: usize, newest: u64) {
    if let Some(reached) = history.reached.lock().get_mut(watcher_index) {
        *reached = (*reached).max(newest);
    }
}

/// Watches the keys of transactions by etcd's API until cancelled: one log, with a note where
/// the stream broke and was resumed. When what it has missed is compacted, the next log begins with the
/// oldest revision that is left.
pub(super) async fn run_etcd(
    number: u32,
    mut client: Etcd,
    revision: u64,
    history: Arc<History>,
    cancel: CancellationToken,
) {
    let watcher_index = watcher_index(&history, revision);
    let log_after = |from| WatchLog {
        name: format!("etcd watcher {number} after {from}"),
        prefix: TRANSACTIONS.to_owned(),
        from,
        items: Vec::new(),
    };
    let mut log = log_after(revision);
    let mut complete = revision;
    while !cancel.is_cancelled() {
        let start = i64::try_from(complete + 1).unwrap_or(i64::MAX);
        let Ok(mut stream) = client.watch(TRANSACTIONS, start).await else {
            tokio::time::sleep(RETRY_DELAY).await;
            continue;
        };
        if !log.items.is_empty() {
            log.items.push(WatchItem::Resumed(complete));
        }
        let mut ask = tokio::time::interval(PROGRESS_INTERVAL);
        while let Some(Ok(response)) = cancel.run_until_cancelled(next(&mut stream)).await {
            if response.compact_revision > 0 {
                complete = complete.max(response.compact_revision.cast_unsigned() - 1);
                history
                    .recorded
                    .lock()
                    .watches
                    .push(std::mem::replace(&mut log, log_after(complete)));
            }
            if response.canceled {
                break;
            }
            // While events come: that is when an answer may overtake one.
            if ask.tick().now_or_never().is_some() {
                stream.ask_progress();
            }
            let at = response.header.unwrap_or_default().revision;
            if response.events.is_empty() && !response.created {
                log.items.push(WatchItem::Bookmark(u64::try_from(at).unwrap_or(0)));
            }
            // What cannot be read is missing, and judged so.
            log.items
                .extend(response.decode_events().unwrap_or_default().iter().filter_map(etcd_item));
            if let Some(WatchItem::Change { revision, .. } | WatchItem::Bookmark(revision)) =
                log.items.last()
            {
                complete = complete.max(*revision);
                reach(&history, watcher_index, *revision);
            }
        }
        client.move_on();
    }
    history.recorded.lock().watches.push(log);
}

/// The next response. The client sends no keepalives, so only a request reveals a half-open connection.
async fn next(stream: &mut WatchStream) -> anyhow::Result<WatchResponse> {
    loop {
        match tokio::time::timeout(IDLE_INTERVAL, stream.next()).await {
            Ok(response) => return response,
            Err(_) => stream.ask_progress(),
        }
    }
}

fn etcd_item(event: &mvccpb::Event) -> Option<WatchItem> {
    let number = |kv: &mvccpb::KeyValue| text(&kv.value).parse().ok();
    let kv = event.kv.as_ref()?;
    let put = event.r#type() == mvccpb::event::EventType::Put;
    Some(WatchItem::Change {
        revision: u64::try_from(kv.mod_revision).ok()?,
        key: text(&kv.key),
        value: if put { number(kv) } else { None },
        previous: Some(event.prev_kv.as_ref().and_then(number)),
    })
}

fn item(event: Event) -> WatchItem {
    let change = |object: &Object, value| WatchItem::Change {
        revision: object.revision,
        key: format!("{OBJECTS}{}", object.name),
        value,
        previous: None,
    };
    match event {
        Event::Added(object) | Event::Modified(object) => change(&object, value_of(&object.value)),
        Event::Deleted(object) => change(&object, None),
        Event::Bookmark(revision) => WatchItem::Bookmark(revision),
    }
}
