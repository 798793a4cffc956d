use super::*;

#[tokio::test(start_paused = true)]
async fn token_ages_despite_clock_jump_or_suspend() {
    let (hour, now) = (Duration::from_secs(3600), quorate_objects::time::timestamp());
    let kept = CachedToken { token: String::new(), life: hour, asked: (Instant::now(), now) };
    assert_eq!(kept.age(now), Duration::ZERO);
    assert_eq!(kept.age(now - hour), Duration::ZERO);
    tokio::time::advance(hour).await;
    assert_eq!(kept.age(now - hour), hour, "the clock was turned back");
    assert_eq!(kept.age(now + 2 * hour), 2 * hour, "the machine has slept");
}
