use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

use tokio::sync::{Notify, oneshot};

use super::*;

const ANSWERS: usize = 20;

/// Returns the batch size: the number of responses that are ready when the connection task first
/// wakes.
async fn seen_together(busy: bool) -> usize {
    let (answered, woken) = (Arc::new(AtomicUsize::new(0)), Arc::new(Notify::new()));
    let (seen, wake) = (Arc::clone(&answered), Arc::clone(&woken));
    let (waits, is_waiting) = oneshot::channel();
    let connection = async move {
        let _ = waits.send(());
        wake.notified().await;
        seen.load(SeqCst)
    };
    let connection = tokio::spawn(YieldBeforePoll::new(connection, move || busy));
    is_waiting.await.unwrap();
    // Tokio runs a just-woken task next (LIFO slot), but only a few times in a row. Yield to reset
    // that count.
    tokio::task::yield_now().await;
    for _ in 0..ANSWERS {
        let (answered, woken) = (Arc::clone(&answered), Arc::clone(&woken));
        tokio::spawn(async move {
            answered.fetch_add(1, SeqCst);
            woken.notify_one();
        });
    }
    connection.await.unwrap()
}

/// Runs on a worker thread, as connections do, because only workers run a just-woken task next.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn batches_responses_only_under_load() {
    assert_eq!(tokio::spawn(seen_together(true)).await.unwrap(), ANSWERS);
    assert_eq!(tokio::spawn(seen_together(false)).await.unwrap(), 1, "who is alone would wait");
}
