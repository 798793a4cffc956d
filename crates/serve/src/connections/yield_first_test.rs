use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

use tokio::sync::{Notify, oneshot};

use super::*;

const ANSWERS: usize = 20;

/// How many answers there are when the first of them is seen: so many can be sent together.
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
    // tokio runs next what a task has woken, but only a few in a row: begin anew.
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

/// On a worker, as connections are: there tokio runs next what a task has woken.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn answers_go_together_when_there_are_many() {
    assert_eq!(tokio::spawn(seen_together(true)).await.unwrap(), ANSWERS);
    assert_eq!(tokio::spawn(seen_together(false)).await.unwrap(), 1, "who is alone would wait");
}
