use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

use futures::future::join_all;
use tokio::time::{Instant, sleep};

use super::*;

/// Duration of one round on the paused clock.
const ROUND: Duration = Duration::from_millis(1);

/// Rounds that answer with their sequence number, and a counter of rounds started.
fn numbered() -> (Arc<Rounds>, Arc<AtomicU64>) {
    let begun = Arc::new(AtomicU64::new(0));
    let counter = Arc::clone(&begun);
    let rounds = Rounds::new(usize::MAX, None, CancellationToken::new(), move || {
        let number = counter.fetch_add(1, SeqCst) + 1;
        Box::pin(async move {
            sleep(ROUND).await;
            Ok(number)
        })
    });
    (rounds, begun)
}

#[tokio::test(start_paused = true)]
async fn no_linger_once_all_readers_return() {
    let (rounds, begun) = numbered();
    let begin = Instant::now();
    for _ in 0..10 {
        join_all((0..20).map(|_| rounds.ask())).await;
    }
    assert_eq!((begun.load(SeqCst), begin.elapsed()), (10, ROUND * 10));
}

#[tokio::test(start_paused = true)]
async fn reader_never_joins_round_in_progress() {
    let (rounds, begun) = numbered();
    let reader = async |number: u32| {
        for _ in 0..number {
            sleep(ROUND * (number % 5)).await;
            let before = begun.load(SeqCst);
            assert!(rounds.ask().await.unwrap() > before);
        }
    };
    tokio::time::timeout(ROUND_TIMEOUT, join_all((0..40).map(reader))).await.unwrap();
    rounds.cancel.cancel();
    assert_eq!(rounds.ask().await, Err(stopping()));
}
