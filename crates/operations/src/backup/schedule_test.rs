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
