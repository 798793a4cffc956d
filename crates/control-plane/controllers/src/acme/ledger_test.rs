use super::*;

const DAY: i64 = 24 * HOUR;
const SHOP: Series = Series(1);

/// Orders whenever the ledger allows it, through its stored form. Returns the times of the orders.
fn simulate(duration: i64, outcome: impl Fn(i64) -> Option<Outcome>) -> Vec<i64> {
    let (mut stored, mut orders) = ("{}".to_owned(), Vec::new());
    for now in (0..duration).step_by(60) {
        let mut ledger: Ledger = serde_json::from_str(&stored).unwrap();
        ledger.prune(now);
        if matches!(ledger.next(SHOP, now), Next::Order { .. }) {
            ledger.begin(SHOP, now);
            orders.push(now / MINUTE);
            if let Some(outcome) = outcome(now) {
                ledger.settle(SHOP, outcome);
            }
        }
        stored = serde_json::to_string(&ledger).unwrap();
    }
    orders
}

#[test]
fn failures_crashes_and_lost_secrets_back_off() {
    let failing = simulate(4 * DAY, |_| Some(Outcome::Failed { error: "no such host".into() }));
    assert_eq!(failing[..6], [0, 1, 5, 21, 81, 321]);
    assert!(failing[5..].windows(2).all(|pair| pair[1] - pair[0] == 240), "{failing:?}");
    assert_eq!(simulate(4 * DAY, |_| None), failing);
    assert_eq!(
        simulate(4 * DAY, |now| Some(Outcome::Issued { renew_at: now + 60 * DAY })),
        failing
    );
}

#[test]
fn a_success_ends_the_backoff_and_other_series_have_none() {
    let mut ledger = Ledger::default();
    for now in 0..5 {
        ledger.begin(SHOP, now);
    }
    assert!(matches!(ledger.next(SHOP, 10), Next::Wait { .. }));
    assert_eq!(ledger.next(Series(2), 10), Next::Order { is_retry: false });
    ledger.settle(SHOP, Outcome::Issued { renew_at: 10 });
    assert_eq!(ledger.next(SHOP, 10), Next::Order { is_retry: false });
}

#[test]
fn an_open_order_is_resumed() {
    let mut ledger = Ledger::default();
    ledger.begin(SHOP, 7);
    ledger.settle(SHOP, Outcome::Open { url: "u".into(), key: "k".into() });
    assert_eq!(ledger.next(SHOP, 8), Next::Resume { url: "u".into(), key: "k".into(), began: 7 });
}

#[test]
fn an_attempt_in_the_future_delays_no_longer_than_its_backoff() {
    let mut ledger = Ledger::default();
    ledger.begin(SHOP, 365 * DAY);
    ledger.prune(0);
    assert_eq!(ledger.next(SHOP, MINUTE), Next::Order { is_retry: true });
}

#[test]
fn retries_leave_half_of_the_budget() {
    let mut ledger = Ledger::default();
    for _ in 0..NAMESPACE_BUDGET / 2 {
        ledger.begin(SHOP, 0);
    }
    let allows = |now, is_retry| is_within(NAMESPACE_BUDGET, ledger.recent_orders(now), is_retry);
    assert!(!allows(0, true) && allows(0, false));
    assert!(allows(BUDGET_HOURS * HOUR, true));
}

#[test]
fn retry_after_extends_the_backoff_and_outlasts_its_attempt() {
    let mut ledger = Ledger::default();
    ledger.begin(SHOP, 0);
    ledger.hold(SHOP, 1);
    assert!(matches!(ledger.next(SHOP, 0), Next::Wait { until: MINUTE, .. }));
    ledger.hold(SHOP, 4 * DAY);
    let mut ledger: Ledger = serde_json::from_slice(&serde_json::to_vec(&ledger).unwrap()).unwrap();
    ledger.prune(3 * DAY);
    assert_eq!(ledger.next(SHOP, 3 * DAY), Next::Wait { until: 4 * DAY, cause: HELD.into() });
    assert_eq!(ledger.next(Series(2), 3 * DAY), Next::Order { is_retry: false });
    assert_eq!(ledger.next(SHOP, 4 * DAY), Next::Order { is_retry: false });
}
