use super::*;

/// These tests use a paused clock that advances only during sleeps.
#[tokio::test(start_paused = true)]
async fn retry_backs_off_until_deadline() {
    let limit = Duration::from_secs(1);
    let news = watch::Sender::new(Leadership { term: 1, leader: None, ready: None });
    let mut search = LeaderRetry::new(news.subscribe(), limit);
    let start = Instant::now();
    // A newly elected leader accepts writes within a few milliseconds.
    assert!(search.again().await);
    assert!(start.elapsed() <= Duration::from_millis(5), "{:?}", start.elapsed());
    let mut rounds = 0;
    while search.again().await {
        rounds += 1;
    }
    assert_eq!(start.elapsed(), limit);
    assert!((10..40).contains(&rounds), "{rounds}");
}

#[tokio::test(start_paused = true)]
async fn leadership_change_resets_backoff() {
    let news = watch::Sender::new(Leadership { term: 1, leader: None, ready: None });
    let mut search = LeaderRetry::new(news.subscribe(), Duration::from_secs(1));
    for _ in 0..6 {
        assert!(search.again().await);
    }
    let start = Instant::now();
    news.send_modify(|leadership| leadership.term = 2);
    assert!(search.again().await);
    assert_eq!(start.elapsed(), Duration::ZERO);
    assert!(search.again().await);
    assert!(start.elapsed() <= MIN_RETRY_DELAY, "it begins anew: {:?}", start.elapsed());
}
