use super::*;

const HOUR: Duration = Duration::from_secs(3_600);

#[test]
fn a_restart_keeps_the_schedule() {
    assert_eq!(first_delay(6 * HOUR, Some(2 * HOUR)), 4 * HOUR);
    assert_eq!(first_delay(6 * HOUR, Some(7 * HOUR)), FIRST_DELAY);
    assert_eq!(first_delay(6 * HOUR, None), FIRST_DELAY);
    assert_eq!(first_delay(Duration::from_secs(2), None), Duration::from_secs(2));
}

#[test]
fn retries_back_off_up_to_the_interval() {
    assert_eq!(retry_delay(HOUR, 0), MIN_RETRY_DELAY);
    assert_eq!(retry_delay(HOUR, 2), 4 * MIN_RETRY_DELAY);
    assert_eq!(retry_delay(Duration::ZERO, 1_000), MAX_RETRY_DELAY);
    assert_eq!(retry_delay(Duration::from_secs(2), 5), Duration::from_secs(2));
}

#[tokio::test(start_paused = true)]
async fn a_clock_step_never_delays_a_backup() {
    for (step_hours, waited_hours) in [(24, 1), (0, 6), (-24, 6)] {
        let start = tokio::time::Instant::now();
        let now = || {
            let hours: i64 = if start.elapsed() < HOUR { 0 } else { step_hours };
            Timestamp::from_second(hours * 3_600).unwrap()
        };
        wait(6 * HOUR, now).await;
        assert_eq!(start.elapsed().as_secs() / 3_600, waited_hours, "{step_hours}");
    }
}
