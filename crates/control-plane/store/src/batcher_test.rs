use super::*;

fn all(_: &[u32], _: &u32) -> Fit {
    Fit::Yes
}

#[tokio::test(start_paused = true)]
async fn items_accumulate_at_in_flight_limit() {
    let mut batcher = Batcher::new(2);
    assert!(batcher.push(1, 1) && batcher.push(2, 1));
    assert_eq!(batcher.take(|_| true, |_, _| Fit::Full), Some(vec![1]));
    assert_eq!(batcher.take(|_| true, all), Some(vec![2]));
    assert!(!batcher.push(3, 1) && !batcher.push(4, 1) && !batcher.push(5, 1));
    // The first batch to complete picks up the queued items; the second finds none.
    assert_eq!(batcher.take(|item| *item != 4, all), Some(vec![3, 5]));
    assert_eq!(batcher.take(|_| true, all), None);
    assert!(batcher.push(6, 1), "there is room for one");
    assert!(!batcher.push(7, 1));
}

#[tokio::test(start_paused = true)]
async fn skipped_items_keep_queue_order() {
    let mut batcher = Batcher::new(1);
    for item in [1, 2, 3, 4, 5, 7] {
        batcher.push(item, 1);
    }
    let odd = |group: &[u32], item: &u32| match item % 2 {
        _ if group.len() == 3 => Fit::Full,
        1 => Fit::Yes,
        _ => Fit::No,
    };
    assert_eq!(batcher.take(|_| true, odd), Some(vec![1, 3, 5]));
    assert_eq!(batcher.take(|_| true, all), Some(vec![2, 4, 7]));
    assert_eq!(batcher.take(|_| true, all), None);
}

#[tokio::test(start_paused = true)]
async fn stall_timeout_allows_extra_batch() {
    let mut batcher = Batcher::new(1);
    assert!(batcher.push(1, 1));
    assert_eq!(batcher.take(|_| true, all), Some(vec![1]));
    tokio::time::advance(BATCH_STALL_TIMEOUT).await;
    assert!(!batcher.start_another(BATCH_STALL_TIMEOUT), "nothing waits");
    assert!(!batcher.push(2, 1));
    assert!(batcher.start_another(BATCH_STALL_TIMEOUT));
    assert!(!batcher.start_another(BATCH_STALL_TIMEOUT), "it has only just been sent");
    assert_eq!(batcher.take(|_| true, all), Some(vec![2]));
    // After both batches complete, the in-flight limit is 1 again.
    assert_eq!(batcher.take(|_| true, all), None);
    assert_eq!(batcher.take(|_| true, all), None);
    assert!(batcher.push(3, 1));
    assert!(!batcher.push(4, 1));
}

#[tokio::test(start_paused = true)]
async fn unsent_item_can_be_withdrawn() {
    let mut batcher = Batcher::new(1);
    batcher.push(1, 1);
    batcher.push(2, 1);
    assert_eq!(batcher.withdraw(|item| *item == 1), Some(1));
    assert_eq!(batcher.take(|_| true, all), Some(vec![2]));
    assert_eq!(batcher.withdraw(|item| *item == 2), None, "it is on its way");
}

/// Sends a batch of `count` items that takes 1 ms.
async fn crowd(batcher: &mut Batcher<u32>, count: u32) {
    for item in 0..count {
        batcher.push(item, 1);
    }
    assert_eq!(batcher.take(|_| true, all).map(|group| group.len()), Some(count as usize));
    assert_eq!(batcher.take(|_| true, all), None, "nothing is left for a second one");
    tokio::time::advance(Duration::from_millis(1)).await;
}

#[tokio::test(start_paused = true)]
async fn batch_lingers_until_most_callers_resubmit() {
    let mut batcher = Batcher::with_linger(2, 100);
    crowd(&mut batcher, 20).await;
    let Next::Linger(pause) = batcher.next(20) else { panic!("they come back at once") };
    assert_eq!(pause.time, Duration::from_millis(2), "twice what the last group took");
    for item in 0..17 {
        assert!(!batcher.push(item, 1));
    }
    assert!(batcher.push(17, 1), "nobody waits for the last two");
    assert_eq!(batcher.take(|_| true, all).map(|group| group.len()), Some(18));
    assert!(!batcher.resume(pause), "it has ended before its time");
    assert!(!batcher.push(18, 1), "one group is enough for a crowd");
    // The late callers join the next batch.
    batcher.push(19, 1);
    assert!(matches!(batcher.next(18), Next::Linger(_)));
    assert!(batcher.push(0, 16));
}

#[tokio::test(start_paused = true)]
async fn only_stall_allows_extra_batch_during_linger() {
    let mut batcher = Batcher::with_linger(2, 100);
    crowd(&mut batcher, 20).await;
    assert!(matches!(batcher.next(20), Next::Linger(_)));
    assert!(!batcher.push(1, 1));
    let short = Duration::from_millis(1);
    assert!(!batcher.start_another(short));
    tokio::time::advance(BATCH_STALL_TIMEOUT).await;
    assert!(batcher.start_another(short));
}

#[tokio::test(start_paused = true)]
async fn lingering_stops_when_callers_leave() {
    let mut batcher = Batcher::with_linger(2, 100);
    crowd(&mut batcher, 64).await;
    let (mut answered, mut pauses) = (64, 0);
    while let Next::Linger(pause) = batcher.next(answered) {
        assert!(!batcher.push(0, 1));
        tokio::time::advance(pause.time).await;
        assert!(batcher.resume(pause));
        assert_eq!(batcher.take(|_| true, all), Some(vec![0]));
        (answered, pauses) = (1, pauses + 1);
    }
    assert!((5..15).contains(&pauses), "{pauses}");
    assert_eq!(batcher.take(|_| true, all), None);
    // At low concurrency, items are sent immediately.
    assert!(batcher.push(1, 1) && batcher.push(2, 1));
}

#[tokio::test(start_paused = true)]
async fn full_batch_does_not_linger() {
    let mut batcher = Batcher::with_linger(2, 10);
    crowd(&mut batcher, 20).await;
    assert!(matches!(batcher.next(20), Next::Linger(_)));
    assert!(!batcher.push(1, 9));
    assert!(batcher.push(2, 1), "ten fill a group, and twenty are expected");
    assert_eq!(batcher.take(|_| true, all), Some(vec![1, 2]));
    assert!(!batcher.push(3, 9));
    assert!(batcher.push(4, 1), "a second one is full");
    assert!(!batcher.push(5, 10), "a third one may not be on its way");
    assert_eq!(batcher.next(10), Next::Take);
}
